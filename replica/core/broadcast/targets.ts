/**
 * Chooses the members that receive a changeset in its next gossip round.
 *
 * In a small cluster:
 * - A local changeset is sent to every member immediately.
 * - A received changeset is relayed to the next member in actor ID order, skipping the origin (the
 *   replica that wrote it). If it is urgent, it is also relayed to two random members.
 *
 * In a large cluster, or if the changeset arrived over a Plumtree tree:
 * - The first round of a local changeset goes to all of ring 0 (the nearest members by RTT) and a
 *   few random members. That of a received urgent changeset goes to a few of each.
 * - Any other round goes to a few random members, as in Corrosion (see
 *   docs/internals/wire-protocol.md).
 *
 * Each member of a small cluster thus receives two copies, one from the origin and one from a
 * neighbour, which tolerates one broken path. Corrosion relays until every member has sent to every
 * other, which costs 8 copies each with 10 replicas and 18 with 20.
 */
import type { Prng } from "#base/prng.ts";
import type { ActorId, Address } from "../../types.ts";
import type { BroadcastEntry } from "./backlog.ts";
import type { BroadcastConfig, BroadcastMember } from "./types.ts";

/** Tracks the other members of this cluster and selects gossip targets among them. */
export class Targets {
  readonly #config: BroadcastConfig;
  readonly #prng: Prng;
  /** Members in cyclic actor ID order, starting after this replica. */
  #members: readonly BroadcastMember[] = [];
  #addressById: ReadonlyMap<ActorId, Address> = new Map();
  /** The members in ring 0. `#far` has all others. */
  #near: readonly BroadcastMember[] = [];
  #far: readonly BroadcastMember[] = [];

  constructor(config: BroadcastConfig, prng: Prng) {
    this.#config = config;
    this.#prng = prng;
  }

  /** Number of other members in this cluster. */
  get count(): number {
    return this.#members.length;
  }

  /** Whether the cluster is small enough to send local changes directly to every member. */
  get isSmall(): boolean {
    return this.#members.length <= this.#config.smallClusterMembers;
  }

  /**
   * Replaces the member list, ignoring this replica and other clusters. Returns the addresses of
   * the remaining members.
   */
  update(members: readonly BroadcastMember[]): ReadonlySet<Address> {
    const { actorId, clusterId } = this.#config;
    const others = members
      .filter((member) => member.clusterId === clusterId && member.actorId !== actorId)
      .toSorted((one, other) => (one.actorId < other.actorId ? -1 : 1));
    const next = others.findIndex((member) => member.actorId > actorId);
    this.#members = next <= 0 ? others : [...others.slice(next), ...others.slice(0, next)];
    this.#addressById = new Map(others.map((member) => [member.actorId, member.address]));
    this.#near = others.filter(({ ring }) => ring === 0);
    this.#far = others.filter(({ ring }) => ring !== 0);
    return new Set(this.#addressById.values());
  }

  addressOf(actorId: ActorId): Address | undefined {
    return this.#addressById.get(actorId);
  }

  /** Whether any member has not been sent this changeset yet. */
  hasAny(entry: BroadcastEntry): boolean {
    return this.#members.some(({ address }) => !entry.sentTo.has(address));
  }

  /**
   * Whether relaying a changeset is only a backup, because its writer already sent it to every
   * member of a small cluster.
   */
  isSecondPath(entry: Pick<BroadcastEntry, "isLocal" | "isFromTree">): boolean {
    return this.isSmall && !entry.isLocal && !entry.isFromTree;
  }

  /**
   * Returns the targets of a changeset's next gossip round. `isHeldBack` reduces the fan-out while
   * the byte budget is exhausted.
   */
  pick(entry: BroadcastEntry, isHeldBack: boolean): readonly BroadcastMember[] {
    if (this.isSmall && entry.isLocal) return openAmong(this.#members, entry);
    if (this.isSecondPath(entry)) {
      const [next, ...others] = openAmong(this.#members, entry);
      if (next === undefined) return [];
      return entry.isUrgent ? [next, ...this.#prng.sample(others, URGENT_RELAYS)] : [next];
    }
    const count = fanOut(this.count) >> (isHeldBack ? 1 : 0);
    const isEager = entry.isLocal || entry.isUrgent;
    if (!isEager || entry.rounds > 0) return this.#sample(this.#members, entry, count);
    const nearCount = entry.isLocal ? this.#near.length : count;
    return [
      ...this.#sample(this.#near, entry, nearCount),
      ...this.#sample(this.#far, entry, count),
    ];
  }

  /** Returns up to `count` random members that have not been sent the changeset. */
  #sample(
    members: readonly BroadcastMember[],
    entry: BroadcastEntry,
    count: number,
  ): readonly BroadcastMember[] {
    const chosen = new Set<BroadcastMember>();
    // Most members of a large cluster qualify, so a few draws avoid a scan of the list.
    const draws = members.length > 2 * count ? 2 * count : 0;
    for (let draw = 0; draw < draws; draw += 1) {
      const member = this.#prng.pick(members) as BroadcastMember;
      if (!entry.sentTo.has(member.address)) chosen.add(member);
      if (chosen.size === count) return [...chosen];
    }
    return this.#prng.sample(openAmong(members, entry), count);
  }
}

function openAmong(members: readonly BroadcastMember[], entry: BroadcastEntry): BroadcastMember[] {
  return members.filter(({ address }) => !entry.sentTo.has(address));
}

/**
 * Returns the number of random targets per round: 5 among 100 members and 8 among 1,000. That is
 * about ln(members) + 1, with which the first rounds alone reach nearly every replica.
 */
function fanOut(members: number): number {
  return Math.max(FAN_OUT_MIN, Math.ceil(Math.log2(members + 1)) - 2);
}

/**
 * Returns the maximum number of gossip rounds for a changeset, given the number of other members.
 * Corrosion takes the logarithmic formula from foca, its SWIM library. `COPIES_MAX` lowers it in
 * large clusters.
 */
export function maxTransmissions(members: number): number {
  const rounds = Math.max(1, Math.floor(4 * Math.log10(Math.max(1, members) + 1)));
  return Math.min(rounds, Math.max(2, Math.floor(COPIES_MAX / fanOut(members))));
}

/**
 * Number of random members to which each replica relays a changeset in all rounds together. A
 * replica then misses e^-16 of the changesets, or 1 in 3,000 if half of all streams are lost.
 * Corrosion relays to a tenth of the members, so that a replica's traffic grows with the product of
 * the cluster's size and its write rate.
 */
const COPIES_MAX = 16;
/** Minimum number of random targets per round in a large cluster. The value is Corrosion's. */
const FAN_OUT_MIN = 3;
/**
 * Number of extra random targets for relaying an urgent changeset in a small cluster. Three targets
 * in total tolerate a few lost streams.
 */
const URGENT_RELAYS = 2;
