/** Evaluates a client's conditions and range against a stored response (RFC 9110 sections 13 and 14). */
import type { CacheRequest } from "./cache-request.ts";
import { parseHttpDate } from "./http-date.ts";

/** The values of a response's headers, each "" if it is missing. */
export interface Validators {
  readonly etag: string;
  readonly lastModified: string;
  readonly date: string;
}

export function isNotModified(
  { ifNoneMatch, ifModifiedSince }: Pick<CacheRequest, "ifNoneMatch" | "ifModifiedSince">,
  { etag, lastModified, date }: Validators,
): boolean {
  if (ifNoneMatch === "*") return true;
  if (ifNoneMatch !== "") {
    if (etag === "") return false;
    return (
      ifNoneMatch === etag || (ifNoneMatch.match(/"[^"]*"/g)?.includes(opaqueTag(etag)) ?? false)
    );
  }
  return ifModifiedSince !== "" && secondsOf(lastModified || date) <= secondsOf(ifModifiedSince);
}

/**
 * Returns the requested bytes, which are empty if the range is unsatisfiable. Returns null if the complete
 * response is to be sent, which includes requests for several ranges.
 */
export function rangeOf(
  { range, ifRange, isHead }: Pick<CacheRequest, "range" | "ifRange" | "isHead">,
  validators: Validators,
  length: number,
): { readonly start: number; readonly end: number } | null {
  const [, first = "", last = ""] = /^bytes=(\d*)-(\d*)$/i.exec(range) ?? [];
  if (isHead || length === 0 || (first === "" && last === "")) return null;
  if (ifRange !== "" && !matchesStrongly(ifRange, validators)) return null;
  if (first === "") return { start: Math.max(0, length - Number(last)), end: length };
  if (last === "") return { start: Number(first), end: length };
  if (Number(last) < Number(first)) return null;
  return { start: Number(first), end: Math.min(length, Number(last) + 1) };
}

/** Removes the mark of a weak validator. */
export function opaqueTag(etag: string): string {
  return etag.startsWith("W/") ? etag.slice(2) : etag;
}

/** A date is a strong validator only if the file cannot have changed again within that second. */
function matchesStrongly(ifRange: string, { etag, lastModified, date }: Validators): boolean {
  if (ifRange.startsWith('"')) return ifRange === etag;
  return ifRange === lastModified && secondsOf(lastModified) < secondsOf(date);
}

export function secondsOf(date: string): number {
  return parseHttpDate(date, Date.now() / 1_000);
}
