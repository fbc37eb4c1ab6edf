/**
 * Output functions for commands. Region names, IDs and messages can come from other hosts, so every
 * function except `printExact` escapes control characters.
 */
import { visibleJson, visibleText } from "#base/text/visible-text.ts";

/** Writes one or more lines of a command's result to stdout. */
export function print(lines: string | readonly string[]): void {
  process.stdout.write(linesOf(lines));
}

/** Writes one or more lines of diagnostics to stderr. */
export function remark(lines: string | readonly string[]): void {
  process.stderr.write(linesOf(lines));
}

/** Replaces the terminal's current line on stderr, and leaves the cursor in its first column. */
export function replaceLine(text: string): void {
  process.stderr.write(`${visibleText(text)}\u001B[K\r`);
}

/** Writes a command's result to stdout as indented JSON. */
export function printJson(value: unknown): void {
  process.stdout.write(`${visibleJson(JSON.stringify(value, null, 2))}\n`);
}

/** Writes one line to stdout without escaping, for output that another program reads. */
export function printExact(line: string): void {
  process.stdout.write(`${line}\n`);
}

function linesOf(lines: string | readonly string[]): string {
  return [lines]
    .flat()
    .map((line) => `${visibleText(line)}\n`)
    .join("");
}
