/**
 * Retains the last few seconds of broadcasts, for resending to a peer that has restarted.
 *
 * The entries live long enough to reach V8's old generation, whose collections delay changes. The
 * list therefore stores copies of the backlog's entries without their sets of peers.
 */
import type { ActorId } from "../../types.ts";
import type { BroadcastEntry } from "./backlog.ts";
import type { BroadcastConfig } from "./types.ts";

export type RecentBroadcast = Pick<
  BroadcastEntry,
  "payload" | "origin" | "version" | "isLocal" | "isFromTree" | "isUrgent" | "bornMs"
>;

export class RecentBroadcasts {
  readonly #limits: Pick<BroadcastConfig, "replayMs" | "replayBytesMax">;
  /** Oldest first. The elements before `#first` have expired, and are null. */
  #items: (RecentBroadcast | null)[] = [];
  #first = 0;
  #bytes = 0;

  constructor(limits: Pick<BroadcastConfig, "replayMs" | "replayBytesMax">) {
    this.#limits = limits;
  }

  add({ payload, origin, version, isLocal, isFromTree, isUrgent, bornMs }: RecentBroadcast): void {
    this.#items.push({ payload, origin, version, isLocal, isFromTree, isUrgent, bornMs });
    this.#bytes += payload.length;
    this.expire(bornMs);
  }

  /** Marks the chunks of a version as urgent. O(size). */
  promote(origin: ActorId, version: number): void {
    for (const item of this.#items) {
      if (item?.version === version && item.origin === origin) item.isUrgent = true;
    }
  }

  /** Returns the broadcasts to resend: the urgent ones first, and otherwise the oldest first. */
  list(nowMs: number): RecentBroadcast[] {
    this.expire(nowMs);
    const items = this.#items.filter((item) => item !== null);
    return items.sort((left, right) => Number(right.isUrgent) - Number(left.isUrgent));
  }

  expire(nowMs: number): void {
    const { replayMs, replayBytesMax } = this.#limits;
    const items = this.#items;
    for (let oldest = items[this.#first]; oldest; oldest = items[this.#first]) {
      if (oldest.bornMs >= nowMs - replayMs && this.#bytes <= replayBytesMax) break;
      this.#bytes -= oldest.payload.length;
      items[this.#first++] = null;
    }
    if (this.#first * 2 <= items.length) return;
    this.#items = items.slice(this.#first);
    this.#first = 0;
  }
}
