/**
 * A strict, resumable parser for request heads, which also interprets their headers.
 *
 * `parse` can be called as bytes arrive and never scans a byte twice. After `DONE`, the fields hold
 * flags and offsets, and no string has been allocated. Offsets are relative to `base`, which is the
 * start of the request line or of the one empty line that may precede it.
 *
 * See RFC 9112 sections 2.2, 3 and 6, and RFC 9110 sections 7.2 (Host) and 10.1.1 (Expect).
 */
import {
  CR,
  decimalOf,
  equalsIgnoringCase,
  IS_TARGET,
  IS_TCHAR,
  LF,
  SPACE,
  textOf,
} from "./bytes.ts";
import { Connection } from "./connection-header.ts";
import { Framing } from "./framing.ts";
import {
  DONE,
  HeaderLines,
  MORE,
  NAME_ID,
  REFUSED,
  STRIDE,
  VALUE_END,
  VALUE_START,
  valueRange,
} from "./header-lines.ts";
import { NAME } from "./header-names.ts";
import { methodOf, METHOD } from "./methods.ts";
import type { RefusalCode } from "./refusal.ts";
import { RequestTarget } from "./request-target.ts";

/** Size limits for one head. */
export interface HeadLimits {
  readonly headBytesMax: number;
  readonly targetBytesMax: number;
  readonly headerLinesMax: number;
  /**
   * Allows TRACE. It is rejected by default, because it can reveal to a script headers that the
   * browser hides.
   */
  readonly passesTrace?: boolean;
}

/**
 * The parts of a rejected head that are logged. A field is empty if the parser did not reach it.
 */
export interface HeadQuote {
  readonly method: string;
  /** The target, truncated to `QUOTED_BYTES_MAX`. */
  readonly target: string;
  /** The unvalidated host, without its port. */
  readonly host: string;
}

const BEFORE = 0;
const BEFORE_LINE_FEED = 1;
const IN_METHOD = 2;
const IN_TARGET = 3;
const IN_VERSION = 4;
const VERSION_LINE_FEED = 5;
const IN_LINES = 6;

/** Parses and holds one request head. It can be reused after `reset`. */
export class RequestHead {
  readonly lines: HeaderLines;
  readonly framing = new Framing();
  readonly connection = new Connection();
  /** The normalized host and target. */
  readonly target = new RequestTarget();
  /** Offset of the request line: 0, or 2 after an empty line. */
  lineStart = 0;
  methodEnd = 0;
  /** The method's ID, or `METHOD.other` for an extension method. */
  method: number = METHOD.other;
  targetEnd = 0;
  /** Minor HTTP version: 0 or 1. */
  minor = 1;
  /** The request has `Expect: 100-continue`. Always false for HTTP/1.0. */
  expectsContinue = false;
  /** The request has a Via or CDN-Loop header, so it needs a loop check. */
  namesProxies = false;
  /**
   * Max-Forwards of an OPTIONS or TRACE request (RFC 9110 section 7.6.2). At 0 the edge responds
   * itself. It is -1 if there is no limit, and for other methods.
   */
  maxForwards = -1;
  /** Length of the head, including the final CRLF. Valid after `DONE`. */
  length = 0;
  refusal: RefusalCode = "HEAD_SYNTAX";

  readonly #limits: HeadLimits;
  #phase = BEFORE;
  #at = 0;

  constructor(limits: HeadLimits) {
    this.#limits = limits;
    this.lines = new HeaderLines(limits.headerLinesMax);
  }

  /** True if the client wants to keep the connection open after this request. */
  get isPersistent(): boolean {
    if (this.connection.hasClose) return false;
    return this.minor === 1 || this.connection.hasKeepAlive;
  }

  /** True if nothing has been received except the empty line that may precede a request. */
  get isBlank(): boolean {
    return this.#phase < IN_METHOD || this.#at === this.lineStart;
  }

  reset(): void {
    this.refusal = "HEAD_SYNTAX";
    this.#phase = BEFORE;
    this.#at = 0;
    this.lineStart = 0;
  }

  /**
   * Resumes parsing the head that starts at `base`, up to `end`. Returns `MORE`, `DONE` or
   * `REFUSED`.
   */
  parse(bytes: Uint8Array, base: number, end: number): number {
    const limit = base + this.#limits.headBytesMax;
    const last = end > limit ? limit : end;
    if (this.#phase !== IN_LINES) {
      const verdict = this.#parseLine(bytes, base, last);
      if (verdict === REFUSED) return REFUSED;
      if (verdict === MORE) return end > limit ? this.#refuse("HEAD_TOO_LARGE") : MORE;
    }
    const verdict = this.lines.scan(bytes, base, last);
    if (verdict === DONE) {
      this.length = this.lines.offset;
      return this.#interpret(bytes, base);
    }
    if (verdict === REFUSED) return this.#refuse(this.lines.refusal);
    return end > limit ? this.#refuse("HEAD_TOO_LARGE") : MORE;
  }

