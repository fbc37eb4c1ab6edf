/**
 * Tracks which Plumtree peers are eager (sent full messages) or lazy (sent only message IDs), and
 * how useful each link has been.
 *
 * A peer is eager if the overlay chose it (see `overlay.ts`), if it sent a Graft, or if it was
 * first to deliver a message, unless the link has been pruned since. Lazy peers are chosen at
 * random from the rest. The two neighbours in actor ID order are locked and never dropped, so that
 * they form a ring over which announcements reach the whole cluster.
 */
import type { Prng } from "#base/prng.ts";
import type { ActorId, Address } from "../../types.ts";
import {
  chooseByBands,
  chooseByElders,
  eagerSize,
  hashOf,
  lockedNeighbours,
  type OverlayPeer,
} from "./overlay.ts";
import type { PlumtreeConfig } from "./plumtree-types.ts";
import type { BroadcastMember } from "./types.ts";

/** State of the link to another replica. Only this file and `plumtree.ts` modify it. */
export interface TreePeer extends OverlayPeer {
  address: Address;
  ring: number | null;
  rttMs: number | null;
  /** True if the overlay chose this peer to be eager, that is, to be sent full messages. */
  isChosen: boolean;
  /** True if the peer became eager by sending a Graft or by delivering a message first. */
  isTaken: boolean;
  /** True if the link has been pruned, by either side, since it was last promoted. */
  hasPruned: boolean;
  isLazy: boolean;
  isLocked: boolean;
  /** Time at which we last sent this peer a Prune. `graftedMs` is the same for a Graft. */
  prunedMs: number;
  graftedMs: number;
  /**
   * Number of messages that this peer delivered first. `copies` counts its duplicates. Both are
   * halved periodically.
   */
  firsts: number;
  copies: number;
}

export class TreePeers {
  readonly #config: PlumtreeConfig;
  readonly #self: OverlayPeer;
  readonly #prng: Prng;
  readonly #peerById = new Map<ActorId, TreePeer>();
  readonly #peerByAddress = new Map<Address, TreePeer>();
  /** All peers, sorted by actor ID. */
  #sorted: TreePeer[] = [];
  #eager: TreePeer[] = [];
  #lazy: TreePeer[] = [];
  #rebuildAtMs = Number.POSITIVE_INFINITY;
  #rebuiltMs = Number.NEGATIVE_INFINITY;
  rebuilds = 0;
  /**
   * Number of times that a peer became eager in response to a message. `demotions` counts the
   * reverse.
   */
  promotions = 0;
  demotions = 0;
  /** Totals of first deliveries and duplicates across all peers. Both are halved periodically. */
  #firsts = 0;
  #copies = 0;
  /**
   * Number of replicas that this one represents. A root of a site's tree (elder) tolerates more
   * duplicates, because it receives on behalf of its subtree.
   */
  #replicasBehind = 1;

  constructor(config: PlumtreeConfig, options: { readonly actorId: ActorId; readonly prng: Prng }) {
    this.#config = config;
    this.#prng = options.prng;
    const { actorId } = options;
    this.#self = { actorId, ring: 0, rttMs: 0, hash: hashOf(actorId) };
  }

  get size(): number {
    return this.#peerById.size;
  }

  get eager(): readonly TreePeer[] {
    return this.#eager;
  }

  get lazy(): readonly TreePeer[] {
    return this.#lazy;
  }

  get(actorId: ActorId): TreePeer | undefined {
    return this.#peerById.get(actorId);
  }

  at(address: Address): TreePeer | undefined {
    return this.#peerByAddress.get(address);
  }

  get addresses(): { has(address: Address): boolean } {
    return this.#peerByAddress;
  }

  /** Time at which the overlay is next rebuilt, or `Infinity` if no rebuild is scheduled. */
  get rebuildAtMs(): number {
    return this.#rebuildAtMs;
  }

