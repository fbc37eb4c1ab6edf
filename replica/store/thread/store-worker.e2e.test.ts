/** Tests how the store's work loop pauses merges. It runs on the test's thread, with a fake clock. */
import { MessageChannel } from "node:worker_threads";
import { expect, onTestFinished, test, vi } from "vitest";
import { StoreFolder, TS, write } from "../store-fixture.ts";
import { StoreClient } from "./store-client.ts";
import { WorkLoop } from "./store-worker.ts";

test("while ordinary merges pause, the store serves urgent merges, writes and reads", async () => {
  const { client, insert, ids } = await startPaused();
  await client.apply(insert("urgent"), { isUrgent: true, mayPause: true });
  await client.transact([{ sql: "INSERT INTO t VALUES ('local', 1, 'b')" }], TS);
  expect(await ids()).toEqual(["first", "local", "urgent"]);
  await timerSet();
  vi.advanceTimersByTime(1_000);
});

test.each([
  { cause: "its time has passed", isSaturated: true, waitMs: 1_000 },
  { cause: "the load falls", isSaturated: false, waitMs: 50 },
])("a paused merge resumes when $cause", async ({ isSaturated, waitMs }) => {
  const { load, paused, ids } = await startPaused();
  load.isSaturated = isSaturated;
  vi.advanceTimersByTime(waitMs);
  await paused;
  expect(await ids()).toEqual(["first", "paused"]);
});

test("a paused merge resumes when a later call forbids pauses", async () => {
  const { client, insert, ids } = await startPaused();
  await client.apply(insert("later"), { mayPause: false });
  expect(await ids()).toEqual(["first", "later", "paused"]);
});

test("a small batch of broadcasts overtakes the batches of sync, but not earlier broadcasts", async () => {
  const { client, insert, ids, paused } = await startPaused();
  const order: string[] = [];
  const apply = (id: string, options: { isSynced?: boolean; mayPause: boolean }) =>
    client.apply(insert(id), options).then(() => order.push(id));
  const waiting = [
    paused.then(() => order.push("paused")),
    apply("synced", { isSynced: true, mayPause: true }),
  ];
  await ids();
  await Promise.all([...waiting, apply("broadcast", { mayPause: false })]);
  expect(order).toEqual(["paused", "broadcast", "synced"]);
});

/** Returns a store whose first merge has used up its share, and whose second merge is waiting. */
async function startPaused() {
  vi.useFakeTimers({ toFake: ["performance", "setTimeout", "clearTimeout"] });
  const usage = vi.spyOn(process, "threadCpuUsage").mockReturnValue({ user: 1e6, system: 0 });
  const folder = new StoreFolder();
  const load = { cores: 1, isSaturated: true };
  const { port1, port2 } = new MessageChannel();
  new WorkLoop(folder.open("edge"), {}, null, load).connect(port1);
  const client = await StoreClient.connect(port2);
  const writer = folder.open("writer");
  const insert = (id: string) => write(writer, "INSERT INTO t VALUES (?, 1, 'b')", id);
  const ids = async () => (await client.select("SELECT id FROM t ORDER BY id", [])).flat();
  await client.apply(insert("first"), { mayPause: true });
  const paused = client.apply(insert("paused"), { mayPause: true });
  onTestFinished(async () => {
    await paused;
    client.close();
    folder.remove();
    usage.mockRestore();
    vi.useRealTimers();
  });
  expect(await ids()).toEqual(["first"]);
  await timerSet();
  return { client, load, insert, ids, paused };
}

/** Waits until the loop has gone to sleep, which it does in the iteration after its last request. */
async function timerSet(): Promise<void> {
  do await new Promise((resolve) => setImmediate(resolve));
  while (vi.getTimerCount() === 0);
}
