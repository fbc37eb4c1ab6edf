/**
 * Sends snapshots to new members.
 *
 * The cost for this replica is bounded: one child process creates one file, which all receivers share, only
 * a few of them are served at a time, and the bytes are charged to sync's share of the uplink.
 */
import { randomUUID } from "node:crypto";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import type { Manifest } from "../checkpoints/manifest.ts";
import { RELATIVES_MAX } from "../core/collection/lineage.ts";
import { firstUndeclared } from "../store/snapshot/snapshot-tables.ts";
import type { ActorId, BiStream } from "../types.ts";
import { OutgoingSnapshot } from "./outgoing-snapshot.ts";
import type { SnapshotContext } from "./snapshot-context.ts";
import { assertFreeSpace, removeFiles, runJob } from "./snapshot-jobs.ts";
import { decodeRequest, encodeMessage, IDLE_MS, SNAPSHOT_FORMAT } from "./snapshot-messages.ts";
import type { SnapshotRequest, SnapshotResponse } from "./snapshot-messages.ts";
import { mibText } from "./snapshot-progress.ts";

/** A snapshot on this host's disk. */
interface SnapshotFile {
  readonly content: OutgoingSnapshot;
  readonly startedMs: number;
  readonly clusterId: number;
  readonly confirmedHead: number;
  readonly receivers: Set<ActorId>;
}

export class SnapshotServer {
  readonly #context: SnapshotContext;
  readonly #folder: string;
  readonly #sends = new Map<ActorId, { readonly stream: BiStream; readonly done: Promise<void> }>();
  #file: SnapshotFile | null = null;
  /** Settles when the discarded files have been deleted. */
  #removal = Promise.resolve();
  #expiry: NodeJS.Timeout | undefined;

  constructor(context: SnapshotContext) {
    this.#context = context;
    this.#folder = `${context.db.path}.snapshot`;
    this.#discard();
  }

  /** Serves a stream whose first frame is a snapshot request. */
  accept(stream: BiStream, frame: Uint8Array): void {
    const request = decodeRequest(frame);
    if (request === null || (stream.peerActorId ?? request.actorId) !== request.actorId)
      return stream.abort();
    // A receiver that has restarted would otherwise wait for the idle timeout of its earlier transfer.
    this.#sends.get(request.actorId)?.stream.abort();
    const rejection = this.#rejectionOf(request);
    if (rejection !== null) return respondAndFinish(stream, rejection);
    clearTimeout(this.#expiry);
    const done = this.#serve(stream, request).finally(() => {
      this.#sends.delete(request.actorId);
      if (this.#sends.size === 0) this.#expiry = setTimeout(() => this.#discard(), KEEP_MS).unref();
    });
    this.#sends.set(request.actorId, { stream, done });
  }

  /** Waits for the transfers that the context's signal has aborted, and deletes the file. */
  async close(): Promise<void> {
    await Promise.all(this.#sends.values().map(({ done }) => done));
    clearTimeout(this.#expiry);
    this.#discard();
    await this.#removal;
  }

  #rejectionOf({ format, actorId, clusterId }: SnapshotRequest): SnapshotResponse | null {
    const { core, gossip, signal } = this.#context;
    const { self } = core.swim;
    if (clusterId !== self.clusterId) return declined("it belongs to another cluster");
    if (format !== SNAPSHOT_FORMAT) return declined("it runs another version of Patina");
    if (core.syncClient.snapshots.stamp.snapshot !== "offered" || signal.aborted)
      return declined("it no longer offers one");
    if (core.brakes.origins.includes(self.id))
      return declined("the write rate limit is delaying its writes");
    const isBusy =
      // A new member's request can arrive before the membership update that announces it.
      (core.swim.memberById(actorId)?.state ?? "down") === "down" ||
      // Withheld versions may reuse numbers, so they must not leave this host.
      core.history?.sharedMax !== Infinity ||
      this.#sends.size >= gossip.snapshots.sends_max ||
      this.#sends.has(actorId);
    return isBusy ? { kind: "busy" } : null;
  }

  async #serve(stream: BiStream, request: SnapshotRequest): Promise<void> {
    const { core, store, log, metrics } = this.#context;
    const address = core.swim.memberById(request.actorId)?.actor.addr ?? stream.remote;
    const startedMs = performance.now();
    const fields = { peer: request.actorId, address };
    try {
      const { bytes, tables } = await store.snapshotFacts();
      const undeclared = firstUndeclared(tables, request.tables);
      if (undeclared !== null) throw new Error(`the new host's schema lacks ${undeclared}`);
      const file = this.#fileFor(bytes);
      const { database } = await whilePreparing(stream, file.content.started);
      const args: [{ relatives: ActorId[] }] = [{ relatives: [request.actorId] }];
      await store.collect({ name: "addLineage", args, uptimeMs: 0 });
      await this.#send(stream, file, request.actorId);
      const tookMs = Math.round(performance.now() - startedMs);
      metrics.counter("patina_snapshots_sent_total").add();
      const text = `sent a snapshot of ${mibText(database.bytes)} to the new member ${address}`;
      log.info?.("snapshot-sent", text, { ...fields, bytes: database.bytes, tookMs });
    } catch (error) {
      const reason = errorText(error);
      if (error instanceof TransferError) stream.abort();
      else respondAndFinish(stream, declined(reason));
      log.warn?.("snapshot-not-sent", `no snapshot was sent to ${address}: ${reason}`, fields);
    }
  }

