/** Reads headers from a head that has already been validated, without parsing it again. */
import { findControl, viewOf } from "../../sockets/core/word-views.ts";
import { CR, isBlank, LF, lowerOf } from "./bytes.ts";

/** Returns the offset of the line after the one that contains `at`, or `end` if there is none. */
export function nextLineAt(bytes: Uint8Array, at: number, end: number): number {
  const view = viewOf(bytes);
  let next = view === undefined ? at : Math.max(at, findControl(view, at, end));
  while (next < end && bytes[next] !== LF) next += 1;
  return Math.min(next + 1, end);
}

/** Returns whether the line at `at` starts with a lower-case prefix, ignoring case. */
export function lineStartsWith(bytes: Uint8Array, at: number, prefix: string): boolean {
  for (let index = 0; index < prefix.length; index += 1) {
    if (lowerOf(bytes[at + index] as number) !== prefix.charCodeAt(index)) return false;
  }
  return true;
}

/** Returns a range without the whitespace and the line break around it. */
export function trimmedRange(
  bytes: Uint8Array,
  from: number,
  to: number,
): { start: number; end: number } {
  let start = from;
  let end = to;
  while (end > start && isSpace(bytes[end - 1])) end -= 1;
  while (start < end && isBlank(bytes[start])) start += 1;
  return { start, end };
}

function isSpace(byte: number | undefined): boolean {
  return byte === LF || byte === CR || isBlank(byte);
}
