/** Tests both ends of a snapshot stream against a faulty other end. */
import { randomBytes } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { packCheckpoint } from "../checkpoints/checkpoint-file.ts";
import { actor, StoreFolder } from "../store/store-fixture.ts";
import type { BiStream } from "../types.ts";
import type { SnapshotContext } from "./snapshot-context.ts";
import { download } from "./snapshot-download.ts";
import { assertFreeSpace } from "./snapshot-jobs.ts";
import { decodeResponse, encodeMessage, SNAPSHOT_FORMAT } from "./snapshot-messages.ts";
import { SnapshotServer } from "./snapshot-server.ts";

const REQUEST = { format: SNAPSHOT_FORMAT, actorId: actor(1), clusterId: 0, tables: {} };

let folder: StoreFolder;
beforeEach(() => void (folder = new StoreFolder()));
afterEach(() => folder.remove());

test.each<[string, (file: Buffer) => Buffer[], RegExp]>([
  ["is truncated", (file) => [file.subarray(0, -100)], /truncated/],
  ["has a changed byte", (file) => [file.fill(1, 5_000, 5_010)], /corrupt|decompressed/],
  ["is too long", (file) => [file, Buffer.alloc(1)], /more bytes/],
  ["is not a checkpoint", (file) => [randomBytes(file.length)], /not a checkpoint/],
])("a download that %s is rejected", async (_, damage, reason) => {
  const [database, packed] = [join(folder.path, "plain"), join(folder.path, "packed")];
  writeFileSync(database, randomBytes(20_000));
  const facts = {
    clusterId: 0,
    taken: new Date().toISOString(),
    actor: null,
    schemaHash: "0".repeat(64),
    heads: {},
  };
  await packCheckpoint({ database, target: packed, facts });
  const file = readFileSync(packed);
  const start = encodeMessage({
    kind: "sending",
    bytes: file.length,
    confirmedHead: 0,
    siblings: [],
  });
  await expect(downloadFrames([start, ...damage(file)])).rejects.toThrow(reason);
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
