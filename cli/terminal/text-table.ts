/** Formats rows as aligned columns, for terminals and `awk`. */
import { visibleText } from "#base/text/visible-text.ts";

/**
 * Returns one line per row. Each column is as wide as its widest value, with two spaces between
 * columns.
 */
export function alignColumns(rows: readonly (readonly string[])[]): string[] {
  const visible = rows.map((row) => row.map(visibleText));
  const widths: number[] = [];
  for (const row of visible) {
    for (const [at, cell] of row.entries()) widths[at] = Math.max(widths[at] ?? 0, cell.length);
  }
  return visible.map((row) =>
    row
      .map((cell, at) => cell.padEnd(widths[at] ?? 0))
      .join("  ")
      .trimEnd(),
  );
}
