/**
 * Runs the suites that need three workers and leave them healthy. The suites share one cluster,
 * because starting it costs more than most of the tests.
 */
import { afterAll, beforeAll, describe } from "vitest";
import { Cluster } from "../../support/cluster-fixture.ts";
import { describeCorrosionMetrics } from "./corrosion-metrics-suite.ts";
import { describeLargeTransaction } from "./large-transaction-suite.ts";
import { describeSchemaUpgrade, OLD_SCHEMA, writeSchema } from "./schema-upgrade-suite.ts";
import { describeTlsRotation } from "./tls-rotate-suite.ts";

let cluster: Cluster;

beforeAll(async () => {
  const config = { db: { schema_paths: ["./schema.sql"] } };
  cluster = await Cluster.create([
    { name: "one", kind: "worker", config },
    { name: "two", kind: "worker", config, bootstrap: ["one"] },
    { name: "three", kind: "worker", config, bootstrap: ["one", "two"] },
  ]);
  const names = ["one", "two", "three"];
  for (const name of names) writeSchema(cluster.host(name), OLD_SCHEMA);
  await cluster.start(...names);
});

afterAll(async () => {
  await cluster.close();
});

// The metrics suite counts membership changes, so it must run before any worker has left.
describe("Corrosion-compatible metrics", () => describeCorrosionMetrics(() => cluster));
describe("schema upgrade", () => describeSchemaUpgrade(() => cluster));
describe("CA rotation", () => describeTlsRotation(() => cluster));
describe("large transaction", () => describeLargeTransaction(() => cluster));
