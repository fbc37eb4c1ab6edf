/**
 * The queue of member updates that are piggybacked on packets (SWIM section 4.1, infection-style
 * dissemination).
 *
 * Only the latest update for each replica is stored. It is sent a limited number of times, which
 * grows with the logarithm of the cluster size, and is then dropped. The least-sent updates go
 * first, so that a burst of old updates cannot delay a new one. Ties go to the largest update,
 * because it is the hardest to fit into a packet.
 */
import type { ActorId } from "../../types.ts";
import { memberBytes } from "./codec.ts";
import type { MemberUpdate } from "./packet.ts";

interface QueuedUpdate {
  readonly update: MemberUpdate;
  readonly bytes: number;
  /** Number of transmissions left. */
  remaining: number;
}

/**
 * Updates waiting to be gossiped. There is at most one per replica, so the member list bounds the
 * size.
 */
export class DisseminationQueue {
  readonly #queuedById = new Map<ActorId, QueuedUpdate>();
  /**
   * The updates grouped by `rankOf`. When many members start together, the queue is as long as the
   * member list, so sorting it for each packet would take quadratic time.
   */
  readonly #queuedByRank = new Map<number, Set<QueuedUpdate>>();

  get size(): number {
    return this.#queuedById.size;
  }

  has(id: ActorId): boolean {
    return this.#queuedById.has(id);
  }

  /** Queues an update, replacing any earlier update about the same replica. */
  add(update: MemberUpdate, transmissions: number): void {
    const { id } = update.actor;
    const earlier = this.#queuedById.get(id);
    if (earlier !== undefined) this.#ungroup(earlier);
    const queued = { update, bytes: memberBytes(update), remaining: transmissions };
    this.#queuedById.set(id, queued);
    this.#group(queued);
  }

  clear(): void {
    this.#queuedById.clear();
    this.#queuedByRank.clear();
  }

  /**
   * Returns as many updates as fit in `roomBytes`, skipping the one about `exceptId`, and counts
   * one transmission for each. The time does not depend on the length of the queue.
   */
  take(roomBytes: number, exceptId: ActorId | null = null): MemberUpdate[] {
    if (this.#queuedById.size === 0) return [];
    const taken: QueuedUpdate[] = [];
    let room = roomBytes;
    for (const rank of [...this.#queuedByRank.keys()].sort((one, other) => other - one)) {
      if (room < MEMBER_BYTES_MIN) break;
      for (const queued of this.#queuedByRank.get(rank) ?? []) {
        // All updates of a group have the same size.
        if (queued.bytes > room) break;
        if (queued.update.actor.id === exceptId) continue;
        room -= queued.bytes;
        taken.push(queued);
      }
    }
    for (const queued of taken) {
      this.#ungroup(queued);
      queued.remaining -= 1;
      if (queued.remaining > 0) this.#group(queued);
      else this.#queuedById.delete(queued.update.actor.id);
    }
    return taken.map(({ update }) => update);
  }

  #group(queued: QueuedUpdate): void {
    const group = this.#queuedByRank.get(rankOf(queued));
    if (group === undefined) this.#queuedByRank.set(rankOf(queued), new Set([queued]));
    else group.add(queued);
  }

  #ungroup(queued: QueuedUpdate): void {
    const group = this.#queuedByRank.get(rankOf(queued));
    group?.delete(queued);
    if (group?.size === 0) this.#queuedByRank.delete(rankOf(queued));
  }
}

/** Returns a number that orders updates by remaining transmissions, and then by size. */
function rankOf({ remaining, bytes }: QueuedUpdate): number {
  return remaining * MEMBER_BYTES_BOUND + bytes;
}

/** Exceeds the size of every member update. */
const MEMBER_BYTES_BOUND = 256;
/** Size of the smallest member update: an IPv4 address, with every number in one byte. */
const MEMBER_BYTES_MIN = 28;
