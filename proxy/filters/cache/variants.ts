/** Selects among the responses for one URL by the request headers in `Vary` (RFC 9111 section 4.1). */
import type { Header, RequestView } from "../../exchange/filter.ts";
import { HeaderSelector } from "../../http/core/header-selector.ts";

/** The header names of one `Vary`. */
export class VaryRule {
  readonly id: string;
  readonly #selector: HeaderSelector;
  readonly #hasEncoding: boolean;

  constructor(names: readonly string[]) {
    this.id = names.join();
    this.#selector = new HeaderSelector(names);
    this.#hasEncoding = names.includes("accept-encoding");
  }

  /** Returns the part of the cache key that these headers contribute, as the machine receives them. */
  variantOf(request: RequestView): string {
    if (this.id === "") return "";
    const variant = `\r${this.id}${textOf(request.editedHeaders(this.#selector))}`;
    // Compression follows the client's header, even if a header rule hides that from the machine.
    return this.#hasEncoding ? `${variant}\r${textOf(request.receivedHeaders(ENCODING))}` : variant;
  }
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
