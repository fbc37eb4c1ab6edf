/** Runs the SQL of reports and of the expiry of removals on a real replica. */
import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, expect, test } from "vitest";
import { removeHosts, startHost } from "#replica/replica-fixture.ts";
import { createAuthority, statementOf } from "../../../removals/removal-fixture.ts";
import { RemovalStore, storeRemovals } from "../../../removals/removal-store.ts";
import { signRemoval } from "../../../removals/removal.ts";
import { readCluster } from "./member-report.ts";
import { forgetExpired } from "./removal-expiry.ts";

afterEach(removeHosts);

test("a member's report lists those of the requested names that own an app or a hostname", async () => {
  const { replica, sql } = await startHost("member", {});
  await sql("INSERT INTO apps (id, node_id) VALUES ('one', 'a'), ('other', 'unrequested')");
  await sql("INSERT INTO hostnames (hostname, node_id) VALUES ('one.test', 'b')");
  const report = await readCluster(replica, {
    detail: "hosts",
    signers: [],
    names: ["a", "b", "c"],
  });
  expect(report.owners).toEqual(["a", "b"]);
});

test("a member's report lists each host once if the hosts fill several pages", async () => {
  const { replica, sql } = await startHost("member", {});
  const names = Array.from({ length: 450 }, (_, at) => `host-${at}`);
  await sql(
    `INSERT INTO nodes (id, kind) SELECT value, 'worker' FROM json_each('${JSON.stringify(names)}')`,
  );
  const { hosts } = await readCluster(replica, { detail: "hosts", signers: [], names: [] });
  expect(hosts.map(({ name }) => name).filter((name) => name.startsWith("host-"))).toEqual(names);
});

test("forgetExpired deletes the files of expired removals, except for a host that has a machine", async () => {
  const { replica, sql } = await startHost("member", {});
  await sql("INSERT INTO machines (id, node_id) VALUES ('m', 'used')");
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-removals-"));
  const removals = await Promise.all(
    ["used", "unused"].map((name) => signRemoval(statementOf(name), [createAuthority()])),
  );
  await storeRemovals(directory.path, removals);
  await forgetExpired(new RemovalStore(directory.path), replica, Infinity);
  expect(new RemovalStore(directory.path).all.map(({ name }) => name)).toEqual(["used"]);
});
