/**
 * Reduces `Accept-Encoding` to the part that selects a response, so that the header's many spellings share
 * one entry for each content coding.
 */
import { type CodingName, preferredCoding } from "../../http/content-codings.ts";
import { weightsOf } from "../../http/weighted-list.ts";

/** The inputs of a request's choice of a coding. */
export interface EncodingRequest {
  /** The client's `Accept-Encoding`. */
  readonly acceptEncoding: string;
  /** The codings that the edge would compress the response with. */
  readonly offered: readonly CodingName[];
}

/**
 * Describes which requests can share a response:
 *
 * - `chosen`: those for which the edge chooses the same coding.
 * - `accepted`: those that accept the same common codings. The machine has chosen none of them.
 * - A coding: those that accept this coding, which the machine has chosen.
 * - `text`: those with the same header.
 */
export type EncodingMatch = "chosen" | "accepted" | (typeof COMMON)[number] | "text";

/** Returns the match for a response. `coding` is its `Content-Encoding`, or "". */
export function encodingMatchOf(request: EncodingRequest, coding: string): EncodingMatch {
  if (coding === "") return request.offered.length > 0 ? "chosen" : "accepted";
  if (coding === encodingKeyOf(request, "chosen")) return "chosen";
  const common = COMMON.find((name) => name === coding);
  return common !== undefined && encodingKeyOf(request, common) === common ? common : "text";
}

/** Returns the part of the cache key that a request's `Accept-Encoding` contributes. */
export function encodingKeyOf(request: EncodingRequest, match: EncodingMatch): string {
  const { acceptEncoding, offered } = request;
  if (match === "text") return acceptEncoding;
  const weights = weightsIn(acceptEncoding);
  if (match === "chosen") return preferredCoding(offered, weights) ?? "identity";
  const accepts = (name: string): boolean => (weights.get(name) ?? weights.get("*") ?? 0) > 0;
  if (match === "accepted") return COMMON.filter(accepts).join();
  return accepts(match) ? match : "";
}

/** Browsers send only a few different values, and parsing one costs about as much as a lookup. */
function weightsIn(header: string): ReadonlyMap<string, number> {
  if (header.length > CACHED_LENGTH_MAX) return weightsOf([header]);
  if (WEIGHTS.size > CACHED_MAX) WEIGHTS.clear();
  return WEIGHTS.getOrInsertComputed(header, () => weightsOf([header]));
}

const COMMON = ["br", "deflate", "gzip", "zstd"] as const;
const WEIGHTS = new Map<string, ReadonlyMap<string, number>>();
const CACHED_MAX = 64;
const CACHED_LENGTH_MAX = 128;
