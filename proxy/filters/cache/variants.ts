/** Selects among the responses for one URL by the request headers in `Vary` (RFC 9111 section 4.1). */
import type { Header, RequestView } from "../../exchange/filter.ts";
import { IDENTITY_HEADERS } from "../../http/core/header-names.ts";
import { HeaderSelector } from "../../http/core/header-selector.ts";
import { detached } from "./stored-response.ts";

/** The header names of one `Vary`. */
export class VaryRule {
  readonly id: string;
  readonly #selector: HeaderSelector;
  readonly #credentials: HeaderSelector;
  readonly #hasEncoding: boolean;

  constructor(written: readonly string[]) {
    // A name that is a substring would keep a long `Vary` alive.
    const names = written.map((name) => detached(name));
    this.id = names.join();
    this.#selector = new HeaderSelector(names);
    this.#credentials = new HeaderSelector(names.filter((one) => !IDENTITY_HEADERS.includes(one)));
    this.#hasEncoding = names.includes("accept-encoding");
  }

  /**
   * Returns the part of the cache key that these headers contribute, as the machine receives them. It adds
   * the client's values if the edge may have acted on them and then removed them: authentication turns any
   * header into an identity, and compression follows `Accept-Encoding`.
   */
  variantOf(
    request: RequestView,
    { isAuthenticated }: { readonly isAuthenticated: boolean },
  ): string {
    if (this.id === "") return "";
    const edited = textOf(request.editedHeaders(this.#selector));
    const consumed = isAuthenticated ? this.#credentials : this.#hasEncoding ? ENCODING : null;
    const received = consumed === null ? edited : textOf(request.receivedHeaders(consumed));
    return received === edited ? `\r${this.id}${edited}` : `\r${this.id}${edited}\r${received}`;
  }
}

/** Returns the rule that has this `id`. */
export function varyRuleOf(id: string): VaryRule {
  return id === "" ? NO_VARY : new VaryRule(id.split(","));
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

export const NO_VARY = new VaryRule([]);
const ENCODING = new HeaderSelector(["accept-encoding"]);
/** The edge writes these headers after the lookup, with values that differ between clients or requests. */
const UNIQUE_TO_REQUEST = ["x-forwarded-for", "forwarded", "x-request-id", "traceparent", "via"];
/** Bounds the work per request that a machine's response can cause. */
const ELEMENTS_MAX = 32;
