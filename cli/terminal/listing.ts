/** Formats listings whose rows have too many values for one line of a terminal. */
import { visibleText } from "#base/text/visible-text.ts";
import { outputWidth, wrap } from "./fitted-table.ts";
import { alignColumns } from "./text-table.ts";

/** Folds the rows on a terminal. In a pipe, each row stays on one line for `grep` and `awk`. */
export function formatListing(rows: readonly (readonly string[])[]): string[] {
  return process.stdout.isTTY ? foldColumns(rows) : alignColumns(rows);
}

/**
 * Aligns rows within `width` columns. The values that do not fit on a row's first line continue on
 * indented lines. A value is split only if it is wider than a line.
 */
export function foldColumns(rows: readonly (readonly string[])[], width = outputWidth()): string[] {
  return alignColumns(rows).flatMap((line, at) => {
    if (line.length <= width) return [line];
    const indent = " ".repeat(Math.max(0, line.search(/\S/)) + INDENT);
    const cells = (rows[at] ?? []).map((cell) => visibleText(cell).trim()).filter(Boolean);
    // Keep the alignment of the values that fit on the first line.
    let end = 0;
    let count = 0;
    for (const cell of cells) {
      const next = line.indexOf(cell, end) + cell.length;
      if (next > width) break;
      end = next;
      count = count + 1;
    }
    const lines: string[] = [];
    const room = width - indent.length;
    for (const cell of cells.slice(count)) {
      const joined = `${lines.at(-1)}  ${cell}`;
      if (lines.length > 0 && joined.length <= room) lines[lines.length - 1] = joined;
      else lines.push(...wrap(cell, room));
    }
    const first = count > 0 ? line.slice(0, end) : indent.slice(INDENT) + lines.shift();
    return [first, ...lines.map((rest) => indent + rest)];
  });
}

const INDENT = 4;
