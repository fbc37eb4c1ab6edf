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
 * An old copy restarts with a new actor ID, which takes over the versions after the fork. See
 * docs/internals/decisions/0014-never-reuse-a-version.md.
 */
import { setNewest } from "#base/bounded-map.ts";
import type { ActorId, Address, Changeset } from "../../types.ts";
import type { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import type { BroadcastInput } from "../broadcast/types.ts";
import type { VersionTime } from "../collection/messages.ts";
import type { PeerSession, Task } from "../collection/peer-session.ts";
import type { SessionMessage } from "../sync/messages.ts";
import type { SyncState } from "../wire/types.ts";
import type { ReusedVersions } from "./completeness.ts";
import { comparer, findFirstForeign, findLastCommon, readTimes } from "./fork.ts";

interface OwnHistoryOptions {
  readonly actorId: ActorId;
  /** The last local version that peers may have received from this database. */
  readonly sharedHead: number;
  readonly bookkeeping: Bookkeeping;
  /** Whether the caller runs `check` and `takeForkSearch`. */
  readonly comparesTimes: boolean;
  readonly emit: (output: OwnHistoryOutput | ForkUnknown) => void;
}

/** Access to the timestamps of this actor's versions. */
export interface TimeSources {
  readonly nowMs: () => number;
  readonly isReliable: () => boolean;
  readonly members: () => readonly { readonly id: ActorId; readonly addr: Address }[];
  readonly readOwn: (from: number) => Task<{ readonly value: readonly VersionTime[] } | null>;
  /** Opens a session with a member. Returns the result of `work`, or false on failure. */
  readonly visit: (member: ActorId, work: (session: PeerSession) => Task<boolean>) => Task<boolean>;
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
      /** Set if this copy has sent versions whose numbers the other copy has used too. */
      readonly reused: ReusedVersions | null;
      readonly peer: ActorId;
      /** The highest version of this actor that the peer has. */
      readonly ownHead: number;
    };

/** Restart with the same actor ID. The next contact with the peer repeats the search for the fork. */
export interface ForkUnknown {
  readonly kind: "forkUnknown";
  readonly peer: ActorId;
  readonly ownHead: number;
}

/** A peer, and the highest version of this actor that it has. */
interface KnowingPeer {
  readonly actorId: ActorId;
  readonly ownHead: number;
}

type Committed = Extract<BroadcastInput, { kind: "committed" }>;

export class OwnHistory {
  readonly #options: OwnHistoryOptions;
  #phase: "withholding" | "storing" | "sharing" | "oldCopy" = "withholding";
  readonly #startHead: number;
  /** Returns the search for the fork. It is set from the detection of an old copy until the search starts. */
  #forkSearch: ((sources: TimeSources) => Task) | null = null;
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
    this.#startHead = options.bookkeeping.head(options.actorId);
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

  /** The time at which `check` has a peer whose timestamps should be compared. */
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
    if (this.isOldCopy) return [];
    this.#phase = isStored ? "sharing" : "withholding";
    const isIntact = ({ changesets }: Committed): boolean =>
      changesets.every((one) => one.kind !== "full" || one.version >= firstVersion);
    if (!isStored) return [];
    const earlier: Committed = { kind: "committed", changesets: stored.slice(-WITHHELD_MAX) };
    return [...(stored.length > 0 ? [earlier] : []), ...this.#withheld.splice(0).filter(isIntact)];
  }

  /** Compares timestamps with the peer that is due. */
  *check(sources: TimeSources): Task {
    const peer = this.#unchecked;
    this.#unchecked = undefined;
    this.#nextCheckMs = sources.nowMs() + CHECK_INTERVAL_MS;
    if (peer === undefined || this.isOldCopy) return;
    if (!sources.isReliable()) return this.#trust(peer);
    const start = Math.min(this.#confirmedHead, peer.ownHead - OVERLAP_VERSIONS);
    const from = Math.max(start, this.#checked.get(peer.actorId) ?? 0) + 1;
    const span = { from, to: Math.min(peer.ownHead, from + COMPARED_VERSIONS) };
    const theirs = yield* timesOn(peer.actorId, span, sources);
    const ours = theirs && (yield* ownTimes(span, sources));
    if (theirs === null || ours === null) return;
    const isSame = comparer(ours);
    if (!theirs.some((one) => isSame(one) === false)) this.#trust({ ...peer, ownHead: span.to });
    else yield* this.#findFork(peer, this.#stopSharing(), sources);
  }

  /** Returns the task that must replace all others, once a handshake has revealed an old copy. */
  takeForkSearch(sources: TimeSources): Task | undefined {
    const search = this.#forkSearch;
    this.#forkSearch = null;
    return search?.(sources);
  }

  /** Accepts a peer's versions of this actor without comparing their timestamps. */
  #trust({ actorId, ownHead }: KnowingPeer): void {
    this.#confirmedHead = Math.max(this.#confirmedHead, ownHead);
    setNewest(this.#checked, actorId, ownHead, PEERS_MAX);
  }

  #compare(state: SyncState, nowMs: number): void {
    const { actorId, bookkeeping } = this.#options;
    const peer = { actorId: state.actorId, ownHead: state.heads.get(actorId) ?? 0 };
    if (peer.ownHead > Math.min(this.sharedMax, bookkeeping.head(actorId))) {
      const sentHead = this.#stopSharing();
      if (state.collection === undefined || !this.#options.comparesTimes)
        return this.#restart(peer, this.#confirmedHead, null);
      this.#forkSearch = (sources) => this.#findFork(peer, sentHead, sources);
      return;
    }
    if (this.#phase === "withholding") this.#peerEpoch = state.collection?.epoch ?? 0;
    if (state.collection === undefined) return this.#trust(peer);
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

  /** Returns the last version that may have been sent. */
  #stopSharing(): number {
    const { actorId, bookkeeping } = this.#options;
    const sentHead = Math.min(this.sharedMax, bookkeeping.head(actorId));
    this.#phase = "oldCopy";
    return sentHead;
  }

  /** Queries `peer`, and the other members if numbers were reused, because each may have either variant. */
  *#findFork(peer: KnowingPeer, sentHead: number, sources: TimeSources): Task {
    const { actorId, bookkeeping } = this.#options;
    const head = bookkeeping.head(actorId);
    const confirmedHead = this.#confirmedHead;
    if (!sources.isReliable()) return this.#restart(peer, confirmedHead, null);
    const from = Math.max(1, Math.min(confirmedHead, peer.ownHead) - COMPARED_VERSIONS);
    const span = { from, to: Math.min(head + 1, from + 2 * COMPARED_VERSIONS) };
    const times = yield* ownTimes(span, sources);
    let first: VersionTime[] | null = null;
    for (let left = SEARCH_ATTEMPTS; left > 0 && first === null; left -= 1)
      first = yield* timesOn(peer.actorId, span, sources);
    const isMember = sources.members().some(({ id }) => id === peer.actorId);
    // An equally old peer may have raised `confirmedHead`, and a new ID would make a wrong fork permanent.
    if (times === null || first === null || !isMember)
      return this.#options.emit({ kind: "forkUnknown", peer: peer.actorId, ownHead: peer.ownHead });
    const own = { times, from, head, sentHead, confirmedHead, startHead: this.#startHead };
    const isSame = comparer(times);
    const theirs = [] as VersionTime[];
    const isFirst = ({ id }: { readonly id: ActorId }): number => Number(id === peer.actorId);
    const members = sources.members().toSorted((one, other) => isFirst(other) - isFirst(one));
    const deadlineMs = sources.nowMs() + SEARCH_MS;
    let lastCommon = confirmedHead;
    let most = 0;
    let reused: ReusedVersions | null = null;
    for (const { id, addr: address } of members.slice(0, SEARCH_MEMBERS)) {
      const found = id === peer.actorId ? first : ((yield* timesOn(id, span, sources)) ?? []);
      for (const one of found) theirs.push(one);
      lastCommon = findLastCommon(own, theirs);
      const isReused = ({ version }: VersionTime): boolean =>
        version > lastCommon && version <= sentHead;
      const count = found.filter((one) => isReused(one) && isSame(one) !== true).length;
      const source: ReusedVersions["source"] =
        count > most || !reused ? { actorId: id, address } : reused.source;
      most = Math.max(most, count);
      reused =
        lastCommon < sentHead ? { actorId, start: lastCommon + 1, end: sentHead, source } : null;
      if (reused === null || sources.nowMs() >= deadlineMs) break;
    }
    const { unixMs: forkUnixMs } = findFirstForeign(own, theirs);
    if (reused !== null && forkUnixMs < Infinity) reused = { ...reused, forkUnixMs };
    this.#restart(peer, lastCommon, reused);
  }

  #restart(
    { actorId: peer, ownHead }: KnowingPeer,
    lastCommon: number,
    reused: ReusedVersions | null,
  ): void {
    this.#options.emit({ kind: "oldCopy", lastCommon, reused, peer, ownHead });
  }
}

type Span = Parameters<typeof readTimes>[1];

function ownTimes(span: Span, sources: TimeSources): Task<VersionTime[] | null> {
  return readTimes(function* (from) {
    return (yield* sources.readOwn(from))?.value ?? null;
  }, span);
}

/** Returns the timestamps that a member has stored, or null on failure. */
function* timesOn(member: ActorId, span: Span, sources: TimeSources): Task<VersionTime[] | null> {
  let times: VersionTime[] | null = null;
  yield* sources.visit(member, function* (session) {
    times = yield* readTimes(function* (from) {
      const response = yield* session.request({ kind: "getTimes", from });
      return response?.kind === "times" ? response.times : null;
    }, span);
    return true;
  });
  return times;
}

/** Maximum number of withheld commits that are kept for broadcast, and of the chunks of each. */
export const WITHHELD_MAX = 32;
/** Minimum time between two comparisons, each of which costs a sync handshake. */
const CHECK_INTERVAL_MS = 5_000;
/** Number of a peer's latest versions that are compared even if another peer has confirmed them. */
const OVERLAP_VERSIONS = 256;
/** Maximum number of versions in one comparison, and before the last confirmed one in a search. */
const COMPARED_VERSIONS = 65_536;
/** Limits of the search for the fork, during which the replica exchanges no changes. */
const SEARCH_MEMBERS = 32;
const SEARCH_MS = 15_000;
/** Number of requests for the timestamps of the peer that has revealed the copy. */
const SEARCH_ATTEMPTS = 3;
/** Maximum number of peers whose progress is remembered. The others are compared again. */
const PEERS_MAX = 10_000;
