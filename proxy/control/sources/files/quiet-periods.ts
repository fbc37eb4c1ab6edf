/** Tracks for how long each file has been in its current state, so that a file is not read while it is written. */

export type QuietStates = ReadonlyMap<string, { readonly state: string; readonly sinceMs: number }>;

export class QuietPeriods {
  /** The time at which the next state will have lasted long enough, or Infinity if all have. */
  dueMs = Infinity;
  #states = new Map<string, { readonly state: string; readonly sinceMs: number }>();
  #previous: QuietStates = new Map();
  #nowMs = 0;
  #quietMs = 0;

  get states(): QuietStates {
    return this.#states;
  }

  /** Replaces the states of the last scan. */
  restore(states: QuietStates): void {
    this.#states = new Map(states);
    this.dueMs = Infinity;
  }

  /** Starts a scan. A file for which it does not call `hasLasted` is forgotten. */
  begin(nowMs: number, quietMs: number): void {
    this.#previous = this.#states;
    this.#nowMs = nowMs;
    this.#quietMs = quietMs;
    this.restore(new Map());
  }

  /** Returns whether an earlier scan has seen the same state, at least `quietMs` ago. */
  hasLasted(name: string, state: string): boolean {
    const before = this.#previous.get(name);
    const entry = before?.state === state ? before : { state, sinceMs: this.#nowMs };
    const dueMs = entry.sinceMs + this.#quietMs;
    this.#states.set(name, entry);
    if (entry === before && dueMs <= this.#nowMs) return true;
    this.dueMs = Math.min(this.dueMs, dueMs);
    return false;
  }

  /** Records that no file has changed since `sinceMs`. */
  backdate(sinceMs: number): void {
    for (const [name, entry] of this.#states)
      if (entry.sinceMs > sinceMs) this.#states.set(name, { ...entry, sinceMs });
    if (this.dueMs < Infinity) this.dueMs = Math.min(this.dueMs, sinceMs + this.#quietMs);
  }
}
