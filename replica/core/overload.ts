/**
 * Decides when received changes give way to an edge's requests. That concerns only changes that are not
 * urgent, and only while the requests saturate the edge's cores.
 *
 * - The store pauses between its merges (see `merge-pacer.ts`), and sync fetches one batch at a time.
 * - Once the inbox has a backlog, the broadcasts of the busiest writers are neither queued nor relayed. Sync
 *   fetches them as fast as the store merges them, and skips the values that have been overwritten. Large
 *   transactions are always left to sync.
 * - The broadcasts of quiet writers are merged like urgent ones. A deploy would otherwise leave an app
 *   without machines, because stopping the old one is urgent and creating the new one is not. Each kind of
 *   write is counted separately, so a host that causes a storm is still quiet in its other writes.
 * - If a host's urgent change overtakes its new machines anyway, the pauses stop until they are merged.
 *
 * See docs/internals/decisions/0013-urgent-changes.md.
 */
import type { ApplyQueue } from "./apply-queue.ts";
import type { Bookkeeping } from "./bookkeeping/bookkeeping.ts";
import type { BroadcastArrival } from "./broadcast/types.ts";
import { LateMachines } from "./late-machines.ts";
import { QuietWriters } from "./quiet-writers.ts";
import type { Completeness } from "./recovery/completeness.ts";
import { changeWeight } from "./replica-stats.ts";
import type { SyncClient } from "./sync/sync-client.ts";
import type { BroadcastOutline } from "./wire/broadcast-outline.ts";

/** The load that requests put on this host. */
export interface RequestLoad {
  readonly cores: number;
  /** Whether the threads that serve requests leave almost no CPU time unused. */
  readonly isSaturated: boolean;
}

type WriteKind = "new machine" | "machine update" | "other insert" | "other update";

interface ReplicaParts {
  readonly bookkeeping: Pick<Bookkeeping, "contains">;
  readonly completeness: Pick<Completeness, "state">;
  readonly syncClient: Pick<SyncClient, "queueStats">;
}

export class Overload {
  /** Set by `Freshness` while this edge's lag has used half of its budget. */
  isNearlyStale = false;
  readonly lateMachines: LateMachines;
  readonly #load: RequestLoad | undefined;
  readonly #inbox: ApplyQueue;
  readonly #replica: ReplicaParts;
  readonly #writersByKind = new Map<WriteKind, QuietWriters>();
  /** Last time at which a broadcast arrived while the cores were saturated. */
  #saturatedMs = Number.NEGATIVE_INFINITY;

  constructor(load: RequestLoad | undefined, inbox: ApplyQueue, replica: ReplicaParts) {
    this.#load = load;
    this.#inbox = inbox;
    this.#replica = replica;
    this.lateMachines = new LateMachines(replica.bookkeeping);
  }

  /**
   * Whether the store may pause for requests. A stale edge may withdraw, and other regions avoid its gateway.
   * Both would cost more requests than the merges do, and so would an app without machines.
   */
  get mayPauseMerges(): boolean {
    return this.#hasCaughtUp && !this.isNearlyStale && !this.lateMachines.isAnyOvertaken;
  }

  /** Whether the store pauses now if it has a backlog. */
  get isPausingMerges(): boolean {
    return this.#load?.isSaturated === true && this.mayPauseMerges;
  }

  /** Whether received changes are waiting because the store pauses. */
  get isDelayingChanges(): boolean {
    return this.isPausingMerges && this.#isBehind;
  }

