/**
 * Parses the Connection header (RFC 9110 section 7.6.1), which controls persistence and upgrades,
 * and lists hop-by-hop headers that must be removed.
 */
import { eachListElement, equalsIgnoringCase, lowerOf, textOf } from "./bytes.ts";
import {
  NAME_END,
  NAME_ID,
  NAME_START,
  STRIDE,
  VALUE_END,
  VALUE_START,
  type HeaderLines,
} from "./header-lines.ts";
import { isNominable } from "./header-names.ts";
import { NAME } from "./header-names.ts";
import type { FramingLine } from "./framing.ts";

/** The parsed Connection and Upgrade headers of one message head. Reusable. */
export class Connection {
  hasClose = false;
  hasKeepAlive = false;
  /** `Connection: upgrade` was listed. */
  hasUpgrade = false;
  /** There is an Upgrade header. */
  namesProtocol = false;
  /** An Upgrade header lists a protocol that carries further HTTP requests. */
  namesHttp = false;
  /** An Upgrade header lists `websocket`. */
  isWebSocket = false;
  /** Total number of elements in all Connection headers. */
  optionCount = 0;
  /**
   * Names other than `close`, `keep-alive` and `upgrade` were listed, so `dropNominated` must be
   * called.
   */
  hasNominations = false;

  reset(): void {
    this.hasClose = false;
    this.hasKeepAlive = false;
    this.hasUpgrade = false;
    this.namesProtocol = false;
    this.namesHttp = false;
    this.isWebSocket = false;
    this.hasNominations = false;
    this.optionCount = 0;
  }

  /** True if the message requests a protocol upgrade on this connection. */
  get isUpgrade(): boolean {
    return this.hasUpgrade && this.namesProtocol && !this.namesHttp;
  }

  /**
   * Parses one Connection header. Returns false if there are more than `OPTIONS_MAX` elements in
   * total.
   */
  take(bytes: Uint8Array, base: number, place: FramingLine): boolean {
    const value = valueOf(base, place);
    // Fast path: the value is almost always just `keep-alive`, `close` or `upgrade`.
    if (this.#takeUsual(bytes, value)) return ++this.optionCount <= OPTIONS_MAX;
    return this.#takeList(bytes, value);
  }

  #takeList(bytes: Uint8Array, list: Range): boolean {
    return eachListElement(bytes, list, (start, end) => {
      if (!this.#takeUsual(bytes, { start, end })) this.hasNominations = true;
      return ++this.optionCount <= OPTIONS_MAX;
    });
  }

  #takeUsual(bytes: Uint8Array, option: Range): boolean {
    if (equalsIgnoringCase(bytes, option, "keep-alive")) this.hasKeepAlive = true;
    else if (equalsIgnoringCase(bytes, option, "close")) this.hasClose = true;
    else if (equalsIgnoringCase(bytes, option, "upgrade")) this.hasUpgrade = true;
    else return false;
    return true;
  }

  /**
   * Parses one Upgrade header. An upgrade to HTTP/2 or to TLS (RFC 2817) is never forwarded, because
   * requests on the upgraded connection would bypass all of the edge's checks.
   */
  takeUpgrade(bytes: Uint8Array, base: number, place: FramingLine): void {
    const list = valueOf(base, place);
    this.namesProtocol = true;
    this.namesHttp ||= CARRIES_HTTP.test(textOf(bytes, list.start, list.end));
    eachListElement(bytes, list, (start, end) => {
      this.isWebSocket ||= equalsIgnoringCase(bytes, { start, end }, "websocket");
      return true;
    });
  }
}

/**
 * Marks the headers that Connection lists as `NAME.nominated`, so that they are dropped. It takes
 * O(listed names x headers) time, so call it only if `hasNominations` is set.
 */
export function dropNominated(bytes: Uint8Array, base: number, lines: HeaderLines): void {
  const { entries, count } = lines;
  for (let index = 0; index < count; index += 1) {
    if (entries[index * STRIDE + NAME_ID] !== NAME.connection) continue;
    eachListElement(bytes, valueOf(base, { lines, index }), (start, end) => {
      for (let other = 0; other < count; other += 1) {
        const line = other * STRIDE;
        if (entries[line + NAME_ID] === NAME.connection) continue;
        if (!isNominable(entries[line + NAME_ID] as number)) continue;
        const nameStart = base + (entries[line + NAME_START] as number);
        const nameEnd = base + (entries[line + NAME_END] as number);
        if (nameEnd - nameStart !== end - start) continue;
        if (isSameName(bytes, nameStart, { start, end })) entries[line + NAME_ID] = NAME.nominated;
      }
      return true;
    });
  }
}

/**
 * Maximum number of Connection elements. Each is compared with every header, so without a limit a
 * 32 KiB head could take milliseconds.
 */
export const OPTIONS_MAX = 64;
/** Some servers search the whole value for `h2c`, so that name counts wherever it appears. */
const CARRIES_HTTP = /h2c|(?:^|[\s,"])(?:h2|http|tls)(?![\w-])/i;

interface Range {
  readonly start: number;
  readonly end: number;
}

function valueOf(base: number, place: FramingLine): Range {
  const line = place.index * STRIDE;
  return {
    start: base + (place.lines.entries[line + VALUE_START] as number),
    end: base + (place.lines.entries[line + VALUE_END] as number),
  };
}

function isSameName(bytes: Uint8Array, at: number, listed: Range): boolean {
  for (let index = 0; index < listed.end - listed.start; index += 1) {
    const left = lowerOf(bytes[at + index] as number);
    if (left !== lowerOf(bytes[listed.start + index] as number)) return false;
  }
  return true;
}