  /** Returns the shared file, and starts to create it if there is none or it is outdated. */
  #fileFor(databaseBytes: number): SnapshotFile {
    const { core, db, store, deadlinePath, signal } = this.#context;
    const { clusterId } = core.swim.self;
    const former = this.#file;
    const startedMs = performance.now();
    if (former?.clusterId === clusterId) {
      if (startedMs - former.startedMs < AGE_MAX_MS || this.#sends.size > 1) return former;
    }
    this.#discard();
    // The child of a killed process may still be writing its own file.
    const path = join(this.#folder, randomUUID());
    const create = async (onStart: (provisional: Manifest) => void): Promise<Manifest | null> => {
      const job = { source: db.path, target: path, clusterId, deadlinePath };
      await this.#removal;
      assertFreeSpace(db.path, databaseBytes * SPACE_FACTOR);
      mkdirSync(this.#folder, { mode: 0o700 });
      return runJob({ kind: "create", ...job }, signal, onStart);
    };
    // A power failure must not lose local commits that the receiver has.
    const content = new OutgoingSnapshot(path, create, () => store.makeDurable());
    // Each transfer reports the failure.
    Promise.all([content.started, content.finished]).catch(() => {
      if (this.#file?.content === content) this.#discard();
    });
    const confirmedHead = core.history?.confirmedHead ?? 0;
    return (this.#file = { content, startedMs, clusterId, confirmedHead, receivers: new Set() });
  }

  async #send(stream: BiStream, file: SnapshotFile, receiver: ActorId): Promise<void> {
    const { core, signal } = this.#context;
    const { content, confirmedHead, receivers } = file;
    const siblings = [...receivers].slice(-RELATIVES_MAX);
    receivers.add(receiver);
    // Aborting the stream rejects a pending `send`.
    const abort = (): void => stream.abort();
    const idle = setTimeout(abort, IDLE_MS);
    const limit = setTimeout(abort, SEND_LIMIT_MS);
    signal.addEventListener("abort", abort);
    try {
      await stream.send(encodeMessage({ kind: "sending", confirmedHead, siblings }));
      for await (const chunk of content.frames(signal)) {
        while (!core.sendBudget.isOpenForSync(performance.now())) {
          const waitMs = core.sendBudget.opensForSyncAtMs() - performance.now();
          await sleep(Math.max(1, waitMs), undefined, { signal });
        }
        core.sendBudget.chargeSyncBytes(chunk.length);
        await stream.send(chunk);
        idle.refresh();
      }
      stream.finish();
    } catch (cause) {
      throw new TransferError(`the transfer was interrupted: ${errorText(cause)}`, { cause });
    } finally {
      for (const timer of [idle, limit]) clearTimeout(timer);
      signal.removeEventListener("abort", abort);
    }
  }

  #discard(): void {
    const pending = Promise.allSettled([this.#removal, this.#file?.content.finished]);
    this.#file = null;
    this.#removal = pending.then(() => removeFiles(this.#folder, this.#context.log));
  }
}

/** A failure after the stream has switched from messages to the file's bytes. */
class TransferError extends Error {}

/** Shows the receiver that this replica is alive, until the transfer can start. */
function whilePreparing(stream: BiStream, started: Promise<Manifest>): Promise<Manifest> {
  respond(stream, { kind: "preparing" });
  const timer = setInterval(() => respond(stream, { kind: "preparing" }), IDLE_MS / 6);
  return started.finally(() => clearInterval(timer));
}

function respond(stream: BiStream, response: SnapshotResponse): void {
  // The receiver notices a broken stream itself, and tries another peer.
  stream.send(encodeMessage(response)).catch(() => stream.abort());
}

function respondAndFinish(stream: BiStream, response: SnapshotResponse): void {
  respond(stream, response);
  stream.finish();
}

function declined(reason: string): SnapshotResponse {
  return { kind: "declined", reason: reason.slice(0, REASON_LENGTH_MAX) };
}

/** Time for which an unused file is kept, because hosts often start in groups. */
const KEEP_MS = 60_000;
/** Age above which a new file is cheaper than syncing the changes since the last one. */
const AGE_MAX_MS = 600_000;
/** A slow receiver must not occupy its slot forever. */
const SEND_LIMIT_MS = 3_600_000;
/** The copy and its compressed form exist together. Rows compress to less than half. */
const SPACE_FACTOR = 1.5;
const REASON_LENGTH_MAX = 500;
