/**
 * Decides whether this replica has the cluster's data. Readiness, early writes, snapshots and the API all
 * read this state. See docs/internals/decisions/0014-never-reuse-a-version.md.
 *
 * An incomplete replica becomes complete after a sync round that leaves no offered version outstanding, if
 * - a complete peer took part, or
 * - it has every version that it had learned of from a complete peer, or
 * - it has learned of none, and neither has any member, so that they found a cluster together.
 *
 * The bookkeeping cannot decide this, because it has no gap for an actor from which nothing has arrived.
 */
import type { ActorId, Address, Changeset, VersionRange } from "../../types.ts";
import type { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import type { BootstrapLookup } from "../collection/bootstrap-peers.ts";
import type { CollectionStamp } from "../collection/messages.ts";
import type { VersionName } from "../quarantine.ts";
import type { ActorNeeds } from "../sync/needs.ts";
import type { SyncPeer } from "../sync/peer-choice.ts";
import type { SyncState } from "../wire/types.ts";

/**
 * - `incomplete`: the database was empty, restored or an old copy, and has not caught up since.
 * - `unconfirmed`: it was complete in the last run, or was restored on a host without bootstrap peers, and
 *   no sync has shown yet that it is up to date.
 * - `alone`: the replica expects no peer, or the operator has accepted a loss.
 */
export type CompletenessState = "incomplete" | "unconfirmed" | "alone" | "complete";

/** The stored record of a database that has not caught up. A complete database has none. */
export interface Incomplete {
  /** `alone` is an empty database that has run without bootstrap peers, and may be a cluster's first. */
  readonly cause: "empty" | "alone" | "restored" | "copy";
  /** Set once a peer has shown data that this replica lacks. */
  readonly awaited?: {
    readonly address: Address;
    /** A version of that data. A complete peer without it has another history, and is no evidence. */
    readonly marker: VersionName;
    /** The highest version of each actor that a complete peer has offered. */
    readonly heads?: Readonly<Record<ActorId, number>>;
  };
}

/** Versions of a former actor ID that exist in two variants, and a member that has the other copy's. */
export interface ReusedVersions extends VersionRange {
  readonly actorId: ActorId;
  readonly source: { readonly actorId: ActorId; readonly address: Address };
  /** Time of the other copy's earliest known version. Runs that started later are this copy's only. */
  readonly forkUnixMs?: number;
}

export interface StoredCompleteness {
  readonly incomplete: Incomplete | null;
  readonly reused: ReusedVersions | null;
}

export interface CompletenessOptions {
  readonly actorId: ActorId;
  readonly bookkeeping: Bookkeeping;
  /** If omitted, the database is complete. */
  readonly stored?: StoredCompleteness | undefined;
  /** Returns whether every bootstrap peer has been reached. */
  readonly hasReachedBootstrap?: () => boolean;
}

/** The peers that a replica knows of when it starts. */
interface Peers {
  readonly bootstrap: readonly Address[];
  readonly hasUnresolved?: boolean;
  readonly members: readonly { readonly state: string }[];
}

/** The result of a sync round. */
interface RoundResult {
  /** Whether the round has fetched everything that its servers could supply. See `SyncOffers`. */
  readonly isExhaustive: boolean;
  /** The servers whose sessions have succeeded, and all those that were contacted. */
  readonly synced: readonly SyncPeer[];
  readonly asked: ReadonlySet<ActorId>;
  readonly members: readonly SyncPeer[];
}

export class Completeness {
  readonly #options: CompletenessOptions;
  #record: Incomplete | null;
  #reused: ReusedVersions | null;
  #isAlone = false;
  #hasCaughtUp = false;
  /** The state of each known member at the start, while no bootstrap name has resolved to a peer. */
  #unresolved: Peers["members"] | null = null;
  /** The servers of the current round, by what their handshakes prove. */
  readonly #servers = new Map<ActorId, "complete" | "founding" | "nothing">();

  constructor(options: CompletenessOptions) {
    this.#options = options;
    this.#record = options.stored?.incomplete ?? null;
    this.#reused = this.#record && (options.stored?.reused ?? null);
  }

  get state(): CompletenessState {
    if (this.#hasCaughtUp) return "complete";
    if (this.expectsNoPeer) return this.#record?.cause === "restored" ? "unconfirmed" : "alone";
    return this.#record === null ? "unconfirmed" : "incomplete";
  }

  /** Whether the replica has no peer to wait for, so that its services may start. */
  get expectsNoPeer(): boolean {
    return this.#isAlone && this.#record?.awaited === undefined;
  }

  /** The record to store. It is replaced whenever it changes. */
  get record(): Incomplete | null {
    return this.#record;
  }

  /** The field of this replica's handshakes. */
  get stamp(): Pick<CollectionStamp, "incomplete"> {
    if (this.state !== "incomplete") return {};
    if (this.#lacksKnownData()) return { incomplete: "lacking" };
    return { incomplete: this.#options.hasReachedBootstrap?.() === false ? "waiting" : "founding" };
  }

  /** Whether the current round must contact every member, because it has found no complete one. */
  get needsEveryMember(): boolean {
    if (this.#hasCaughtUp || this.#servers.size === 0 || this.#lacksKnownData()) return false;
    return !this.#servers.values().some((proof) => proof === "complete");
  }

  /** Counts the awaited versions that are above the bookkeeping's heads, and so are not gaps. */
  countAwaited(): number {
    const awaited = this.#record?.awaited;
    if (awaited === undefined) return 0;
    const { marker, heads = { [marker.actorId]: marker.version } } = awaited;
    const { bookkeeping } = this.#options;
    return sum(Object.entries(heads).map(([id, head]) => Math.max(0, head - bookkeeping.head(id))));
  }

  /** A host without bootstrap peers is the first of its cluster, unless a peer shows otherwise. */
  start(peers: Peers): void {
    const isUndecided = peers.bootstrap.length === 0 && peers.hasUnresolved === true;
    this.#unresolved = isUndecided ? peers.members : null;
    const hasBootstrap = peers.bootstrap.length > 0 || peers.hasUnresolved === true;
    const hasMembers = peers.members.some(({ state }) => state !== "down");
    const cause = this.#record?.cause;
    this.#isAlone = !hasBootstrap && (!hasMembers || (cause !== undefined && cause !== "copy"));
    if (this.state === "alone" && cause === "empty") this.#record = { cause: "alone" };
  }

  /** Handles a later lookup of the bootstrap names, which may turn out to name only this host. */
  resolved({ addresses: bootstrap, hasUnresolved = false }: BootstrapLookup): void {
    const members = this.#unresolved;
    if (members !== null) this.start({ bootstrap, hasUnresolved, members });
  }

  /** Stops waiting for the missing data. */
  acceptLoss(): void {
    this.#record = null;
    this.#reused = null;
    this.#unresolved = null;
    this.#isAlone = true;
  }

  /** Records that the peer at `address` has a version of this actor that another copy wrote. */
  foundOldCopy(address: Address, version: number): void {
    const marker = { actorId: this.#options.actorId, version };
    this.#hasCaughtUp = false;
    this.#record = { cause: "copy", awaited: { address, marker } };
  }

  /** Handles a server's handshake, and removes from `needs` what must not be fetched from that server. */
  compared(peer: SyncPeer, state: SyncState, needs: Map<ActorId, ActorNeeds>): void {
    if (this.#hasCaughtUp) return;
    const { collection: stamp, heads } = state;
    const reused = this.#reused;
    if (reused !== null && !isSource(peer, reused)) needs.get(reused.actorId)?.full.remove(reused);
    const isComplete = stamp?.incomplete === undefined && stamp?.snapshot !== "awaited";
    if (isComplete) this.#learnFrom(peer, state);
    const marker = this.#record?.awaited?.marker;
    const isRelated = marker === undefined || (heads.get(marker.actorId) ?? 0) >= marker.version;
    const founding = stamp?.incomplete === "founding" ? "founding" : "nothing";
    const proof = isComplete && isRelated ? "complete" : founding;
    this.#servers.set(peer.actorId, stamp?.isWithholding ? "nothing" : proof);
  }

  /** Whether a version may be accepted only from the member that has the other copy's variant. */
  isReused(changeset: Changeset): boolean {
    const reused = this.#reused;
    if (reused?.actorId !== changeset.actorId || changeset.kind !== "full") return false;
    return reused.start <= changeset.version && changeset.version <= reused.end;
  }

  roundFinished(round: RoundResult): void {
    const reused = this.#reused;
    if (round.isExhaustive && !this.#hasCaughtUp) {
      if (reused !== null && round.synced.some((peer) => isSource(peer, reused)))
        this.#reused = null;
      this.#hasCaughtUp = this.#reused === null && this.#isProof(round);
      if (this.#hasCaughtUp) this.#record = null;
    }
    this.#servers.clear();
  }

  #isProof({ synced, asked, members }: RoundResult): boolean {
    const proofs = synced.map(({ actorId }) => this.#servers.get(actorId));
    if (proofs.includes("complete")) return true;
    const heads = this.#record?.awaited?.heads;
    if (heads !== undefined) return Object.entries(heads).every(([id, end]) => this.#has(id, end));
    if (!members.every(({ actorId }) => asked.has(actorId))) return false;
    if (this.state !== "incomplete") return true;
    const founders = proofs.filter((proof) => proof === "founding").length;
    return this.stamp.incomplete === "founding" && founders >= members.length;
  }

  /** Records the data of the first complete server, or of a later one that has much more. */
  #learnFrom({ actorId, address }: SyncPeer, { heads, collection }: SyncState): void {
    const record = this.#record;
    if (record === null) return;
    const isWithholding = collection?.isWithholding === true;
    // The peers that have joined a first host have no older data than it has.
    if (this.expectsNoPeer && (isWithholding || heads.has(this.#options.actorId))) return;
    const { awaited } = record;
    const known = awaited?.heads && sum(Object.values(awaited.heads));
    if (isWithholding ? awaited !== undefined : sum(heads.values()) <= 2 * (known ?? -1)) return;
    const [writer] = isWithholding || heads.has(actorId) ? [actorId] : heads.keys();
    const found = { actorId: writer ?? actorId, version: writer === undefined ? 0 : 1 };
    const marker = (record.cause === "copy" ? awaited?.marker : undefined) ?? found;
    if (!isWithholding && (heads.get(marker.actorId) ?? 0) < marker.version) return;
    const offered = isWithholding ? {} : { heads: Object.fromEntries(heads) };
    const cause = record.cause === "alone" ? "empty" : record.cause;
    this.#record = { cause, awaited: { address, marker, ...offered } };
  }

  /** Two old copies may each have what the other lacks, and then neither finds a complete peer. */
  #lacksKnownData(): boolean {
    const { cause, awaited } = this.#record ?? {};
    if (awaited === undefined) return false;
    if (cause !== "copy" || awaited.heads !== undefined) return true;
    return !this.#has(awaited.marker.actorId, awaited.marker.version);
  }

  #has(actorId: ActorId, end: number): boolean {
    return end === 0 || this.#options.bookkeeping.contains(actorId, { start: 1, end });
  }
}

/** The source may have restarted with a new actor ID. */
function isSource({ actorId, address }: SyncPeer, { source }: ReusedVersions): boolean {
  return actorId === source.actorId || address === source.address;
}

function sum(numbers: Iterable<number>): number {
  return Iterator.from(numbers).reduce((total, number) => total + number, 0);
}