  /**
   * Returns the method, target and host for logging, even from an incomplete head. Avoid it on the
   * hot path.
   */
  quote(bytes: Uint8Array, base: number): HeadQuote {
    // Until the parser has read the whole target, `targetEnd` may be left over from an earlier
    // head.
    const hasTarget = this.#phase >= IN_VERSION || this.refusal === "REQUEST_TARGET_TOO_LONG";
    if (!hasTarget) return { method: "", target: "", host: "" };
    const targetStart = this.methodEnd + 1;
    const targetEnd = Math.min(this.targetEnd, targetStart + QUOTED_BYTES_MAX);
    return {
      method: textOf(bytes, base + this.lineStart, base + this.methodEnd),
      target: textOf(bytes, base + targetStart, base + targetEnd),
      host: this.#phase === IN_LINES ? this.#quotedHost(bytes, base) : "",
    };
  }

  #quotedHost(bytes: Uint8Array, base: number): string {
    const { entries, count } = this.lines;
    for (let line = 0; line < count * STRIDE; line += STRIDE) {
      if (entries[line + NAME_ID] !== NAME.host) continue;
      const start = base + (entries[line + VALUE_START] as number);
      const end = base + (entries[line + VALUE_END] as number);
      const text = textOf(bytes, start, Math.min(end, start + QUOTED_BYTES_MAX));
      return text.replace(/:\d*$/, "");
    }
    return "";
  }

  #parseLine(bytes: Uint8Array, base: number, end: number): number {
    let at = base + this.#at;
    while (at < end) {
      switch (this.#phase) {
        case BEFORE:
          if (bytes[at] === CR && this.lineStart === 0) {
            this.#phase = BEFORE_LINE_FEED;
            at += 1;
          } else this.#phase = IN_METHOD;
          break;
        case BEFORE_LINE_FEED:
          if (bytes[at] !== LF) return this.#refuse("HEAD_BARE_CR");
          at += 1;
          this.lineStart = at - base;
          this.#phase = IN_METHOD;
          break;
        case IN_METHOD:
          while (at < end && IS_TCHAR[bytes[at] as number] === 1) at += 1;
          this.methodEnd = at - base;
          if (this.methodEnd - this.lineStart > METHOD_BYTES_MAX) {
            return this.#refuse("REQUEST_LINE");
          }
          if (at === end) break;
          if (bytes[at] !== SPACE || this.methodEnd === this.lineStart) {
            return this.#refuse("REQUEST_LINE");
          }
          at += 1;
          this.#phase = IN_TARGET;
          break;
        case IN_TARGET:
          while (at < end && IS_TARGET[bytes[at] as number] === 1) at += 1;
          this.targetEnd = at - base;
          if (this.targetEnd - this.methodEnd - 1 > this.#limits.targetBytesMax) {
            return this.#refuse("REQUEST_TARGET_TOO_LONG");
          }
          if (at === end) break;
          if (bytes[at] !== SPACE || this.targetEnd === this.methodEnd + 1) {
            return this.#refuse("REQUEST_LINE");
          }
          at += 1;
          this.#phase = IN_VERSION;
          break;
        case IN_VERSION: {
          const from = base + this.targetEnd + 1;
          if (end - from < VERSION.length + 1) return this.#pause(MORE, at - base);
          if (!this.#takeVersion(bytes, from)) return REFUSED;
          at = from + VERSION.length + 1;
          this.#phase = VERSION_LINE_FEED;
          break;
        }
        case VERSION_LINE_FEED: {
          const from = base + this.targetEnd + 1 + VERSION.length + 1;
          if (end - from < 2) return this.#pause(MORE, at - base);
          return this.#endLine(bytes, from, base);
        }
        default:
          return DONE;
      }
    }
    return this.#pause(MORE, at - base);
  }

  #takeVersion(bytes: Uint8Array, from: number): boolean {
    for (let index = 0; index < VERSION.length; index += 1) {
      if (bytes[from + index] === VERSION.charCodeAt(index)) continue;
      // `HTTP/2.0` is an unsupported version. Anything else at this position is not a version at
      // all.
      const isVersion = index === MAJOR_AT && isDigit(bytes[from + index]);
      const isHttp = index > 0 || this.#deservesResponse(bytes, from - this.targetEnd - 1);
      this.#refuse(isVersion ? "REQUEST_VERSION" : isHttp ? "REQUEST_LINE" : "REQUEST_PROTOCOL");
      return false;
    }
    const digit = bytes[from + VERSION.length] as number;
    if (!isDigit(digit)) {
      this.#refuse("REQUEST_LINE");
      return false;
    }
    if (digit > 0x31) {
      this.#refuse("REQUEST_VERSION");
      return false;
    }
    this.minor = digit - 0x30;
    return true;
  }

  /**
   * Returns true if a non-HTTP request still deserves an error response: it has a known method, or
   * it is an unexpected PROXY header, where the response helps the operator to fix the load
   * balancer.
   */
  #deservesResponse(bytes: Uint8Array, base: number): boolean {
    const start = base + this.lineStart;
    const end = base + this.methodEnd;
    return methodOf(bytes, start, end) !== METHOD.other || textOf(bytes, start, end) === "PROXY";
  }

  #endLine(bytes: Uint8Array, from: number, base: number): number {
    if (bytes[from] !== CR) {
      return this.#refuse(bytes[from] === LF ? "HEAD_BARE_LF" : "REQUEST_LINE");
    }
    if (bytes[from + 1] !== LF) return this.#refuse("HEAD_BARE_CR");
    this.#phase = IN_LINES;
    this.lines.reset(from + 2 - base);
    return DONE;
  }

  /** Interprets and validates the headers that the proxy acts on, in a single pass. */
  #interpret(bytes: Uint8Array, base: number): number {
    const { lines, framing, connection } = this;
    this.method = methodOf(bytes, base + this.lineStart, base + this.methodEnd);
    this.expectsContinue = false;
    this.namesProxies = false;
    this.maxForwards = -1;
    framing.reset();
    connection.reset();
    let hostLine = -1;
    for (let index = 0; index < lines.count; index += 1) {
      const name = lines.entries[index * STRIDE + NAME_ID] as number;
      if (name === NAME.other) continue;
      if (name === NAME.host) {
        if (hostLine >= 0) return this.#refuse("REQUEST_HOST_DUPLICATE");
        hostLine = index;
      } else if (name === NAME.contentLength || name === NAME.transferEncoding) {
        const refusal = framing.take(bytes, base, { lines, index });
        if (refusal !== null) return this.#refuse(refusal);
      } else if (name === NAME.connection) {
        if (!connection.take(bytes, base, { lines, index })) return this.#refuse("HEAD_CONNECTION");
      } else if (name === NAME.upgrade) connection.takeUpgrade(bytes, base, { lines, index });
      else if (name === NAME.via || name === NAME.cdnLoop) this.namesProxies = true;
      else if (name === NAME.maxForwards) this.#takeMaxForwards(bytes, base, index);
      else if (name === NAME.expect && !this.#takeExpect(bytes, base, index)) return REFUSED;
    }
    if (framing.isChunked && this.minor === 0) return this.#refuse("FRAMING_CODING");
    const isTraced = this.method === METHOD.trace && this.#limits.passesTrace !== true;
    if (this.method === METHOD.connect || isTraced) return this.#refuse("REQUEST_METHOD_REFUSED");
    if (hostLine < 0 && this.minor === 1) return this.#refuse("REQUEST_HOST_MISSING");
    const refusal = this.target.take(bytes, base, { head: this, hostLine });
    return refusal === null ? DONE : this.#refuse(refusal);
  }

  #takeExpect(bytes: Uint8Array, base: number, index: number): boolean {
    // RFC 9110 section 10.1.1: an HTTP/1.0 client's expectation is ignored.
    if (this.minor === 0) return true;
    const start = base + (this.lines.entries[index * STRIDE + VALUE_START] as number);
    const end = base + (this.lines.entries[index * STRIDE + VALUE_END] as number);
    // Require exactly one expectation, because servers disagree about empty or repeated ones.
    const isKnown = !this.expectsContinue && equalsIgnoringCase(bytes, { start, end }, CONTINUE);
    if (!isKnown) this.#refuse("REQUEST_EXPECT");
    this.expectsContinue = isKnown;
    return isKnown;
  }

  /**
   * Parses Max-Forwards. A non-numeric value is forwarded unchanged, and the lowest of several
   * values wins.
   */
  #takeMaxForwards(bytes: Uint8Array, base: number, index: number): void {
    if (this.method !== METHOD.options && this.method !== METHOD.trace) return;
    const { start, end } = valueRange(base, this.lines, index);
    const count = decimalOf(bytes, start, end);
    if (count < 0) return;
    this.maxForwards = this.maxForwards < 0 ? count : Math.min(count, this.maxForwards);
  }

  #pause(verdict: number, at: number): number {
    this.#at = at;
    return verdict;
  }

  #refuse(code: RefusalCode): number {
    this.refusal = code;
    return REFUSED;
  }
}

function isDigit(byte: number | undefined): boolean {
  return byte !== undefined && byte >= 0x30 && byte <= 0x39;
}

const CONTINUE = "100-continue";
const QUOTED_BYTES_MAX = 256;
const VERSION = "HTTP/1.";
/** Index of the major version within `VERSION`. */
const MAJOR_AT = 5;
/** Maximum method length. The longest registered method, UPDATEREDIRECTREF, has 17 bytes. */
const METHOD_BYTES_MAX = 32;
