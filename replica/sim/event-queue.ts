/**
 * An event queue in virtual time. Events run in order of their time, and then in the order in which
 * they were scheduled.
 *
 * The clock jumps from one event to the next, so a simulated minute takes only as long as its
 * computation.
 */

/** An event scheduled for a virtual time. */
interface PlannedEvent {
  readonly atMs: number;
  readonly order: number;
  readonly run: () => void;
}

/** The clock and the pending events of a simulation. */
export class EventQueue {
  /** Binary min-heap. */
  readonly #heap: PlannedEvent[] = [];
  #nextOrder = 0;
  #nowMs = 0;

  /** Virtual milliseconds since the simulation started. */
  get nowMs(): number {
    return this.#nowMs;
  }

  /** Number of pending events. */
  get size(): number {
    return this.#heap.length;
  }

  /**
   * Schedules `run` after `delayMs`. Events with equal times run in the order in which they were
   * scheduled.
   */
  after(delayMs: number, run: () => void): void {
    this.at(this.#nowMs + Math.max(0, delayMs), run);
  }

  /** Schedules `run` at a given time. A time in the past means now. */
  at(atMs: number, run: () => void): void {
    const heap = this.#heap;
    const event = { atMs: Math.max(atMs, this.#nowMs), order: this.#nextOrder, run };
    this.#nextOrder += 1;
    let at = heap.length;
    while (at > 0) {
      const parentAt = (at - 1) >>> 1;
      const parent = heap[parentAt] as PlannedEvent;
      if (!isBefore(event, parent)) break;
      heap[at] = parent;
      at = parentAt;
    }
    heap[at] = event;
  }

  /** Runs all events up to `untilMs`, and advances the clock to that time. */
  runUntil(untilMs: number): void {
    while (this.runNext(untilMs));
  }

  /** Runs the next event up to `untilMs`. If there is none, advances the clock and returns false. */
  runNext(untilMs: number): boolean {
    const next = this.#heap[0];
    if (next === undefined || next.atMs > untilMs) {
      this.#nowMs = Math.max(this.#nowMs, untilMs);
      return false;
    }
    this.#removeFirst();
    this.#nowMs = next.atMs;
    next.run();
    return true;
  }

  #removeFirst(): void {
    const heap = this.#heap;
    const last = heap.pop();
    if (last === undefined || heap.length === 0) return;
    let at = 0;
    for (let childAt = 1; childAt < heap.length; childAt = 2 * at + 1) {
      const right = heap[childAt + 1];
      if (right !== undefined && isBefore(right, heap[childAt] as PlannedEvent)) childAt += 1;
      const child = heap[childAt] as PlannedEvent;
      if (!isBefore(child, last)) break;
      heap[at] = child;
      at = childAt;
    }
    heap[at] = last;
  }
}

function isBefore(one: PlannedEvent, other: PlannedEvent): boolean {
  return one.atMs < other.atMs || (one.atMs === other.atMs && one.order < other.order);
}
