/**
 * Decides which entries a poll of the order schedule visits. An entry that only waits for a time sleeps until
 * then, so a poll takes time for the hostnames that have work, and not for all of them.
 */
import { DelayQueue } from "#base/delay-queue.ts";
import type { Entry } from "./schedule-entry.ts";
import type { FailureOrigin } from "./types.ts";

/** The number of entries that repeat DNS checks, and of those that fail for each cause. */
type Tally = Record<"waiting" | FailureOrigin, number>;

export class EntryAgenda {
  readonly #awake = new Set<Entry>();
  /** The time until which each sleeping entry sleeps. */
  readonly #asleep = new Map<Entry, number>();
  /** The sleeping entries that a CA or their app's budget blocks. */
  readonly #blocked = new Set<Entry>();
  /** Has stale items for the entries that were woken early. */
  readonly #alarms = new DelayQueue<Entry>();
  readonly #sleepers: Tally = { waiting: 0, platform: 0, hostname: 0, app_limit: 0 };
  /** The difference between the wall clock and the monotonic one when all entries were last woken. */
  #clockOffsetMs = 0;

  /** The earliest time at which a poll may have work. */
  get dueMs(): number {
    return this.#awake.size > 0 ? 0 : this.#alarms.dueMs;
  }

  /** Adds an entry to the next poll. Call it before changing the entry. */
  wake(entry: Entry): void {
    if (this.#asleep.delete(entry)) count(this.#sleepers, entry, -1);
    this.#blocked.delete(entry);
    this.#awake.add(entry);
  }

  wakeBlocked(): void {
    for (const entry of this.#blocked) this.wake(entry);
  }

  delete(entry: Entry): void {
    this.wake(entry);
    this.#awake.delete(entry);
  }

  /** Omits an entry from the polls before `untilMs`, unless it is woken. */
  sleep(entry: Entry, untilMs: number, { isBlocked = false } = {}): void {
    if (!this.#awake.delete(entry)) return;
    this.#asleep.set(entry, untilMs);
    count(this.#sleepers, entry, 1);
    if (isBlocked) this.#blocked.add(entry);
    if (untilMs !== Infinity) this.#alarms.push(untilMs, entry);
  }

  /** Returns the entries to visit, in their `order`. */
  listDue(nowMs: number, wallMs: number): Entry[] {
    // Some of the times were converted from the wall clock.
    if (Math.abs(wallMs - nowMs - this.#clockOffsetMs) > CLOCK_STEP_MS) {
      this.#clockOffsetMs = wallMs - nowMs;
      for (const entry of this.#asleep.keys()) this.wake(entry);
    }
    for (let entry = this.#alarms.take(nowMs); entry; entry = this.#alarms.take(nowMs))
      if ((this.#asleep.get(entry) ?? Infinity) <= nowMs) this.wake(entry);
    return [...this.#awake].toSorted((one, other) => one.order - other.order);
  }

  tally(): Tally {
    const tally = { ...this.#sleepers };
    for (const entry of this.#awake) count(tally, entry, 1);
    return tally;
  }
}

function count(tally: Tally, { facts, attempts }: Entry, change: 1 | -1): void {
  if (attempts.isWaitingForDns || attempts.isFailing) tally.waiting += change;
  if (facts.isManaged && attempts.failureOrigin !== null) tally[attempts.failureOrigin] += change;
}

const CLOCK_STEP_MS = 1_000;
