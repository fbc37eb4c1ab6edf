/**
 * Limits concurrent work so that no app can occupy every slot. An app acquires a slot only while it
 * has fewer than are free. One busy app therefore has half of them, and two have a third each.
 */
export class FairSlots {
  #free: number;
  readonly #usedByApp = new Map<string, number>();

  constructor(count: number) {
    this.#free = count;
  }

  isAvailable(app: string): boolean {
    return (this.#usedByApp.get(app) ?? 0) < this.#free;
  }

  /** Returns false if the app cannot have another slot. */
  acquire(app: string): boolean {
    if (!this.isAvailable(app)) return false;
    this.#free -= 1;
    this.#usedByApp.set(app, (this.#usedByApp.get(app) ?? 0) + 1);
    return true;
  }

  release(app: string): void {
    const used = (this.#usedByApp.get(app) ?? 0) - 1;
    this.#free += 1;
    if (used > 0) this.#usedByApp.set(app, used);
    else this.#usedByApp.delete(app);
  }
}
