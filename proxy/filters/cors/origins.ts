/** Parses the origins of a CORS policy, and matches a request's `Origin` against them. */
import type { ValueReader } from "#model/settings/setting-values.ts";

/** Reads an origin into the form that browsers send: lower case, Punycode and no default port. */
export const originPattern: ValueReader<string> = {
  jsonSchema: { type: "string" },
  allowed:
    'an origin without a path, such as "https://app.example.com" or "https://*.example.com", or "*" or "null"',
  read(written) {
    if (typeof written !== "string" || written.length > LENGTH_MAX) return undefined;
    const text = written.trim().toLowerCase();
    if (text === "*" || text === "null") return text;
    const [, scheme, wildcard = "", authority] = PATTERN.exec(text) ?? [];
    // `URL.origin` is "null" for schemes such as `capacitor:`, which apps in a web view have.
    const url = scheme === undefined ? null : URL.parse(`${scheme}://${authority}`);
    if (url === null || !ORIGIN.test(`${scheme}://${url.host}`)) return undefined;
    const origin = `${scheme}://${wildcard}${url.host}`;
    return origin.length <= LENGTH_MAX ? origin : undefined;
  },
};

export class OriginSet {
  readonly allowsAll: boolean;
  readonly #exact = new Set<string>();
  /** The text before and after the `*` of each wildcard. */
  readonly #wildcards: (readonly [start: string, end: string])[] = [];

  /** `patterns` are results of `originPattern`. */
  constructor(patterns: readonly string[]) {
    this.allowsAll = patterns.includes("*");
    for (const pattern of patterns) {
      const [start = "", end] = pattern.split("*");
      if (end === undefined) this.#exact.add(pattern);
      else this.#wildcards.push([start, end]);
    }
  }

  /** Returns the value of `Access-Control-Allow-Origin` for a request's `Origin` headers, or null. */
  allow(values: readonly string[]): string | null {
    if (this.allowsAll) return "*";
    const [origin] = values;
    if (origin === undefined || values.length > 1 || origin.length > LENGTH_MAX) return null;
    if (this.#exact.has(origin)) return origin;
    const isBelow = this.#wildcards.some(
      ([start, end]) =>
        origin.length > start.length + end.length &&
        origin.startsWith(start) &&
        origin.endsWith(end),
    );
    return isBelow && ORIGIN.test(origin) ? origin : null;
  }
}

const PATTERN = /^([a-z][a-z0-9+.-]*):\/\/(\*\.)?([^\s/\\?#@*]+)\/?$/;
const ORIGIN = /^[a-z][a-z0-9+.-]*:\/\/(?:[a-z0-9_.-]+|\[[0-9a-f:]+\])(?::\d{1,5})?$/;
/** Fits a scheme, the longest DNS name and a port. */
const LENGTH_MAX = 300;