  /** Replaces the member list, which must contain only the other members of this cluster. */
  setMembers(members: readonly BroadcastMember[], nowMs: number): void {
    const ids = new Set(members.map(({ actorId }) => actorId));
    let hasChanged = false;
    for (const [actorId, peer] of this.#peerById) {
      if (ids.has(actorId)) continue;
      this.#peerById.delete(actorId);
      if (this.#peerByAddress.get(peer.address) === peer) this.#peerByAddress.delete(peer.address);
      hasChanged = true;
    }
    let hasMoved = false;
    for (const { actorId, address, ring, rttMs = null } of members) {
      const known = this.#peerById.get(actorId);
      if (known === undefined) {
        const peer = createPeer({ actorId, address, ring, rttMs });
        this.#peerById.set(actorId, peer);
        this.#peerByAddress.set(address, peer);
        hasChanged = true;
        continue;
      }
      if (known.address !== address) {
        if (this.#peerByAddress.get(known.address) === known) {
          this.#peerByAddress.delete(known.address);
        }
        known.address = address;
        this.#peerByAddress.set(address, known);
      }
      hasMoved ||= known.ring !== ring;
      known.ring = ring;
      known.rttMs = rttMs;
    }
    if (hasChanged) {
      this.#sorted = [...this.#peerById.values()].toSorted(byActorId);
      this.#list();
      this.#rebuildBy(Math.max(nowMs, this.#rebuiltMs + REBUILD_GAP_MS));
    } else if (hasMoved) {
      this.#rebuildBy(Math.max(nowMs, this.#rebuiltMs + RING_GAP_MS));
    }
  }

  rebuildIfDue(nowMs: number): void {
    if (nowMs < this.#rebuildAtMs) return;
    this.#rebuiltMs = nowMs;
    this.#rebuildAtMs = nowMs + this.#config.maintenanceMs;
    this.rebuilds += 1;
    this.#lock();
    if (this.#config.overlay === "elders") this.#chooseElders(nowMs);
    else this.#chooseBands();
    this.#list();
    this.#chooseLazy();
    this.#list();
  }

  /** Makes a peer eager (a receiver of full messages), typically because of a Graft. */
  promote(peer: TreePeer): void {
    if (peer.isTaken && !peer.hasPruned) return;
    this.promotions += 1;
    peer.isTaken = true;
    peer.hasPruned = false;
    this.#list();
  }

  /**
   * Makes a peer eager (a receiver of full messages) because it delivered a message first, which
   * suggests that it is close to the origin.
   */
  adopt(peer: TreePeer): void {
    if (!peer.isTaken && !peer.hasPruned && !peer.isChosen) this.promote(peer);
  }

  /**
   * Makes a peer lazy (a receiver of message IDs only) after a Prune was sent in either direction.
   */
  demote(peer: TreePeer): void {
    this.demotions += 1;
    peer.hasPruned = true;
    peer.isTaken = false;
    peer.isLazy = true;
    this.#list();
  }

  /** Counts a message that a peer was first to deliver. */
  countFirst(peer: TreePeer): void {
    peer.firsts += 1;
    this.#firsts += 1;
    if (this.#firsts < SAMPLE_MAX) return;
    this.#firsts /= 2;
    this.#copies /= 2;
  }

  /**
   * Whether a peer should be pruned: duplicates exceed the tolerated rate, and the peer delivers
   * messages first less often than average. If so, its duplicates are removed from the totals, on
   * the assumption that it will be pruned.
   */
  isSurplus(peer: TreePeer): boolean {
    const { duplicatesPerReplica, sampleMin } = this.#config;
    const received = peer.firsts + peer.copies;
    if (received < sampleMin) return false;
    if (this.#copies <= duplicatesPerReplica * this.#replicasBehind * this.#firsts) return false;
    const share = this.#firsts / (this.#firsts + this.#copies);
    if (peer.firsts >= share * received) return false;
    this.#copies = Math.max(0, this.#copies - peer.copies);
    peer.firsts = 0;
    peer.copies = 0;
    return true;
  }

  /** Counts a duplicate message from a peer. */
  countCopy(peer: TreePeer): void {
    peer.copies += 1;
    this.#copies += 1;
    if (peer.firsts + peer.copies < SAMPLE_MAX) return;
    peer.firsts /= 2;
    peer.copies /= 2;
  }

  #rebuildBy(atMs: number): void {
    this.#rebuildAtMs = Math.min(this.#rebuildAtMs, atMs);
  }

  #lock(): void {
    for (const peer of this.#sorted) peer.isLocked = false;
    for (const actorId of lockedNeighbours(this.#sorted, this.#self.actorId)) {
      const peer = this.#peerById.get(actorId);
      if (peer !== undefined) peer.isLocked = true;
    }
  }

  #chooseElders(nowMs: number): void {
    const { graftGraceMs, sampleMin } = this.#config;
    for (const peer of this.#sorted) {
      peer.isChosen = false;
      // A grafted or adopted link stays eager only while it is useful or too new to evaluate.
      const received = peer.firsts + peer.copies;
      const isUseful = received > 0 && peer.firsts >= USEFUL_SHARE * received;
      const isYoung = received < sampleMin || nowMs < peer.graftedMs + graftGraceMs;
      if (peer.isTaken && !isUseful && !isYoung) peer.isTaken = false;
    }
    const { peers, replicasBehind } = chooseByElders(this.#sorted, {
      ...this.#config,
      self: this.#self,
    });
    for (const peer of peers) peer.isChosen = true;
    this.#replicasBehind = replicasBehind;
  }

  /**
   * Adds eager peers for the `bands` overlay, keeping the existing ones. Pruned peers count towards
   * the target, so that they are not simply replaced.
   */
  #chooseBands(): void {
    const isEagerAnyway = (peer: TreePeer): boolean => this.#isEager(peer);
    const taken = this.#sorted.filter((peer) => isEagerAnyway(peer) || peer.hasPruned);
    const eager = taken.filter(isEagerAnyway).length;
    const lacking = eagerSize(this.size) - taken.length;
    const count = Math.max(lacking, EAGER_MIN - eager);
    if (count <= 0) return;
    const open = this.#sorted.filter((peer) => !isEagerAnyway(peer) && !peer.hasPruned);
    for (const peer of chooseByBands(open, { taken, count, prng: this.#prng })) {
      peer.isChosen = true;
    }
  }

  /** Adds lazy peers up to 1.5 times the eager target, and removes any above twice that target. */
  #chooseLazy(): void {
    const size = eagerSize(this.size);
    const surplus = this.#lazy.filter((peer) => !peer.isLocked);
    const over = surplus.length - 2 * size;
    if (over > 0) for (const peer of this.#prng.sample(surplus, over)) peer.isLazy = false;
    const count = Math.ceil(1.5 * size) - surplus.length;
    if (count <= 0) return;
    const open = this.#sorted.filter(
      (peer) => !this.#isEager(peer) && !peer.isLazy && !peer.isLocked,
    );
    for (const peer of chooseByBands(open, { taken: surplus, count, prng: this.#prng })) {
      peer.isLazy = true;
    }
  }

  /** Recomputes the eager and lazy lists from the peers' flags. O(peers). */
  #list(): void {
    this.#eager = this.#sorted.filter((peer) => this.#isEager(peer));
    this.#lazy = this.#sorted.filter(
      (peer) => (peer.isLazy || peer.isLocked) && !this.#isEager(peer),
    );
  }

  #isEager(peer: TreePeer): boolean {
    if (peer.isLocked && this.#config.lockedNeighbours === "eager") return true;
    return isEager(peer);
  }
}

function isEager(peer: TreePeer): boolean {
  return peer.isTaken || (peer.isChosen && !peer.hasPruned);
}

function createPeer(
  member: Pick<BroadcastMember, "actorId" | "address" | "ring" | "rttMs">,
): TreePeer {
  return {
    actorId: member.actorId,
    hash: hashOf(member.actorId),
    address: member.address,
    ring: member.ring,
    rttMs: member.rttMs ?? null,
    isChosen: false,
    isTaken: false,
    hasPruned: false,
    isLazy: false,
    isLocked: false,
    prunedMs: Number.NEGATIVE_INFINITY,
    graftedMs: Number.NEGATIVE_INFINITY,
    firsts: 0,
    copies: 0,
  };
}

function byActorId(one: TreePeer, other: TreePeer): number {
  return one.actorId < other.actorId ? -1 : 1;
}

/**
 * Minimum interval between rebuilds of the broadcast overlay after membership changes, because
 * members join in bursts.
 */
const REBUILD_GAP_MS = 100;
/**
 * Minimum interval between rebuilds of the broadcast overlay after peers change their RTT band,
 * because a new replica measures its peers' RTTs one at a time.
 */
const RING_GAP_MS = 1000;
/**
 * Minimum number of eager peers (those sent full messages) in the `bands` overlay, regardless of
 * cluster size and Prunes.
 */
const EAGER_MIN = 3;
/**
 * Minimum share of first deliveries that a link that the overlay did not choose needs in order to
 * stay in the broadcast tree.
 */
const USEFUL_SHARE = 0.02;
/** Approximate number of recent messages over which a link's usefulness is measured. */
const SAMPLE_MAX = 1024;
