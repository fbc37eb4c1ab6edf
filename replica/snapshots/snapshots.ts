/**
 * Decides whether a replica offers a snapshot of its database or may fetch one, and runs both sides. See
 * docs/internals/decisions/0062-join-from-a-snapshot.md.
 */
import type { BiStream } from "../types.ts";
import { SnapshotClient } from "./snapshot-client.ts";
import type { SnapshotContext, SnapshotJoin } from "./snapshot-context.ts";
import type { SnapshotProgress } from "./snapshot-progress.ts";
import { SnapshotServer } from "./snapshot-server.ts";

type StoredFacts = Awaited<ReturnType<SnapshotContext["store"]["snapshotFacts"]>>;

export class Snapshots {
  readonly #context: SnapshotContext;
  readonly #stopping = new AbortController();
  readonly #server: SnapshotServer;
  readonly #client: SnapshotClient | null;
  #fetching: Promise<void> | null = null;

  /** Without `join`, the replica only sends snapshots. */
  constructor(context: Omit<SnapshotContext, "signal">, join: SnapshotJoin | undefined) {
    this.#context = { ...context, signal: this.#stopping.signal };
    this.#server = new SnapshotServer(this.#context);
    const isFetching = join !== undefined && context.gossip.snapshots.fetch;
    this.#client = isFetching ? new SnapshotClient(this.#context, join) : null;
  }

  get progress(): SnapshotProgress | null {
    return this.#client?.progress ?? null;
  }

  /** Call this once the state machine has started, and before the first sync handshake. */
  start({ bytes, isReplaceable, install }: StoredFacts): void {
    const { core, log, metrics } = this.#context;
    if (install?.problem === null) {
      const text = "the snapshot has replaced the database, and sync fetches the changes since";
      log.info?.("snapshot-installed", text);
    } else if (install !== null) {
      metrics.counter("patina_snapshots_failed_total").add();
      log.warn?.("snapshot-failed", `the snapshot was not installed: ${install.problem}`);
    }
    // A snapshot could contain the quarantined versions, which sync can skip.
    const mayFetch = isReplaceable && !core.isRecovering && core.quarantine.versions.length === 0;
    if (mayFetch && this.#client !== null) core.syncClient.snapshots.phase = "eligible";
    this.update(bytes);
  }

  /** Call this regularly with the size of the database. */
  update(bytes: number): void {
    const { core, gossip } = this.#context;
    const gate = core.syncClient.snapshots;
    const { state } = core.completeness;
    const { min_database_bytes: bytesMin, sends_max } = gossip.snapshots;
    const isFilled = bytes >= Math.min(Math.max(bytesMin, EMPTY_BYTES), MERGED_BYTES_MAX);
    if (gate.phase === "eligible" && (isFilled || state === "complete")) gate.phase = "off";
    const isComplete = state !== "incomplete";
    gate.isOffered = sends_max > 0 && bytes >= bytesMin && isComplete && !core.isRecovering;
  }

  /** Starts the transfer once a peer has offered one. Call this after each sync session. */
  sessionEnded(): void {
    if (this.#context.core.syncClient.snapshots.phase !== "fetching") return;
    this.#fetching ??= Promise.resolve().then(() => this.#client?.run());
  }

  accept(stream: BiStream, frame: Uint8Array): void {
    this.#server.accept(stream, frame);
  }

  /** Aborts all transfers, and waits for their child processes. A staged snapshot is kept. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    await Promise.all([this.#fetching, this.#server.close()]);
  }
}

/** More than a database with only the schema and a few early writes needs. */
const EMPTY_BYTES = 2 * 2 ** 20;
/** Size above which merging the database into a snapshot would keep the API closed for seconds. */
const MERGED_BYTES_MAX = 16 * 2 ** 20;