  /** Samples the load, and returns whether the cores are saturated now or were a moment ago. */
  isActive(nowMs: number): boolean {
    if (this.#load?.isSaturated === true && this.#hasCaughtUp) this.#saturatedMs = nowMs;
    return nowMs < this.#saturatedMs + AFTERMATH_MS;
  }

  /** Returns the inbox's lane for a new broadcast that is not urgent, or null if it is left to sync. */
  laneOf({ changeset, gossip }: BroadcastArrival, nowMs: number): "urgent" | "ordinary" | null {
    if (!this.isActive(nowMs)) return "ordinary";
    const { actorId } = changeset;
    const kind = changeset.kind === "full" ? kindOf(changeset) : null;
    if (kind !== null) {
      const writers = this.#writersOf(kind);
      const changes = changeWeight(changeset);
      const isQuiet = writers.record(actorId, changes, nowMs);
      if (isQuiet && this.#isBehind && writers.takeAllowance(changes, nowMs)) return "urgent";
    }
    if (kind === "new machine" && changeset.kind === "full")
      this.lateMachines.recordDelayed(actorId, changeset.version);
    // Plumtree would request a missing change from other members, and so receive even more copies.
    const lastSeq = changeset.kind === "full" ? changeset.lastSeq : 0;
    if (gossip || !this.#exceedsBacklog({ actorId, lastSeq })) return "ordinary";
    this.#inbox.countDrop();
    return null;
  }

  /**
   * Drops a broadcast that is not urgent before it is decoded, and returns whether it did. Call it only
   * while `isActive`. New machines are left to `laneOf`, because one of those rows may be a cordon.
   */
  dropEarly(outline: BroadcastOutline, nowMs: number): boolean {
    if (!this.#exceedsBacklog(outline)) return false;
    const kind = kindOf(outline);
    if (kind === "new machine") return false;
    const writers = kind === null ? null : this.#writersOf(kind);
    if (writers?.isQuiet(outline.actorId, nowMs) === true) return false;
    writers?.record(outline.actorId, outline.changeCount, nowMs);
    this.#inbox.countDrop();
    return true;
  }

  #writersOf(kind: WriteKind): QuietWriters {
    return this.#writersByKind.getOrInsertComputed(kind, () => new QuietWriters());
  }

  #exceedsBacklog({ actorId, lastSeq }: Pick<BroadcastOutline, "actorId" | "lastSeq">): boolean {
    // Only some chunks of such a transaction would fit, and the store would have to save those separately.
    if (lastSeq >= BACKLOG_CHANGES) return true;
    const inbox = this.#inbox;
    if (inbox.pendingChanges < BACKLOG_CHANGES || this.#load?.isSaturated !== true) return false;
    // Every actor in the inbox has an equal share of the backlog.
    return inbox.pendingChangesOf(actorId) * inbox.actorCount >= BACKLOG_CHANGES;
  }

  /** Whether an ordinary change would wait noticeably for the store. */
  get #isBehind(): boolean {
    const isSyncing = this.#replica.syncClient.queueStats.inFlight > 0;
    return isSyncing || this.#inbox.pendingChanges >= BEHIND_CHANGES;
  }

  /** A replica that is joining or has just restarted catches up at full speed. */
  get #hasCaughtUp(): boolean {
    const { state } = this.#replica.completeness;
    return state === "complete" || state === "alone";
  }
}

/** Returns null for a part of a bulk transaction. */
function kindOf(changeset: Pick<BroadcastOutline, "lastSeq" | "changes">): WriteKind | null {
  if (changeset.lastSeq >= BULK_CHANGES) return null;
  let kind: WriteKind = "machine update";
  for (const { table, colVersion } of changeset.changes) {
    const isInsert = colVersion === 1;
    if (!MACHINE_TABLES.has(table)) kind = isInsert ? "other insert" : "other update";
    else if (isInsert) return "new machine";
  }
  return kind;
}

const MACHINE_TABLES: ReadonlySet<string> = new Set(["machines", "services", "checks"]);
/** Number of column changes from which a transaction is a bulk write. It is about 80 new machines. */
const BULK_CHANGES = 1_000;
/** Number of column changes that a pausing store merges in about two seconds. */
const BACKLOG_CHANGES = 2_000;
const BEHIND_CHANGES = BACKLOG_CHANGES / 4;
/** Time for which quiet writers keep their priority, because the load can hover around saturation. */
const AFTERMATH_MS = 5_000;
