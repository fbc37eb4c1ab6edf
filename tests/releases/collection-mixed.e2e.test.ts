/** Runs repairs and audits between a host of 0.2 and a current one, with real processes. */
import { rmSync } from "node:fs";
import { isDeepStrictEqual } from "node:util";
import Database from "better-sqlite3";
import { expect, onTestFinished, test } from "vitest";
import { Cluster, type TestHost } from "../support/cluster-fixture.ts";
import { earlierTree, RELEASES } from "../support/earlier-tree.ts";
import { until } from "../support/request-fixture.ts";

test("hosts of 0.2 and 0.3 repair against each other, and the older one deletes nothing in an audit", async (context) => {
  const tree = await earlierTree(RELEASES["0.2"]);
  if (!tree.ok) return context.skip(tree.error);
  onTestFinished(() => rmSync(tree.value, { recursive: true, force: true }));
  const config = { replica: { tombstone_retention_secs: 8 } };
  const cluster = await Cluster.create([
    { name: "old", kind: "worker", bootstrap: ["new"], config, code: tree.value },
    { name: "new", kind: "worker", bootstrap: ["old"], config },
  ]);
  onTestFinished(() => cluster.close());
  const [old, current] = [cluster.host("old"), cluster.host("new")];
  await cluster.start("old", "new");
  await Promise.all([old.logged("collection-started"), current.logged("collection-started")]);
  for (const host of [old, current]) await host.put(pathOf(host), { app: "one" });
  await old.put(KEPT, { app: "one" });

  for (const [stale, peer] of [
    [old, current],
    [current, old],
  ] as const) {
    await until(
      "the rows have spread",
      async () => (await has(stale, pathOf(peer))) && has(current, KEPT),
    );
    await stale.end();
    expect((await peer.api("DELETE", pathOf(peer))).status).toBe(200);
    await until("the tombstone is purged", async () => (await peer.metric(PURGED)) > 0);
    await cluster.start(stale.options.name);
    await until("the repair has removed the row", async () => !(await has(stale, pathOf(peer))));
    expect(await has(stale, KEPT)).toBe(true);
    // A host that lacks a version of its horizon starts no epoch while it is alone.
    await until("the hosts have the same versions", async () => {
      const [one, other] = await Promise.all([stale.status(), peer.status()]);
      return one.needs + other.needs === 0 && isDeepStrictEqual(one.heads, other.heads);
    });
  }

  await current.end();
  removeHostnames(current.databaseFile);
  await cluster.start("new");
  // A host audits at least once in eight epochs.
  const last = (await old.metric(EPOCHS)) + 10;
  await until("the older host has run an audit", async () => (await old.metric(EPOCHS)) >= last);
  expect([await has(current, KEPT), await has(old, KEPT)]).toEqual([false, true]);
}, 300_000);

const KEPT = "/v1/hostnames/kept.test";
const PURGED = "patina_collection_purged_total";
const EPOCHS = "patina_collection_epochs_total";

function pathOf(owner: TestHost): string {
  return `/v1/hostnames/${owner.options.name}.test`;
}

async function has(host: TestHost, path: string): Promise<boolean> {
  return (await host.api("GET", path)).status === 200;
}

/** Removes the rows without leaving tombstones, as damage to the file would. */
function removeHostnames(path: string): void {
  const database = new Database(path);
  for (const name of ["crsql_internal_sync_bit", "crsql_after_delete"]) {
    database.function(name, { varargs: true }, () => 1);
  }
  database.exec("DELETE FROM hostnames; DELETE FROM hostnames__crsql_clock");
  database.close();
}
