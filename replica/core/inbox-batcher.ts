/**
 * Decides when the changesets that were received by broadcast are passed to the store. During a steady
 * stream, each waits for the part of the batch window that it has not used since it was written.
 *
 * A busy host sends one batch per window. Once every host of the previous window has sent again, a longer
 * wait would only delay the changes, so it ends early. That happens at most once per window, so changes
 * from hosts that do not batch, such as Corrosion nodes, still share a merge.
 */
import { BATCH_WINDOW_MS, BatchWindow } from "#base/batch-window.ts";
import type { ActorId, Changeset } from "../types.ts";
import { ntp64ToUnixMs } from "./hlc.ts";

export class InboxBatcher {
  readonly #window = new BatchWindow({ sizeMax: CHANGESETS_MAX, blocksSenders: false });
  /** The current window, counted from the Unix epoch. */
  #windowNumber = Number.NEGATIVE_INFINITY;
  #senders = new Set<ActorId>();
  /** The senders of the previous window that have not sent in this one. */
  #awaited = new Set<ActorId>();

  get dueMs(): number {
    return this.#window.dueMs;
  }

  add({ actorId, ts }: Changeset, mayWait: boolean, nowMs: number, nowUnixMs: number): void {
    if (!mayWait || ts === null || this.#isLastSender(actorId, nowUnixMs))
      return this.#window.add(nowMs, null);
    const ageMs = nowUnixMs - ntp64ToUnixMs(ts);
    this.#window.add(nowMs, Math.max(BATCH_WINDOW_MS - ageMs, WAIT_MIN_MS));
  }

  /** Makes the waiting changesets due immediately. */
  expedite(): void {
    this.#window.expedite();
  }

  /** Returns true, and starts a new batch, if the waiting changesets are due. */
  release(nowMs: number): boolean {
    if (nowMs < this.#window.dueMs) return false;
    this.#window.released();
    return true;
  }

  /** Records a sender, and returns whether it is the last one that this window awaited. */
  #isLastSender(actorId: ActorId, nowUnixMs: number): boolean {
    const number = Math.floor(nowUnixMs / BATCH_WINDOW_MS);
    if (number !== this.#windowNumber) {
      this.#awaited = number === this.#windowNumber + 1 ? this.#senders : new Set();
      this.#senders = new Set();
      this.#windowNumber = number;
    }
    this.#senders.add(actorId);
    return this.#awaited.delete(actorId) && this.#awaited.size === 0;
  }
}

/** Number of changesets at which the inbox stops waiting. Merging them takes about one time slice. */
const CHANGESETS_MAX = 128;
/** Wait of a changeset that has used up its window, in which the batches of other hosts arrive. */
const WAIT_MIN_MS = 10;
