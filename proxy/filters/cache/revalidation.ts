/** Builds the conditions that revalidate a stored response, and matches a 304 against it. */
import type { Header, ResponseView } from "../../exchange/filter.ts";
import { opaqueTag, secondsOf } from "./preconditions.ts";
import { type StoredResponse, valuesIn } from "./stored-response.ts";
import { varyNamesOf } from "./variants.ts";

/** Sends only the stronger validator, so that a 304 without any validator is still unambiguous. */
export function conditionsFor(stored: StoredResponse | undefined): Header[] {
  // An origin ignores conditions if its response would not be a 2xx (RFC 9110 section 13.2.1).
  if (stored === undefined || stored.status >= 300) return [];
  if (stored.etag !== "") return [["if-none-match", stored.etag]];
  return stored.lastModified === "" ? [] : [["if-modified-since", stored.lastModified]];
}

/** Returns false if a 304 has another validator or varies by further headers (RFC 9111 section 4.3.4). */
export function describesSameResponse(stored: StoredResponse, response: ResponseView): boolean {
  if (!hasSameValidator(stored, response)) return false;
  const known = varyNamesOf(valuesIn(stored.headers)("vary")) ?? [];
  // Compression adds `accept-encoding` to most 304s, because they have no `Content-Type`.
  const isKnown = (name: string): boolean => name === "accept-encoding" || known.includes(name);
  return varyNamesOf(response.editedValues("vary"))?.every(isKnown) === true;
}

/**
 * Returns whether a 304 leaves an entry as it is, apart from its date. That spares a response that needs
 * validation for every request from being copied each time.
 */
export function isUnaffected(before: Tagged, after: Tagged): boolean {
  const describe = ({ response, tags }: Tagged): string =>
    JSON.stringify([
      tags,
      response.headers
        .filter(([name]) => name !== "date")
        .map(String)
        .toSorted(),
    ]);
  const isAlwaysValidated = ({ response: { freshness } }: Tagged): boolean =>
    freshness.lifetimeSeconds + freshness.whileRevalidateSeconds + freshness.ifErrorSeconds === 0;
  return (
    isAlwaysValidated(before) && isAlwaysValidated(after) && describe(before) === describe(after)
  );
}

interface Tagged {
  readonly tags: readonly number[];
  readonly response: StoredResponse;
}

/** Each 304 can add headers with new names, so a head could otherwise grow without limit. */
export function fitsInHead(headers: readonly Header[]): boolean {
  const bytes = headers.reduce((sum, [name, value]) => sum + name.length + value.length, 0);
  return headers.length <= HEAD_LINES_MAX && bytes <= HEAD_BYTES_MAX;
}

function hasSameValidator(stored: StoredResponse, response: ResponseView): boolean {
  const [etag] = response.editedValues("etag");
  if (etag !== undefined) return stored.etag !== "" && opaqueTag(etag) === opaqueTag(stored.etag);
  const [modified] = response.editedValues("last-modified");
  // `If-Modified-Since` also yields a 304 for any older file, so that 304 must name its date.
  if (modified === undefined || stored.lastModified === "") return stored.etag !== "";
  return modified === stored.lastModified || secondsOf(modified) === secondsOf(stored.lastModified);
}

/** Maximum size of a stored head. */
export const HEAD_BYTES_MAX = 65_536;
const HEAD_LINES_MAX = 256;
