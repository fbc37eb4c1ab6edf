/**
 * Compares a request's path with the prefixes of rate limits. Limits do not change the forwarded path, so a
 * path counts against every prefix below which some server could find it, in any case.
 */
import { foldCase } from "#routing/rules/path-case.ts";
import {
  isWithin,
  normalizePath,
  normalizeRulePath,
  pathAfterAuthority,
  possibleSegmentsOf,
  withoutTrailingSlash,
} from "#routing/rules/request-path.ts";

export interface LimitPrefix {
  /** The decoded prefix with its case folded, without a trailing slash. */
  readonly key: string;
  readonly lastSegment: string;
}

/** Returns null for a prefix that covers all paths. */
export function limitPrefixOf(written: string): LimitPrefix | null {
  const { key = "", plain = "" } = normalizeRulePath(written) ?? {};
  const lastSegment = foldCase(possibleSegmentsOf(plain).findLast(Boolean) ?? "");
  const prefix = withoutTrailingSlash(foldCase(key));
  return prefix === "" ? null : { key: prefix, lastSegment };
}

export class LimitedPath {
  /** Undefined for an invalid path, which counts against every prefix. */
  readonly #key: string | undefined;
  /** Set only if servers disagree about which segments remain. */
  readonly #segments: ReadonlySet<string> | null;

  constructor(path: string) {
    const normal = normalizePath(path);
    const isDisputed =
      normal !== null &&
      (normal.needsNormalForm || normal.stem !== null || pathAfterAuthority(path) !== null);
    this.#key = normal === null ? undefined : foldCase(normal.key);
    this.#segments = isDisputed ? new Set(possibleSegmentsOf(path).map(foldCase)) : null;
  }

  mayBeWithin({ key, lastSegment }: LimitPrefix): boolean {
    if (this.#key === undefined || isWithin(this.#key, key)) return true;
    return this.#segments?.has(lastSegment) === true;
  }
}
