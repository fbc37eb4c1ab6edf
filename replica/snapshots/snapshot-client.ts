/**
 * Fetches a snapshot for a new replica from the nearest peer that can send one, and stages it. If no peer
 * can, ordinary sync resumes. The replica keeps accepting writes meanwhile.
 */
import { mkdirSync, mkdtempSync, renameSync } from "node:fs";
import { join as joinPath } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import type { Manifest } from "../checkpoints/manifest.ts";
import { joinPaths } from "../database/join-files.ts";
import type { ActorId, Address } from "../types.ts";
import type { SnapshotContext, SnapshotJoin } from "./snapshot-context.ts";
import { download, type Download } from "./snapshot-download.ts";
import { assertFreeSpace, removeFiles, runJob } from "./snapshot-jobs.ts";
import { SNAPSHOT_FORMAT } from "./snapshot-messages.ts";
import { mibText, progressText, type SnapshotProgress } from "./snapshot-progress.ts";

interface Source {
  readonly actorId: ActorId;
  readonly address: Address;
  /** The timestamp of the peer's SWIM identity, which changes when the peer restarts or rejoins. */
  readonly ts: bigint;
  readonly rttMs: number;
}

export class SnapshotClient {
  /** Null unless a snapshot is being fetched. */
  progress: SnapshotProgress | null = null;
  readonly #context: SnapshotContext;
  readonly #join: SnapshotJoin;
  /** The peers that have declined or failed. */
  readonly #tried = new Set<ActorId>();
  #failures = 0;

  constructor(context: SnapshotContext, join: SnapshotJoin) {
    this.#context = context;
    this.#join = join;
  }

  /** Runs until a snapshot is staged, sync has resumed or the replica stops. Never rejects. */
  async run(): Promise<void> {
    const { core, db, log, run, signal } = this.#context;
    const { folder } = joinPaths(db.path);
    this.#report({ step: "waiting", peer: null });
    const text = "the cluster's database is large, so this new replica fetches a snapshot of it";
    log.info?.("snapshot-started", text);
    const timer = setInterval(() => {
      const { progress } = this;
      if (progress !== null)
        log.info?.("snapshot-progress", progressText(progress), { ...progress });
    }, LOG_PERIOD_MS);
    try {
      // The directory also marks the database as incomplete, so it stays if the replica stops.
      mkdirSync(folder, { recursive: true, mode: 0o700 });
      await this.#lookForNearSource();
      await this.#fetchFromAny();
      this.#join.onStaged();
    } catch (error) {
      this.#report(null);
      if (signal.aborted) return;
      const reason = errorText(error);
      await removeFiles(folder, log);
      log.warn?.(
        "snapshot-abandoned",
        `${reason}, so this replica uses ordinary sync, which is slower`,
      );
      core.syncClient.snapshots.phase = "off";
      run({ kind: "syncClient", input: { kind: "hint" } });
    } finally {
      clearInterval(timer);
    }
  }

