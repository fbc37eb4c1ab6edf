/** Reads, removes and replaces headers by name, for the header names in an app's settings. */
import { assert } from "#base/errors.ts";
import { bytesOf, IS_ALPHANUMERIC, lowerOf, textOf } from "./bytes.ts";
import {
  type HeaderLines,
  NAME_END,
  NAME_ID,
  NAME_START,
  STRIDE,
  valueRange,
} from "./header-lines.ts";
import { NAME } from "./header-names.ts";

/** A buffer and the offset at which a head begins in it. */
export interface HeadBytes {
  readonly bytes: Uint8Array;
  readonly start: number;
}

/**
 * Marks all headers with this lower-case name, so that they are omitted when the head is written.
 */
export function dropHeader(lines: HeaderLines, head: HeadBytes, name: string): void {
  for (let index = 0; index < lines.count; index += 1) {
    if (hasName(lines, index, head, name)) lines.entries[index * STRIDE + NAME_ID] = NAME.nominated;
  }
}

/** Returns the values of all headers with this lower-case name. */
export function headerValues(lines: HeaderLines, head: HeadBytes, name: string): string[] {
  const values: string[] = [];
  for (let index = 0; index < lines.count; index += 1) {
    if (!hasName(lines, index, head, name)) continue;
    const { start, end } = valueRange(head.start, lines, index);
    values.push(textOf(head.bytes, start, end));
  }
  return values;
}

/** Returns the lower-case name and the value of every header. */
export function allHeaders(lines: HeaderLines, head: HeadBytes): [string, string][] {
  return Array.from({ length: lines.count }, (_, index) => {
    const nameStart = head.start + (lines.entries[index * STRIDE + NAME_START] as number);
    const nameEnd = head.start + (lines.entries[index * STRIDE + NAME_END] as number);
    const { start, end } = valueRange(head.start, lines, index);
    return [textOf(head.bytes, nameStart, nameEnd).toLowerCase(), textOf(head.bytes, start, end)];
  });
}

/** Copies a request that the edge has written, with another `Host`. Body bytes may follow its head. */
export function withHost(request: Uint8Array, headLength: number, host: string): Uint8Array {
  const found = /(?<=\r\nhost:)[^\r]*/i.exec(textOf(request, 0, headLength));
  assert(found !== null, "a written request head has a Host header");
  const rest = request.subarray(found.index + found[0].length);
  const value = bytesOf(` ${host}`);
  const copy = new Uint8Array(found.index + value.length + rest.length);
  copy.set(request.subarray(0, found.index));
  copy.set(value, found.index);
  copy.set(rest, found.index + value.length);
  return copy;
}

/** Copies a request that the edge has written, with a further header line at the end of its head. */
export function withLine(request: Uint8Array, headLength: number, line: string): Uint8Array {
  const at = headLength - "\r\n".length;
  const added = bytesOf(`${line}\r\n`);
  const copy = new Uint8Array(request.length + added.length);
  copy.set(request.subarray(0, at));
  copy.set(added, at);
  copy.set(request.subarray(at), at + added.length);
  return copy;
}

/**
 * Compares a header's name, ignoring case and differences in punctuation. CGI-style servers treat
 * `X_User` as `X-User`, so a client could otherwise restore a header that the app removes.
 */
export function hasName(
  { entries }: HeaderLines,
  index: number,
  { bytes, start }: HeadBytes,
  name: string,
): boolean {
  const from = entries[index * STRIDE + NAME_START] as number;
  if ((entries[index * STRIDE + NAME_END] as number) - from !== name.length) return false;
  for (let at = 0; at < name.length; at += 1) {
    const byte = bytes[start + from + at] as number;
    const wanted = name.charCodeAt(at);
    if (IS_ALPHANUMERIC[wanted] === 1 ? lowerOf(byte) !== wanted : IS_ALPHANUMERIC[byte] === 1)
      return false;
  }
  return true;
}
