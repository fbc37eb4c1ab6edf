/** Shortens long lists and counts the progress of long work. Both apply only to a terminal. */
import { remark, replaceLine } from "./output.ts";

/** Returns the number of rows that a list shows. A pipe and `--json` receive all of them. */
export function rowsMax({ json }: { readonly json?: boolean } = {}): number {
  return process.stdout.isTTY && json !== true ? TERMINAL_ROWS_MAX : Infinity;
}

/** Prints the first rows of a list with `write`, and then a note if it has more. */
export function printFirst<Row>(rows: readonly Row[], write: (shown: Row[]) => void): void {
  const count = rowsMax();
  write(rows.slice(0, count));
  if (rows.length > count)
    remark(`only the first ${count} are shown; for all, add --json or a pipe such as "| less"`);
}

/** A line on stderr that updates in place. Work that finishes within a second shows nothing. */
export class CountLine implements Disposable {
  #dueAtMs = performance.now() + FIRST_UPDATE_MS;
  #isVisible = false;

  update(text: string): void {
    if (!process.stderr.isTTY || performance.now() < this.#dueAtMs) return;
    this.#dueAtMs = performance.now() + UPDATE_MS;
    this.#isVisible = true;
    replaceLine(text);
  }

  /** Erases the line. Call it before printing anything else. */
  clear(): void {
    if (this.#isVisible) replaceLine("");
    this.#isVisible = false;
  }

  [Symbol.dispose](): void {
    this.clear();
  }
}

const TERMINAL_ROWS_MAX = 200;
const FIRST_UPDATE_MS = 1_000;
const UPDATE_MS = 200;