  /** The first offer usually comes from a bootstrap peer, which may be in another region. */
  async #lookForNearSource(): Promise<void> {
    const { run, signal } = this.#context;
    for (let waitedMs = 0; waitedMs < NEAR_SEARCH_MS; waitedMs += PAUSE_MIN_MS) {
      if ((this.#sources()[0]?.rttMs ?? Infinity) <= NEAR_RTT_MS) return;
      run({ kind: "syncClient", input: { kind: "hint" } });
      await sleep(PAUSE_MIN_MS, undefined, { signal });
    }
  }

  async #fetchFromAny(): Promise<void> {
    const { core, run, signal } = this.#context;
    const { stats } = core.syncClient;
    let waitedMs = 0;
    let search = { rounds: stats.rounds, waitedMs };
    while (
      stats.rounds - search.rounds <= SEARCH_ROUNDS &&
      waitedMs - search.waitedMs < SEARCH_MS
    ) {
      for (const source of this.#sources()) {
        if ((await this.#tryPeer(source)) === "staged") return;
        if (this.#failures >= FAILURES_MAX)
          throw new Error(`${FAILURES_MAX} snapshots have failed`);
        search = { rounds: stats.rounds, waitedMs };
      }
      if (waitedMs > WAIT_LIMIT_MS) throw new Error("every peer with a snapshot has stayed busy");
      this.#report({ step: "waiting", peer: null });
      // More handshakes find more sources, including the new hosts that have finished.
      run({ kind: "syncClient", input: { kind: "hint" } });
      const pauseMs = Math.min(PAUSE_MAX_MS, PAUSE_MIN_MS + waitedMs / 10) * (0.5 + Math.random());
      await sleep(pauseMs, undefined, { signal });
      waitedMs += pauseMs;
    }
    throw new Error("no peer can send a snapshot");
  }

  /** Returns the nearest members that offer a snapshot and have not been tried. */
  #sources(): Source[] {
    const { syncClient, swim, rings } = this.#context.core;
    const { snapshots } = syncClient;
    return swim.peers
      .filter(({ actor }) => snapshots.sources.has(actor.id) && !this.#tried.has(actor.id))
      .map(({ actor: { id, addr, ts } }) => {
        return { actorId: id, address: addr, ts, rttMs: rings.rttMs(addr) ?? Number.MAX_VALUE };
      })
      .toSorted((one, other) => one.rttMs - other.rttMs)
      .slice(0, SOURCES_PER_ROUND);
  }

  async #tryPeer(source: Source): Promise<"staged" | "busy" | "failed"> {
    const { core, db, log, metrics, signal } = this.#context;
    // The child of a killed process may still be writing to the directory of its attempt.
    const attempt = mkdtempSync(`${joinPaths(db.path).folder}/`);
    let reason: string;
    try {
      const result = await this.#fetch(source, joinPath(attempt, "received.db"));
      if (result.kind === "sending") return "staged";
      if (result.kind === "busy") return "busy";
      reason = `the peer has declined, because ${result.reason}`;
    } catch (error) {
      signal.throwIfAborted();
      this.#failures += 1;
      reason = errorText(error);
    } finally {
      await removeFiles(attempt, log);
    }
    const { actorId: peer, address } = source;
    // A new identity closes the connection, and a healthy peer takes one about 30 seconds after it starts.
    const hasRejoined = core.swim.peers.some(
      ({ actor }) => actor.id === peer && actor.ts !== source.ts,
    );
    if (hasRejoined)
      reason = `the peer has rejoined the cluster, and may be tried again (${reason})`;
    else this.#tried.add(peer);
    metrics.counter("patina_snapshots_failed_total").add();
    log.warn?.("snapshot-failed", `cannot use a snapshot of ${address}: ${reason}`, {
      peer,
      address,
    });
    return "failed";
  }

  async #fetch({ actorId: source, address: peer }: Source, path: string): Promise<Download> {
    const { core, db, store, transport, identity, log, signal } = this.#context;
    const { extensionPath, deadlinePath } = this.#context;
    const { id: actorId, clusterId } = core.swim.self;
    const { tables } = await store.snapshotFacts();
    const result = await download(await transport.openBi(peer), {
      request: { format: SNAPSHOT_FORMAT, actorId, clusterId, tables },
      target: path,
      accept: (manifest) => this.#accept(manifest, source),
      onProgress: (bytes, totalBytes) =>
        this.#report({
          step: totalBytes === 0 ? "preparing" : "receiving",
          peer,
          bytes,
          totalBytes,
        }),
      signal,
    });
    if (result.kind !== "sending") return result;
    const { bytes } = result.manifest.database;
    const sizes = { peer, bytes, totalBytes: bytes };
    this.#report({ step: "checking", ...sizes });
    const range = { start: result.confirmedHead + 1, end: result.manifest.heads[source] ?? 0 };
    const unconfirmed = range.start > range.end ? [] : [{ actorId: source, ...range }];
    const lineage = { relatives: [...result.siblings, source], unconfirmed };
    const schemaFiles = this.#join.readSchema();
    const files = { path, extensionPath, deadlinePath, schemaFiles };
    const options = { ...files, actorId, nodeId: identity.node };
    await runJob({ kind: "prepare", deadlinePath, store: options, tables, lineage }, signal);
    this.#acceptCluster(result.manifest);
    renameSync(path, joinPaths(db.path).staged);
    this.#report({ step: "installing", ...sizes });
    const text = `received a snapshot of ${mibText(bytes)} from ${peer}; the replica reopens its database to install it`;
    log.info?.("snapshot-received", text, { peer: source, address: peer, bytes });
    return result;
  }

  #accept(manifest: Manifest, source: ActorId): void {
    const { db, identity } = this.#context;
    this.#acceptCluster(manifest);
    if (manifest.actor !== source) throw new Error("it is the database of another replica");
    if (Object.keys(manifest.heads).length > identity.actors_max)
      throw new Error("it has more replica IDs than replica.actors_max allows");
    assertFreeSpace(db.path, manifest.database.bytes);
  }

  #acceptCluster({ clusterId }: Manifest): void {
    if (clusterId !== this.#context.core.swim.self.clusterId)
      throw new Error("it belongs to another cluster");
  }

  #report(
    progress: (Pick<SnapshotProgress, "step" | "peer"> & Partial<SnapshotProgress>) | null,
  ): void {
    this.progress = progress && { bytes: 0, totalBytes: 0, ...progress };
    this.#context.metrics.gauge("patina_snapshot_received_bytes").set(progress?.bytes ?? 0);
  }
}

/** Each failure can cost a complete transfer. */
const FAILURES_MAX = 3;
/** Number of sync rounds that look for another source after every known one has failed. */
const SEARCH_ROUNDS = 3;
/** Limit on that search, because no round runs without peers. */
const SEARCH_MS = 20_000;
/** Sync would load the busy peers even more, so the wait for them is long. */
const WAIT_LIMIT_MS = 900_000;
/** Round-trip time within which a source is in the same region, and the time spent looking for one. */
const NEAR_RTT_MS = 15;
const NEAR_SEARCH_MS = 2_400;
const SOURCES_PER_ROUND = 4;
/** Bounds of the pause between two rounds of requests, which grows with the time spent waiting. */
const PAUSE_MIN_MS = 400;
const PAUSE_MAX_MS = 3_000;
const LOG_PERIOD_MS = 5_000;
