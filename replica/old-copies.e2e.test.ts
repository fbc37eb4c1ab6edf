/** Tests rolled-back, cloned and wiped databases, using real replicas on loopback. */
import { copyFileSync, rmSync } from "node:fs";
import Database from "better-sqlite3";
import { afterEach, expect, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { pathOf, removeHosts, startHost, type Host } from "./replica-fixture.ts";

afterEach(removeHosts);

test.each([1, 12])(
  "a rolled-back host that has made %i writes takes a new ID, and both histories survive",
  async (count) => {
    const actorId = await diverge();
    const alone = await startHost("worker-copy", {});
    await alone.sql("UPDATE t SET v = 'latest' WHERE id = 'shared'");
    const added = Array.from({ length: count - 1 }, (_, at) => `new${at}`);
    for (const id of added) await alone.write(id);
    await alone.stop();

    const { peer, renewed } = await restartOldCopy();
    expect(renewed.actorId).not.toBe(actorId);
    const expected = {
      shared: "latest",
      lost: "x",
      ...Object.fromEntries(added.map((id) => [id, "x"])),
    };
    for (const host of [peer, renewed]) await expect.poll(host.values, PATIENT).toEqual(expected);
  },
);

test("an old copy that has already sent reused version numbers is detected by their timestamps", async () => {
  const actorId = await diverge();
  const alone = await startHost("worker-copy", {});
  const added = Array.from({ length: 12 }, (_, at) => `new${at}`);
  for (const id of added) await alone.write(id);
  await alone.stop();
  // A VM that is resumed with its memory does not withhold its versions.
  const database = new Database(pathOf("worker-copy"));
  database.exec("DELETE FROM __patina_state WHERE key = 'shared_head'");
  database.close();

  const { peer, renewed } = await restartOldCopy();
  expect(renewed.actorId).not.toBe(actorId);
  const expected = ["lost", ...added, "shared"].toSorted();
  for (const host of [peer, renewed]) await expect.poll(host.rowIds, PATIENT).toEqual(expected);
});

test("hosts converge after an equally old peer has received reused version numbers", async () => {
  const one = await startHost("one", {});
  const bootstrap = [one.gossip];
  const [two, three] = [
    await startHost("two", { bootstrap }),
    await startHost("three", { bootstrap }),
  ];
  await one.write("deleted");
  for (const host of [two, three]) await host.waitFor("synced");
  for (const host of [two, three]) await host.rowOf("deleted");
  await Promise.all([one.stop(), two.stop()]);
  for (const name of ["one", "two"]) copyDatabase(name, `${name}-copy`);
  const startOne = (name: string, peer: Host) =>
    startHost(name, { address: one.gossip, bootstrap: [peer.gossip] });
  const original = await startOne("one", three);
  await original.sql("DELETE FROM t WHERE id = 'deleted'");
  for (const id of ["before1", "before2"]) await original.write(id);
  await expect.poll(three.rowIds, PATIENT).toEqual(["before1", "before2"]);
  await Promise.all([original.stop(), three.stop()]);

  const oldPeer = await startHost("two-copy", { address: two.gossip });
  const copy = await startOne("one-copy", oldPeer);
  for (const id of ["after1", "after2"]) await copy.write(id);
  await expect.poll(oldPeer.rowIds, PATIENT).toEqual(["after1", "after2", "deleted"]);
  const current = await startHost("three", { address: three.gossip, bootstrap });
  await copy.waitFor("failed STORE_RENEWED");
  await copy.stop();
  for (const host of [await startOne("one-copy", oldPeer), oldPeer, current])
    await expect.poll(host.rowIds, PATIENT).toEqual(["after1", "after2", "before1", "before2"]);
});

test("a wiped host's delete waits for the cluster's rows, and gets 503 if they do not arrive", async () => {
  const peer = await startHost("peer", {});
  await peer.write("old");
  await peer.stop();
  const wiped = await startHost("wiped", { bootstrap: [peer.gossip] });
  const remove = () => wiped.sql("DELETE FROM t WHERE id = 'old'");
  await wiped.write("own");
  await expect(remove()).rejects.toThrow(/^503.*has not caught up/);
  const again = await startHost("peer", { address: peer.gossip, bootstrap: [wiped.gossip] });
  await expect.poll(() => remove().then(() => true), PATIENT).toBe(true);
  await expect.poll(again.rowIds, PATIENT).toEqual(["own"]);
});

test("empty hosts that bootstrap from each other found a cluster", async () => {
  const [one, two] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`) as [string, string];
  const first = await startHost("first", { address: one, bootstrap: [one, two] });
  await first.write("early");
  const second = await startHost("second", { address: two, bootstrap: [one, two] });
  await Promise.all([first.waitFor("synced"), second.waitFor("synced")]);
  expect(await second.rowIds()).toEqual(["early"]);
});

test("a clone of a running host takes a new ID, and the original keeps its own", async () => {
  const peer = await startHost("peer", {});
  const first = await startHost("worker", { bootstrap: [peer.gossip] });
  await first.write("shared");
  await peer.rowOf("shared");
  await first.stop();
  copyDatabase("worker", "worker-copy");
  const original = await startHost("worker", { bootstrap: [peer.gossip], address: first.gossip });

  const startClone = () => startHost("worker-copy", { bootstrap: [peer.gossip] });
  await expect(startClone()).rejects.toMatchObject({ code: "STORE_RENEWED" });
  const clone = await startClone();
  expect([original.actorId, clone.actorId === first.actorId]).toEqual([first.actorId, false]);
  await expect(clone.sql("DELETE FROM nodes")).rejects.toThrow(/^409.*the original's name/);
  await Promise.all([original.write("original"), clone.write("clone")]);
  for (const host of [peer, original, clone]) {
    await expect.poll(host.rowIds, PATIENT).toEqual(["clone", "original", "shared"]);
  }
  expect(original.events).not.toContain("own-versions-unknown");
});

test("a host that restarts or moves with its own database keeps its ID", async () => {
  const actorId = await diverge();
  const peer = await startHost("peer", {});
  const moved = await startHost("worker", { bootstrap: [peer.gossip] });
  await moved.write("after");
  await peer.rowOf("after");
  expect([moved.actorId, moved.events.includes("own-versions-unknown")]).toEqual([actorId, false]);
});

test("the writes of a wiped first host take effect once it meets a peer", async () => {
  const first = await startHost("first", {});
  const peer = await startHost("peer", { bootstrap: [first.gossip] });
  for (const id of ["changed", "deleted"]) await first.write(id);
  await first.sql("UPDATE t SET v = 'old'");
  await first.sql("DELETE FROM t WHERE id = 'deleted'");
  await expect.poll(peer.values, PATIENT).toEqual({ changed: "old" });
  await Promise.all([first.stop(), peer.stop()]);
  for (const suffix of ["", ".run"]) rmSync(pathOf("first") + suffix);

  const wiped = await startHost("first", {});
  for (const id of ["changed", "deleted"]) await wiped.write(id);
  const again = await startHost("peer", { bootstrap: [wiped.gossip] });
  await wiped.waitFor("early-writes-repeated");
  for (const host of [wiped, again]) {
    await expect.poll(host.values, PATIENT).toEqual({ changed: "x", deleted: "x" });
  }
});

test("a new host has the rows of a first host when it reports that it has caught up", async () => {
  const first = await startHost("first", {});
  await first.write("early");
  const second = await startHost("second", { bootstrap: [first.gossip] });
  await second.waitFor("synced");
  expect(await second.rowIds()).toEqual(["early"]);
});

const PATIENT = { timeout: 60_000 };

/** Copies a worker's database to `worker-copy`, lets it write more, and stops it and its peer. */
async function diverge(): Promise<string> {
  const peer = await startHost("peer", {});
  const before = await startHost("worker", { bootstrap: [peer.gossip] });
  await before.write("shared");
  await peer.rowOf("shared");
  await before.stop();
  copyDatabase("worker", "worker-copy");
  const after = await startHost("worker", { bootstrap: [peer.gossip] });
  await after.write("lost");
  for (const value of ["a", "b"]) await after.sql("UPDATE t SET v = ? WHERE id = 'shared'", value);
  await expect.poll(peer.values, PATIENT).toEqual({ shared: "b", lost: "x" });
  await Promise.all([after.stop(), peer.stop()]);
  return after.actorId;
}

/** Starts the peer and `worker-copy`, and restarts the copy with its new ID, as the supervisor does. */
async function restartOldCopy(): Promise<{ peer: Host; renewed: Host }> {
  const peer = await startHost("peer", {});
  const copy = await startHost("worker-copy", { bootstrap: [peer.gossip] });
  await copy.waitFor("failed STORE_RENEWED");
  await copy.stop();
  return { peer, renewed: await startHost("worker-copy", { bootstrap: [peer.gossip] }) };
}

function copyDatabase(source: string, target: string): void {
  for (const suffix of ["", ".run"]) copyFileSync(pathOf(source) + suffix, pathOf(target) + suffix);
}
