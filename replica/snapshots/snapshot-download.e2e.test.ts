/** Tests both ends of a snapshot stream against a faulty other end. */
import { randomBytes } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { packCheckpoint } from "../checkpoints/checkpoint-file.ts";
import { actor, StoreFolder } from "../store/store-fixture.ts";
import type { BiStream } from "../types.ts";
import { OutgoingSnapshot } from "./outgoing-snapshot.ts";
import type { SnapshotContext } from "./snapshot-context.ts";
import { download } from "./snapshot-download.ts";
import { assertFreeSpace } from "./snapshot-jobs.ts";
import { decodeResponse, encodeMessage, SNAPSHOT_FORMAT } from "./snapshot-messages.ts";
import { SnapshotServer } from "./snapshot-server.ts";

const REQUEST = { format: SNAPSHOT_FORMAT, actorId: actor(1), clusterId: 0, tables: {} };

let folder: StoreFolder;
beforeEach(() => void (folder = new StoreFolder()));
afterEach(() => folder.remove());

test("a snapshot is sent while its file grows, but only after the fsync", async () => {
  const steps: string[] = [];
  const frames = await sentFrames(steps);
  expect(steps).toEqual(["fsync", "header", "data", "finished"]);
  await downloadFrames(frames);
  expect(readFileSync(join(folder.path, "received"))).toEqual(
    readFileSync(join(folder.path, "plain")),
  );
});

test.each<[string, (frames: Buffer[]) => unknown, RegExp]>([
  ["lacks data", (frames) => frames.splice(-2, 1), /truncated/],
  ["lacks its checksums", (frames) => frames.pop(), /truncated/],
  ["has changed bytes", (frames) => frames.at(-2)?.reverse(), /corrupt|decompressed/],
  ["is too long", (frames) => frames.splice(-1, 0, Buffer.alloc(1)), /corrupt|decompressed/],
  ["is not a checkpoint", (frames) => frames[1]?.fill(1), /not a checkpoint/],
])("a download that %s is rejected", async (_, damage, reason) => {
  const frames = await sentFrames([]);
  damage(frames);
  await expect(downloadFrames(frames)).rejects.toThrow(reason);
});

test("the transfer fails if the compression fails after data has been sent", async () => {
  await expect(sentFrames([], new Error("disk full"))).rejects.toThrow("disk full");
});

test.each([[[]], [[Buffer.from("PTSN{")]], [[Buffer.alloc(40)]]])(
  "a download from a peer that sends no valid response is rejected (%#)",
  async (frames) => {
    await expect(downloadFrames(frames)).rejects.toThrow("no valid response");
  },
);

test("a snapshot that is larger than the free space is rejected before it is written", () => {
  expect(() => assertFreeSpace(join(folder.path, "x.db"), 2 ** 60)).toThrow("are needed");
});

test.each([
  ["is not a member", { actorId: actor(2) }, null, "busy"],
  ["belongs to another cluster", { clusterId: 1 }, null, "declined"],
  ["has another format", { format: 2 }, null, "declined"],
  ["has the certificate of another replica", {}, actor(2), "aborted"],
])("the server sends no snapshot to a client that %s", async (_, changes, peerActorId, outcome) => {
  expect(
    await requestFrom({ sharedMax: Infinity }, { ...REQUEST, ...changes }, peerActorId),
  ).toEqual([outcome]);
});

test("the server sends no snapshot while it withholds its own versions", async () => {
  expect(await requestFrom({ sharedMax: 5 }, REQUEST, null)).toEqual(["busy"]);
});

/** Returns the frames of a snapshot whose creation finishes, or fails, only after data has been sent. */
async function sentFrames(steps: string[], failure?: Error): Promise<Buffer[]> {
  const [database, target] = [join(folder.path, "plain"), join(folder.path, "packed")];
  writeFileSync(database, randomBytes(200_000));
  const taken = new Date().toISOString();
  const facts = { clusterId: 0, taken, actor: null, schemaHash: "0".repeat(64), heads: {} };
  const dataSent = Promise.withResolvers<void>();
  const snapshot = new OutgoingSnapshot(
    target,
    async (onStart) => {
      const manifest = await packCheckpoint({ database, target, facts, onStart });
      await dataSent.promise;
      if (failure !== undefined) throw failure;
      steps.push("finished");
      return manifest;
    },
    async () => steps.push("fsync"),
  );
  const frames = [Buffer.from(encodeMessage({ kind: "sending", confirmedHead: 0, siblings: [] }))];
  for await (const frame of snapshot.frames(new AbortController().signal)) {
    const count = frames.push(Buffer.from(frame));
    if (count <= 3) steps.push(count === 2 ? "header" : "data");
    if (count === 3) dataSent.resolve();
  }
  return frames;
}

function downloadFrames(frames: readonly Uint8Array[]) {
  const stream = createStream([]);
  stream.onFrame = (listener) => {
    for (const frame of [...frames, null]) void listener(frame);
  };
  const ignore = (): void => undefined;
  const { signal } = new AbortController();
  const target = join(folder.path, "received");
  return download(stream, { request: REQUEST, target, accept: ignore, onProgress: ignore, signal });
}

/** Returns the responses of a server whose only other member is `actor(1)`. */
async function requestFrom(history: object, request: typeof REQUEST, peerActorId: string | null) {
  const memberById = (id: string) => (id === actor(1) ? { state: "alive" } : undefined);
  const core = {
    history,
    swim: { self: { id: actor(0), clusterId: 0 }, memberById },
    syncClient: { snapshots: { stamp: { snapshot: "offered" } } },
    brakes: { origins: [] },
  };
  const [db, { signal }] = [{ path: join(folder.path, "x.db") }, new AbortController()];
  const context = { core, db, signal, gossip: { snapshots: { sends_max: 2 } } };
  const server = new SnapshotServer(context as unknown as SnapshotContext);
  const events: string[] = [];
  server.accept({ ...createStream(events), peerActorId }, encodeMessage(request));
  await server.close();
  return events;
}

function createStream(events: string[]): BiStream {
  return {
    remote: "127.0.0.1:1",
    send: async (frame) => void events.push(decodeResponse(frame)?.kind ?? "other"),
    finish: () => undefined,
    abort: () => void events.push("aborted"),
    onFrame: () => undefined,
    onBroken: () => undefined,
  };
}
