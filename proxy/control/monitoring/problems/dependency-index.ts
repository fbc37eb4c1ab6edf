/** Maps rows to the apps whose settings must be checked again when one of those rows changes. */

export class DependencyIndex {
  readonly #appsByRow = new Map<string, Set<string>>();
  readonly #rowsByApp = new Map<string, readonly string[]>();
  #size = 0;

  appsOf(row: string): Iterable<string> {
    return this.#appsByRow.get(row) ?? [];
  }

  /** Replaces an app's dependencies. If the index is full, the app is checked only after its own changes. */
  set(app: string, rows: readonly string[]): void {
    for (const row of this.#rowsByApp.get(app) ?? []) {
      const apps = this.#appsByRow.get(row);
      apps?.delete(app);
      if (apps?.size === 0) this.#appsByRow.delete(row);
      this.#size -= 1;
    }
    this.#rowsByApp.delete(app);
    if (rows.length === 0 || this.#size + rows.length > SIZE_MAX) return;
    this.#rowsByApp.set(app, rows);
    this.#size += rows.length;
    for (const row of rows) this.#appsByRow.getOrInsertComputed(row, () => new Set()).add(app);
  }
}

/** Limits the index to a few tens of megabytes. */
const SIZE_MAX = 100_000;
