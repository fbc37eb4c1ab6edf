/**
 * Tests recovery after a power failure loses a replica's latest commits, using real replicas on
 * loopback. To simulate the failure, the open database is copied, its WAL is truncated to an
 * earlier commit, and the copy is started with a different boot ID.
 */
import { copyFileSync, statSync, truncateSync } from "node:fs";
import { afterEach, expect, test } from "vitest";
import { pathOf, removeHosts, startHost, type Host } from "./replica-fixture.ts";

afterEach(removeHosts);

test("a replica recovers its lost versions from a peer and does not reuse their numbers", async () => {
  const peer = await startHost("peer", {});
  const { actorId, head } = await writeAndLose("lost", peer);

  const again = await startHost("lost", { bootId: "second", bootstrap: [peer.gossip] });
  expect(again.actorId).toBe(actorId);
  await again.waitFor("own-versions-settled");
  expect(await again.head(actorId)).toBeGreaterThanOrEqual(head);
  await again.ownNode();
  await again.write("after");
  await peer.rowOf("after");
  expect(await peer.head(actorId)).toBe(await again.head(actorId));
  expect(await peer.head(actorId)).toBeGreaterThan(head);
  const ids = ["1", "2", "3", "4", "5", "6", "after"];
  expect(await again.rowIds()).toEqual(ids);
  expect(await peer.rowIds()).toEqual(ids);
});

test("a replica without peers restarts as a new actor, keeps its rows and later syncs its lost versions", async () => {
  const peer = await startHost("peer-2", {});
  const { actorId, head } = await writeAndLose("alone", peer);

  // Like a seed node, this replica has no bootstrap peers.
  const waiting = await startHost("alone", { bootId: "second", aloneMs: 500 });
  await expect(waiting.write("early")).rejects.toThrow("503");
  await waiting.waitFor("failed STORE_RENEWED");
  await waiting.stop();

  const renewed = await startHost("alone", { bootId: "second", bootstrap: [peer.gossip] });
  expect(renewed.actorId).not.toBe(actorId);
  // Sync sends the newest version first, so wait for each of the lost rows.
  for (const id of ["4", "5", "6"]) await renewed.rowOf(id);
  await renewed.write("after");
  await peer.rowOf("after");
  expect(await peer.head(actorId)).toBe(head);
  expect(await renewed.head(actorId)).toBe(head);
  const ids = ["1", "2", "3", "4", "5", "6", "after"];
  expect(await renewed.rowIds()).toEqual(ids);
  expect(await peer.rowIds()).toEqual(ids);
});

/**
 * Writes six rows and replicates them to `peer`. The database `name` keeps only the first three.
 */
async function writeAndLose(name: string, peer: Host): Promise<{ actorId: string; head: number }> {
  const source = `${name}-before`;
  const host = await startHost(source, { bootId: "first", bootstrap: [peer.gossip] });
  await host.waitFor("synced");
  for (const id of ["1", "2", "3"]) await host.write(id);
  const { size } = statSync(`${pathOf(source)}-wal`);
  for (const id of ["4", "5", "6"]) await host.write(id);
  for (const suffix of ["", "-wal", ".run"]) {
    copyFileSync(`${pathOf(source)}${suffix}`, `${pathOf(name)}${suffix}`);
  }
  truncateSync(`${pathOf(name)}-wal`, size);
  for (const id of ["1", "2", "3", "4", "5", "6"]) await peer.rowOf(id);
  await host.stop();
  return { actorId: host.actorId, head: await peer.head(host.actorId) };
}
