/** Selects among the responses for one URL by the request headers in `Vary` (RFC 9111 section 4.1). */
import type { Header, RequestView } from "../../exchange/filter.ts";
import { IDENTITY_HEADERS } from "../../http/core/header-names.ts";
import { HeaderSelector } from "../../http/core/header-selector.ts";
import {
  encodingKeyOf,
  type EncodingMatch,
  encodingMatchOf,
  type EncodingRequest,
} from "./encodings.ts";
import { detached } from "./stored-response.ts";

/** The header names of one `Vary`. */
export class VaryRule {
  readonly id: string;
  readonly #selector: HeaderSelector;
  readonly #credentials: HeaderSelector;
  /** Null unless the response varies by `Accept-Encoding`. */
  readonly #encoding: EncodingMatch | null;

  /** `id` is the result of `varyIdOf`. */
  constructor(id: string) {
    // A name that is a substring would keep a long `Vary` alive.
    this.id = detached(id);
    const [listed = "", encoding = null] = this.id.split(";");
    const names = listed.split(",").filter((name) => name !== "");
    this.#selector = new HeaderSelector(names);
    this.#credentials = new HeaderSelector(names.filter((one) => !IDENTITY_HEADERS.includes(one)));
    this.#encoding = encoding as EncodingMatch | null;
  }

  /**
   * Returns the part of the cache key that these headers contribute, as the machine receives them. It adds
   * an authenticated client's own values, because the edge may have turned any header into an identity.
   */
  variantOf(
    request: RequestView,
    lookup: EncodingRequest & { readonly isAuthenticated: boolean },
  ): string {
    if (this.id === "") return "";
    const encoding = this.#encoding === null ? "" : encodingKeyOf(lookup, this.#encoding);
    const start = `\r${this.id}\r${encoding}`;
    if (this.#selector.names.length === 0) return start;
    const edited = textOf(request.editedHeaders(this.#selector));
    if (!lookup.isAuthenticated) return start + edited;
    const received = textOf(request.receivedHeaders(this.#credentials));
    return received === edited ? start + edited : `${start}${edited}\r${received}`;
  }
}

/** Returns the rule that has this `id`. */
export function varyRuleOf(id: string): VaryRule {
  return id === "" ? NO_VARY : new VaryRule(id);
}

/** Identifies the rule of a response, given the result of `varyNamesOf` and its `Content-Encoding`. */
export function varyIdOf(
  names: readonly string[],
  lookup: EncodingRequest,
  coding: string,
): string {
  const others = names.filter((name) => name !== "accept-encoding");
  if (others.length === names.length) return names.join();
  return `${others.join()};${encodingMatchOf(lookup, coding.toLowerCase())}`;
}

/** Returns the sorted, lower-case names, or null if no other request could match the response. */
export function varyNamesOf(values: readonly string[]): string[] | null {
  const written = values
    .join()
    .toLowerCase()
    .split(",", ELEMENTS_MAX + 1);
  const names = [...new Set(written.map((name) => name.trim()))].filter((name) => name !== "");
  const isUsable = (name: string): boolean =>
    /^[\w.-]{1,64}$/.test(name) && !UNIQUE_TO_REQUEST.includes(name.replaceAll(/[_.]/g, "-"));
  return written.length <= ELEMENTS_MAX && names.every(isUsable) ? names.toSorted() : null;
}

/** The order of different headers does not matter, but that of the lines of one header does. */
function textOf(headers: readonly Header[]): string {
  const sorted = headers.length > 1 ? headers.toSorted(byName) : headers;
  let text = "";
  let lastName = "";
  for (const [name, value] of sorted) {
    text += name === lastName ? `, ${value}` : `\n${name}:${value}`;
    lastName = name;
  }
  return text;
}

function byName([one]: Header, [other]: Header): number {
  return Number(one > other) - Number(one < other);
}

export const NO_VARY = new VaryRule("");
/** The edge writes these headers after the lookup, with values that differ between clients or requests. */
const UNIQUE_TO_REQUEST = ["x-forwarded-for", "forwarded", "x-request-id", "traceparent", "via"];
/** Bounds the work per request that a machine's response can cause. */
const ELEMENTS_MAX = 32;
