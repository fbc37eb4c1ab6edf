/** Joins real edges to a cluster whose database is large enough for a snapshot. */
import { readFileSync } from "node:fs";
import { expect, onTestFinished, test } from "vitest";
import { fill } from "#bench/new-edge/filled-store.ts";
import { appId, Platform } from "#bench/new-edge/platform.ts";
import { HAS_QUICHE } from "#replica/driver/quic/transport-fixture.ts";
import { Cluster } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";

const MACHINES = 6_500;

test("a new edge that is killed once joins from a snapshot, shows its progress, and keeps only its valid early writes", async () => {
  // The transfer takes about ten seconds at this rate.
  const gossip = {
    snapshots: { min_database_bytes: 2 ** 21 },
    uplink: { bytes_per_second: 2 ** 18 },
  };
  const cluster = await Cluster.create([
    { name: "source", kind: "worker", config: { gossip } },
    { name: "edge", kind: "edge", bootstrap: ["source"] },
    { name: "late", kind: "worker", bootstrap: ["edge"] },
  ]);
  onTestFinished(() => cluster.close());
  const [source, edge, late] = [cluster.host("source"), cluster.host("edge"), cluster.host("late")];
  fill(
    source.databaseFile,
    new Platform({ machines: MACHINES, machinesPerApp: 5, regionsPerApp: 1 }).changesets(),
  );
  await cluster.start("source");
  const owned = `/v1/hostnames/${appId(0)}.example.test`;
  const early = await cluster.startMachine("early");
  edge.start();
  await edge.logged("snapshot-started");
  await edge.logged("replica-started");
  await edge.publish("early.test", early);
  // In a tie between two first writes, the greater value would win.
  const claim = await edge.api("PUT", owned, { app: "thief" });
  expect(claim.status).toBe(200);
  expect((await callPatina(["--config", edge.configFile, "status"])).stdout).toMatch(
    /needs +a snapshot: /,
  );

  // The early machine must not make the next process ready.
  const from = edge.log.length;
  process.kill(edge.edgePid(), "SIGKILL");
  await edge.logged("snapshot-started", { from });
  const pid = edge.edgePid();
  await edge.logged("snapshot-installed");
  expect(edge.log.map(({ event }) => event)).not.toContain("table-stale");
  await edge.ready();
  expect([edge.edgePid(), await edge.metric("patina_route_machines")]).toEqual([pid, MACHINES + 1]);
  expect((await send(edge.httpPort, "/", { headers: { host: "early.test" } })).status).toBe(200);
  expect(edge.log.map(({ msg }) => msg)).toContain("the database is new to the routing table");
  await edge.logged("early-write-rejected");
  // The reopened replica would leak every packet with the first one's instance of quiche.
  expect(readFileSync(`/proc/${pid}/maps`, "utf8").includes("patina-quiche-")).toBe(HAS_QUICHE);
  await until(
    "the source has the early write",
    async () => (await source.api("GET", "/v1/hostnames/early.test")).status === 200,
  );
  for (const host of [source, edge])
    expect((await host.api("GET", owned)).text).toContain(`"app":"${appId(0)}"`);
  await source.publish("late.test", await cluster.startMachine("late"));
  await until(
    "the edge follows changes",
    async () => (await send(edge.httpPort, "/", { headers: { host: "late.test" } })).status === 200,
  );

  // The edge offers no snapshot of a database this small, so the next host syncs from its copy.
  await source.end();
  await cluster.start("late");
  await until(
    "the next host has the rows",
    async () => (await late.api("GET", "/v1/hostnames/early.test")).status === 200,
  );
  const errors = [edge, late].flatMap(({ log }) =>
    log.filter(({ level, process }) => level === "error" && process !== "supervisor"),
  );
  expect(errors.map(({ event }) => event)).toEqual(["early-write-rejected"]);
}, 300_000);
