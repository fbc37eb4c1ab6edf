/** Derives the paths and header keys of a request once, for all of an app's rate limits. */
import { hash } from "node:crypto";
import { pathOf, type RuleRequest } from "#routing/rules/rule-request.ts";
import { LimitedPath, type LimitPrefix } from "./limited-path.ts";

export class LimitedRequest {
  readonly parsed: RuleRequest;
  readonly #upstream: { readonly upstreamTarget: string };
  #paths: readonly LimitedPath[] | null = null;
  #keysByHeader: Map<string, readonly string[]> | null = null;

  constructor(parsed: RuleRequest, upstream: { readonly upstreamTarget: string }) {
    this.parsed = parsed;
    this.#upstream = upstream;
  }

  /** Another app's rule may have rewritten the path, and a replay can restore it, so both paths count. */
  mayBeWithin(prefix: LimitPrefix): boolean {
    if (this.#paths === null) {
      const ofClient = this.parsed.path;
      const ofUpstream = pathOf(this.#upstream.upstreamTarget);
      const paths = ofClient === ofUpstream ? [ofClient] : [ofClient, ofUpstream];
      this.#paths = paths.map((path) => new LimitedPath(path));
    }
    return this.#paths.some((path) => path.mayBeWithin(prefix));
  }

  /** Returns a header's distinct values that are not empty, with a digest in place of each long one. */
  headerKeys(name: string): readonly string[] {
    this.#keysByHeader ??= new Map();
    return this.#keysByHeader.getOrInsertComputed(name, () =>
      [...new Set(this.parsed.header(name))]
        .filter(Boolean)
        .map((value) => (value.length > KEY_LENGTH_MAX ? hash("sha256", value) : value)),
    );
  }
}

/** Each limit hashes its key again in JavaScript, which is too slow for a value of many kilobytes. */
const KEY_LENGTH_MAX = 512;
