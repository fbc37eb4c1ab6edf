/** Lists the ways in which servers can read a path that has escaped separators or `;` parameters. */
import type { Pacer, Task } from "./regex/task.ts";
import { literalKeyOf, type NormalPath } from "./request-path.ts";

/**
 * Returns the key, and then the results of every order and subset of the steps that lead to it. Returns null
 * if there are too many for the path's length, which takes several kinds of separators in a very long path.
 */
export function* listReadings({ key, forwarded }: NormalPath, pacer: Pacer): Task<string[] | null> {
  if (!/;|%(?:2F|5C|3B)/.test(forwarded)) return [key];
  // Decode once for all readings, apart from the escapes that the steps need or could misread.
  const first = literalKeyOf(forwarded.replaceAll(/%(?=3B|25)/g, "%25"));
  const spellings = [first];
  let length = 0;
  for (const spelling of spellings) {
    length += spelling.length;
    if (length > LENGTH_MAX && spellings.length > COUNT_MIN) return null;
    if (pacer.shouldPause(spelling.length)) yield;
    for (const [pattern, replacement] of STEPS)
      addNew(spellings, spelling.replace(pattern, replacement));
  }
  const readings = [key];
  const isDecoded = !/%(?:3B|25)/.test(first);
  for (const one of spellings)
    addNew(readings, isDecoded ? one : one.replace(/%3B/g, ";").replace(/%25/g, "%"));
  return readings;
}

/** A `Set` would hash every character, although most readings already differ in their length. */
function addNew(texts: string[], text: string): void {
  if (!texts.includes(text)) texts.push(text);
}

const STEPS = [
  [/%2F/g, "/"],
  [/%5C/g, "/"],
  [/%3B/g, ";"],
  [/;[^/]*/g, ""],
  [/\/\/+/g, "/"],
] as const;
/** A path of any length can have `COUNT_MIN` readings. It can have more up to this total length. */
const LENGTH_MAX = 65_536;
const COUNT_MIN = 8;
