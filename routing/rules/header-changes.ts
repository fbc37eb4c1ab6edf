/** Implements `request_headers` and `response_headers`, both as an app's settings and as fields of a rule. */
import { headerKeyOf } from "./rule-request.ts";

export type Header = readonly [name: string, value: string];
export type HeaderMap = Readonly<Record<string, string | null>>;

/** The removals apply first. Setting a header is a removal and an addition. */
export interface HeaderChanges {
  readonly removed: readonly string[];
  readonly added: readonly Header[];
  /** The added headers, each with its CRLF. */
  readonly lines: Uint8Array;
}

interface EditableHead {
  removeHeader(name: string): void;
  addHeaderLines(lines: Uint8Array): void;
}

/** A value in `set` replaces all lines with its name, and null removes them. Returns null if empty. */
export function changesOf(set: HeaderMap = {}, add: HeaderMap = {}): HeaderChanges | null {
  const all = [...Object.entries(set), ...Object.entries(add)];
  const added = all.filter((header): header is [string, string] => header[1] !== null);
  return all.length === 0 ? null : createChanges(Object.keys(set), added);
}

/** Like `changesOf`, for a response. */
export function responseChanges(set: HeaderMap = {}, add: HeaderMap = {}): HeaderChanges | null {
  return changesOf(keepPrivate(set, add), add);
}

/**
 * Returns the headers to set, extended to remove `CDN-Cache-Control` if the new `Cache-Control` is `private`
 * or `no-store`. A shared cache prefers `CDN-Cache-Control`, and could otherwise store the response. A
 * `CDN-Cache-Control` that is itself in `set` or `add` is deliberate, and still applies.
 */
export function keepPrivate(set: HeaderMap, add: HeaderMap = {}): HeaderMap {
  const isPrivate = [set, add].some((map) => isPrivateControl(map["cache-control"] ?? ""));
  return isPrivate && !("cdn-cache-control" in set) ? { ...set, "cdn-cache-control": null } : set;
}

/** Returns whether a value of `Cache-Control` forbids shared caches to store the response. */
export function isPrivateControl(value: string): boolean {
  return PRIVATE.test(value);
}

/** Returns whether a value of `Cache-Control` may forbid a shared cache to reuse any part of a response. */
export function restrictsSharing(value: string): boolean {
  return /private|no-store|no-cache/i.test(value);
}

export function createChanges(removed: readonly string[], added: readonly Header[]): HeaderChanges {
  const text = added.map(([name, value]) => `${name}: ${value}\r\n`).join("");
  return { removed, added, lines: ENCODER.encode(text) };
}

export function applyChanges(head: EditableHead, { removed, lines }: HeaderChanges): void {
  for (const name of removed) head.removeHeader(name);
  head.addHeaderLines(lines);
}

export function changeHeaders(headers: readonly Header[], changes: HeaderChanges): Header[] {
  const removed = new Set(changes.removed.map(headerKeyOf));
  return [...headers.filter(([name]) => !removed.has(headerKeyOf(name))), ...changes.added];
}

/** Returns the values of one header after the changes, given its values before them. */
export function changeValues(
  name: string,
  values: readonly string[],
  { removed, added }: HeaderChanges,
): string[] {
  const key = headerKeyOf(name);
  const isNamed = (other: string): boolean =>
    other.length === name.length && headerKeyOf(other) === key;
  const kept = removed.some(isNamed) ? [] : values;
  return [...kept, ...added.flatMap(([other, value]) => (isNamed(other) ? value : []))];
}

/** Excludes `private` with a list of header names, which lets a shared cache store the rest. */
const PRIVATE = /(?:^|[,;\s])(?:private|no-store)(?:[,;\s]|$)/i;
const ENCODER = new TextEncoder();
