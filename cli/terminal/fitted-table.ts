/** Formats listings so that they fit a terminal. */
import { visibleText } from "#base/text/visible-text.ts";
import { alignColumns } from "./text-table.ts";

/**
 * Aligns rows within `width` columns. The widest columns are narrowed first, and a value that does
 * not fit continues on the next line, so that no part of an ID is lost.
 */
export function fitColumns(rows: readonly (readonly string[])[], width = outputWidth()): string[] {
  const visible = rows.map((row) => row.map(visibleText));
  const widths: number[] = [];
  for (const row of visible) {
    for (const [at, cell] of row.entries()) {
      widths[at] = Math.min(Math.max(widths[at] ?? 1, cell.length), width);
    }
  }
  let excess = widths.reduce((sum, one) => sum + one + GAP, -GAP) - width;
  for (; excess > 0 && Math.max(...widths) > 1; excess -= 1) {
    const widest = Math.max(...widths);
    widths[widths.lastIndexOf(widest)] = widest - 1;
  }
  return alignColumns(
    visible.flatMap((row) => {
      const cells = row.map((cell, at) => wrap(cell, widths[at] ?? 1));
      const height = Math.max(...cells.map(({ length }) => length));
      return Array.from({ length: height }, (_, line) => cells.map((cell) => cell[line] ?? ""));
    }),
  );
}

/** Formats a time as `2026-03-14 09:15`, in UTC. SQL can write times that are out of range. */
export function minuteText(unixMs: number): string {
  const date = new Date(unixMs);
  return Number.isNaN(date.getTime()) ? "-" : date.toISOString().slice(0, 16).replace("T", " ");
}

/** Splits text into lines, at a space if there is one. */
export function wrap(text: string, width: number): string[] {
  const lines: string[] = [];
  let start = 0;
  while (text.length - start > width) {
    const space = text.slice(start, start + width + 1).lastIndexOf(" ");
    lines.push(text.slice(start, start + (space > 0 ? space : width)));
    start += space > 0 ? space + 1 : width;
  }
  return [...lines, text.slice(start)];
}

/** Returns the width of the terminal, but at least 80. */
export function outputWidth(): number {
  return Math.max(process.stdout.isTTY ? process.stdout.columns : 0, WIDTH_MIN);
}

const WIDTH_MIN = 80;
/** Spaces that `alignColumns` puts between columns. */
const GAP = 2;
