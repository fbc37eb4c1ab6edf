/**
 * Detects that this replica's database is an old copy, such as a VM that was rolled back or cloned.
 *
 * A complete copy of a data directory looks like the original, but its next versions reuse numbers that
 * peers may already have. Only a peer can reveal that, in two ways:
 * - After each startup, new versions are withheld until the first sync handshake. If that peer has a
 *   version above the last one that this database has shared, another copy wrote it.
 * - A copy that is resumed with its memory has no startup, and the first peer may lack the other copy's
 *   versions. The timestamps of the versions that a peer has stored are therefore compared too.
 *
 * An old copy restarts with a new actor ID, which takes over the versions that are in doubt. See
 * docs/internals/decisions/0014-never-reuse-a-version.md.
 */
import type { ActorId, Changeset } from "../../types.ts";
import type { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import type { BroadcastInput } from "../broadcast/types.ts";
import type { VersionTime } from "../collection/messages.ts";
import type { PeerSession, Task } from "../collection/peer-session.ts";
import { ntp64ToUnixMs } from "../hlc.ts";
import type { SessionMessage } from "../sync/messages.ts";
import { TIMES_MAX } from "../wire/collection-messages.ts";
import type { SyncState } from "../wire/types.ts";

interface OwnHistoryOptions {
  readonly actorId: ActorId;
  /** The last local version that peers may have received from this database. */
  readonly sharedHead: number;
  readonly bookkeeping: Bookkeeping;
  readonly emit: (output: OwnHistoryOutput) => void;
}

export type OwnHistoryOutput =
  /**
   * Record that local versions are being sent from now on, then respond with a `shared` input. `epoch` and
   * `ts` are the peer's collection epoch and clock.
   */
  | { readonly kind: "shareOwnVersions"; readonly epoch: number; readonly ts: bigint }
  /** Restart with a new actor ID, which takes over the local versions above `lastCommon`. */
  | {
      readonly kind: "oldCopy";
      readonly lastCommon: number;
      readonly peer: ActorId;
      /** The highest version of this actor that the peer has. */
      readonly ownHead: number;
    };

/** A peer, and the highest version of this actor that it has. */
interface KnowingPeer {
  readonly actorId: ActorId;
  readonly ownHead: number;
}

type Committed = Extract<BroadcastInput, { kind: "committed" }>;

export class OwnHistory {
  readonly #options: OwnHistoryOptions;
  #phase: "withholding" | "storing" | "sharing" | "oldCopy" = "withholding";
  #confirmedHead: number;
  /** The epoch of a peer that has just passed the first check. Its clock is the next message. */
  #peerEpoch: number | null = null;
  /** The latest withheld commits. Their broadcast makes peers fetch the earlier ones by sync. */
  #withheld: Committed[] = [];
  /** The version up to which each peer's timestamps have been compared, least recent first. */
  readonly #checked = new Map<ActorId, number>();
  #unchecked: KnowingPeer | undefined;
  #nextCheckMs = 0;

  constructor(options: OwnHistoryOptions) {
    this.#options = options;
    this.#confirmedHead = options.sharedHead;
  }

  get isOldCopy(): boolean {
    return this.#phase === "oldCopy";
  }

  /** The last local version that may be sent to peers. */
  get sharedMax(): number {
    return this.#phase === "sharing" ? Number.POSITIVE_INFINITY : this.#confirmedHead;
  }

  /** Whether there are local versions, and none of them may be sent yet. */
  get withholdsAll(): boolean {
    return this.sharedMax === 0 && this.#options.bookkeeping.head(this.#options.actorId) > 0;
  }

  /** The last local version of which no peer is known or suspected to have another variant. */
  get confirmedHead(): number {
    return this.#confirmedHead;
  }

  /** The time at which `takePeer` has a peer whose timestamps should be compared. */
  get checkMs(): number {
    return this.#unchecked === undefined ? Number.POSITIVE_INFINITY : this.#nextCheckMs;
  }

  /** Returns true if a local commit must not be broadcast yet. */
  withholds(commit: Committed): boolean {
    if (this.#phase === "sharing") return false;
    const { changesets, bodies } = commit;
    const tail = { changesets: changesets.slice(-WITHHELD_MAX) };
    this.#withheld.push({
      ...commit,
      ...tail,
      ...(bodies && { bodies: bodies.slice(-WITHHELD_MAX) }),
    });
    if (this.#withheld.length > WITHHELD_MAX) this.#withheld.shift();
    return true;
  }

  /** Handles a message from a sync server. */
  receive(message: SessionMessage, nowMs: number): void {
    if (message.kind === "state") this.#compare(message.state, nowMs);
    if (message.kind !== "clock" || this.#peerEpoch === null) return;
    this.#share(this.#peerEpoch, message.ts);
  }

  /** Handles the end of a recovery, which has already fetched the versions that this database had lost. */
  recovered(ts: bigint): void {
    this.#confirmedHead = this.#options.bookkeeping.head(this.#options.actorId);
    this.#share(0, ts);
  }

  /** Handles the result of a `shareOwnVersions` output, and returns the commits to broadcast. */
  shared({
    isStored,
    firstVersion = 0,
    stored = [],
  }: {
    isStored: boolean;
    firstVersion?: number;
    stored?: readonly Changeset[];
  }): Committed[] {
    this.#phase = isStored ? "sharing" : "withholding";
    const isIntact = ({ changesets }: Committed): boolean =>
      changesets.every((one) => one.kind !== "full" || one.version >= firstVersion);
    if (!isStored) return [];
    const earlier: Committed = { kind: "committed", changesets: stored.slice(-WITHHELD_MAX) };
    return [...(stored.length > 0 ? [earlier] : []), ...this.#withheld.splice(0).filter(isIntact)];
  }

  /** Returns the peer to pass to `check` or `trust`. */
  takePeer(nowMs: number): KnowingPeer | undefined {
    const peer = this.#unchecked;
    [this.#unchecked, this.#nextCheckMs] = [undefined, nowMs + CHECK_INTERVAL_MS];
    return peer;
  }

  /** Accepts a peer's versions of this actor without comparing their timestamps. */
  trust({ actorId, ownHead }: KnowingPeer): void {
    this.#confirmedHead = Math.max(this.#confirmedHead, ownHead);
    this.#checked.delete(actorId);
    this.#checked.set(actorId, ownHead);
    const [oldest] = this.#checked.keys();
    if (oldest !== undefined && this.#checked.size > PEERS_MAX) this.#checked.delete(oldest);
  }

  /** Compares timestamps with a peer. `ownTimes` reads the local ones. Returns whether they all agree. */
  *check(
    peer: KnowingPeer,
    session: Pick<PeerSession, "request">,
    ownTimes: (from: number) => Task<{ readonly value: readonly VersionTime[] } | null>,
  ): Task<boolean> {
    const start = Math.min(this.#confirmedHead, peer.ownHead - OVERLAP_VERSIONS);
    let from = Math.max(start, this.#checked.get(peer.actorId) ?? 0) + 1;
    while (from <= peer.ownHead) {
      const theirs = yield* session.request({ kind: "getTimes", from });
      const ours = theirs?.kind === "times" ? yield* ownTimes(from) : null;
      if (theirs?.kind !== "times" || ours === null) return false;
      const reused = firstReused(ours.value, theirs.times);
      if (reused !== null) {
        this.#foundOldCopy(peer, Math.min(this.#confirmedHead, reused - 1));
        return false;
      }
      from = Math.max(from, Math.min(endOf(ours.value), endOf(theirs.times))) + 1;
    }
    this.trust(peer);
    return true;
  }

  #compare(state: SyncState, nowMs: number): void {
    const { actorId, bookkeeping } = this.#options;
    const peer = { actorId: state.actorId, ownHead: state.heads.get(actorId) ?? 0 };
    if (peer.ownHead > Math.min(this.sharedMax, bookkeeping.head(actorId))) {
      return this.#foundOldCopy(peer, this.#confirmedHead);
    }
    if (this.#phase === "withholding") this.#peerEpoch = state.collection?.epoch ?? 0;
    if (!state.collection?.isExtended) return this.trust(peer);
    if (peer.ownHead <= (this.#checked.get(peer.actorId) ?? 0)) return;
    this.#unchecked = peer;
    this.#nextCheckMs = Math.max(this.#nextCheckMs, nowMs);
  }

  #share(epoch: number, ts: bigint): void {
    this.#peerEpoch = null;
    if (this.#phase !== "withholding") return;
    this.#phase = "storing";
    this.#options.emit({ kind: "shareOwnVersions", epoch, ts });
  }

  #foundOldCopy({ actorId: peer, ownHead }: KnowingPeer, lastCommon: number): void {
    this.#phase = "oldCopy";
    this.#options.emit({ kind: "oldCopy", lastCommon, peer, ownHead });
  }
}

/** Returns the first version that has different timestamps in the two lists, or null. */
function firstReused(ours: readonly VersionTime[], theirs: readonly VersionTime[]): number | null {
  const own = new Map(ours.map(({ version, ts }) => [version, ts]));
  for (const { version, ts } of theirs) {
    const ownTs = own.get(version) ?? 0n;
    // A conversion from Corrosion's format can round a timestamp, or lack it.
    if (ts === 0n || ownTs === 0n) continue;
    if (Math.abs(ntp64ToUnixMs(ts) - ntp64ToUnixMs(ownTs)) > 1) return version;
  }
  return null;
}

/** Returns the last version that a page of timestamps covers. */
function endOf(times: readonly VersionTime[]): number {
  return times.length < TIMES_MAX ? Number.POSITIVE_INFINITY : (times.at(-1)?.version ?? 0);
}

/** Maximum number of withheld commits that are kept for broadcast, and of the chunks of each. */
export const WITHHELD_MAX = 32;
/** Minimum time between two comparisons, each of which costs a sync handshake. */
const CHECK_INTERVAL_MS = 5_000;
/** Number of a peer's latest versions that are compared even if another peer has confirmed them. */
const OVERLAP_VERSIONS = 256;
/** Maximum number of peers whose progress is remembered. The others are compared again. */
const PEERS_MAX = 10_000;
