/**
 * Translates the header fields of an HTTP/2 request into an equivalent HTTP/1.1 request head. The
 * HTTP/1.1 parser then validates that head, so this file checks only the rules specific to HTTP/2
 * (RFC 9113 sections 8.2 and 8.3).
 *
 * An extended CONNECT (RFC 8441) becomes an HTTP/1.1 upgrade request.
 */
import {
  bytesOf,
  COLON,
  decimalOf,
  equalsIgnoringCase,
  lowerOf,
  SEMICOLON,
  SLASH,
  startsIgnoringCase,
  textOf,
} from "../../http/core/bytes.ts";
import { HeadWriter } from "../../http/core/head-writer.ts";
import { NAME, nameOf } from "../../http/core/header-names.ts";
import { FIELD_STRIDE, type FieldBlock } from "./hpack/field-block.ts";

/** How the request body is framed in HTTP/1.1. */
export const REQUEST_BODY = {
  none: 0,
  /** The body is passed through unchanged, and Content-Length gives its size. */
  length: 1,
  chunked: 2,
  /** There is no body. The stream carries another protocol in both directions. */
  tunnel: 3,
} as const;

/** A reusable builder of request heads. Its result is valid until the next call to `compose`. */
export class Http1Request {
  /** One of `REQUEST_BODY`. */
  body: number = REQUEST_BODY.none;
  /**
   * The content type is `application/grpc` or a subtype, but not gRPC-Web. Such clients expect
   * errors in `grpc-status`.
   */
  isGrpc = false;
  /** The client's `grpc-timeout` in milliseconds, or `Infinity` if it sent none. */
  timeoutMs = Infinity;
  /** The protocol and the `Sec-WebSocket-Key` of an extended CONNECT request; null for other requests. */
  upgrade: { readonly protocol: string; readonly key: string } | null = null;
  readonly out = new HeadWriter("", false);
  readonly #allocate: (length: number) => Uint8Array;

  readonly #pseudo: Int32Array = new Int32Array(PSEUDO.length * 2);
  #expectsBody = false;

  /** `allocate` provides the buffer for heads, which is reused between requests. */
  constructor(allocate: (length: number) => Uint8Array) {
    this.#allocate = allocate;
  }

  /** The buffer that holds the head, which ends at `out.at`. */
  get head(): Uint8Array {
    return this.out.target;
  }

  /**
   * Builds the head, or returns false if the request is malformed. `isLast` means that the request
   * has no body. `newKey` generates a `Sec-WebSocket-Key`, which HTTP/2 clients do not send.
   */
  compose(fields: FieldBlock, isLast: boolean, newKey: () => string): boolean {
    if (fields.isMalformed) return false;
    const { out } = this;
    const room = fields.end * 2 + ADDED_BYTES_MAX;
    if (out.target.length < room) out.target = this.#allocate(room);
    out.source = fields.bytes;
    out.base = 0;
    out.at = 0;
    const first = this.#readPseudo(fields);
    if (first < 0) return false;
    const isTunnel = this.#hasPseudo(PROTOCOL);
    if (!this.#putRequestLine(isTunnel)) return false;
    if (!this.#putFields(fields, first, { isLast, isTunnel })) return false;
    this.upgrade = isTunnel ? { protocol: this.#textOf(PROTOCOL), key: newKey() } : null;
    if (this.upgrade !== null) out.text(`${WEBSOCKET_KEY}: ${this.upgrade.key}\r\n`);
    out.endLine();
    return true;
  }

  /** Reads the pseudo-headers and returns their number, or -1 if one is unknown or duplicated. */
  #readPseudo({ bytes, count, entries }: FieldBlock): number {
    // A loop is faster than `fill`, which calls into the V8 runtime.
    for (let at = 0; at < this.#pseudo.length; at += 1) this.#pseudo[at] = -1;
    for (let index = 0; index < count; index += 1) {
      const field = index * FIELD_STRIDE;
      const start = entries[field] as number;
      if (bytes[start] !== COLON) return index;
      const which = indexIn(PSEUDO, bytes, start + 1, entries[field + 1] as number);
      if (which < 0 || this.#hasPseudo(which)) return -1;
      this.#pseudo[which * 2] = entries[field + 2] as number;
      this.#pseudo[which * 2 + 1] = entries[field + 3] as number;
    }
    return count;
  }

  #hasPseudo(which: number): boolean {
    return (this.#pseudo[which * 2] as number) >= 0;
  }

  #textOf(which: number): string {
    const [start = 0, end = 0] = this.#pseudo.subarray(which * 2);
    return textOf(this.out.source, start, end);
  }

  #putPseudo(which: number): void {
    this.out.copy(this.#pseudo[which * 2] as number, this.#pseudo[which * 2 + 1] as number);
  }

  #putRequestLine(isTunnel: boolean): boolean {
    const { out } = this;
    const start = this.#pseudo[METHOD * 2] as number;
    const method = indexIn(METHODS, out.source, start, this.#pseudo[METHOD * 2 + 1] as number);
    const isConnect = method === 0;
    this.#expectsBody = method > 0;
    if (isTunnel && !isConnect) return false;
    // A plain CONNECT has no path or scheme. It is rejected later because of its method.
    if (isConnect && !isTunnel) {
      if (this.#hasPseudo(PATH) || this.#hasPseudo(SCHEME) || !this.#hasPseudo(AUTHORITY))
        return false;
      out.all(CONNECT_LINE);
    } else {
      if (start < 0 || !this.#hasPseudo(SCHEME) || !this.#isPath()) return false;
      if (isTunnel) out.all(GET);
      else this.#putPseudo(METHOD);
      out.all(BLANK);
      this.#putPseudo(PATH);
    }
    out.all(VERSION);
    if (!this.#hasPseudo(AUTHORITY)) return true;
    out.all(HOST);
    this.#putPseudo(AUTHORITY);
    out.endLine();
    return true;
  }

  /**
   * Returns true if `:path` starts with a slash or is `*`. An absolute URI could contradict
   * `:authority`.
   */
  #isPath(): boolean {
    const start = this.#pseudo[PATH * 2] as number;
    const end = this.#pseudo[PATH * 2 + 1] as number;
    if (start < 0 || end <= start) return false;
    const { source } = this.out;
    return source[start] === SLASH || (source[start] === ASTERISK && end === start + 1);
  }

  #putFields(
    fields: FieldBlock,
    first: number,
    { isLast, isTunnel }: { readonly isLast: boolean; readonly isTunnel: boolean },
  ): boolean {
    const { out } = this;
    const { bytes, count, entries } = fields;
    let from = first < count ? (entries[first * FIELD_STRIDE] as number) : fields.end;
    let cookies = 0;
    let hasLength = false;
    this.isGrpc = false;
    this.timeoutMs = Infinity;
    for (let index = first; index < count; index += 1) {
      const field = index * FIELD_STRIDE;
      const start = entries[field] as number;
      const nameEnd = entries[field + 1] as number;
      const value = { start: entries[field + 2] as number, end: entries[field + 3] as number };
      if (bytes[start] === COLON) return false;
      const length = nameEnd - start;
      let isDropped = false;
      if (length === COOKIE.length && equalsIgnoringCase(bytes, { start, end: nameEnd }, COOKIE)) {
        cookies += 1;
        isDropped = true;
      } else {
        switch (nameOf(bytes, start, nameEnd)) {
          case NAME.connection:
          case NAME.keepAlive:
          case NAME.proxyConnection:
          case NAME.transferEncoding:
          case NAME.upgrade:
            return false;
          case NAME.te:
            if (!equalsIgnoringCase(bytes, value, "trailers")) return false;
            break;
          case NAME.host:
            if (!this.#isAuthority(value)) return false;
            isDropped = this.#hasPseudo(AUTHORITY);
            break;
          case NAME.contentLength:
            hasLength = true;
            // A tunnel has no body, so Content-Length does not apply.
            isDropped = isTunnel;
            break;
          default:
            isDropped =
              isTunnel && equalsIgnoringCase(bytes, { start, end: nameEnd }, WEBSOCKET_KEY);
            // `content-type` and `grpc-timeout` have the same length.
            if (length === CONTENT_TYPE.length)
              this.#readGrpcHeader({ start, end: nameEnd }, value);
        }
      }
      if (!isDropped) continue;
      out.copy(from, start);
      from = value.end + 2;
    }
    out.copy(from, fields.end);
    if (cookies > 0) this.#putCookies(fields, first);
    this.#putFraming({ isLast, isTunnel, hasLength });
    return true;
  }

  /** Joins all cookie fields into one header line (RFC 9113 section 8.2.3). */
  #putCookies({ bytes, count, entries }: FieldBlock, first: number): void {
    const { out } = this;
    let separator = COOKIE_LINE;
    for (let index = first; index < count; index += 1) {
      const field = index * FIELD_STRIDE;
      const range = { start: entries[field] as number, end: entries[field + 1] as number };
      if (!equalsIgnoringCase(bytes, range, COOKIE)) continue;
      out.all(separator);
      separator = COOKIE_SEPARATOR;
      out.copy(entries[field + 2] as number, entries[field + 3] as number);
    }
    out.endLine();
  }

  #putFraming(request: {
    readonly isLast: boolean;
    readonly isTunnel: boolean;
    readonly hasLength: boolean;
  }): void {
    const { out } = this;
    if (request.isTunnel) {
      this.body = REQUEST_BODY.tunnel;
      out.all(UPGRADE);
      this.#putPseudo(PROTOCOL);
      out.endLine();
    } else if (request.isLast) {
      this.body = REQUEST_BODY.none;
      // Some HTTP/1.1 servers require an explicit zero length (RFC 9110 section 8.6).
      if (this.#expectsBody && !request.hasLength) out.all(NO_BODY);
    } else if (request.hasLength) this.body = REQUEST_BODY.length;
    else {
      this.body = REQUEST_BODY.chunked;
      out.all(CHUNKED);
    }
  }

  /** Returns true if the Host value matches `:authority`, or if there is no `:authority`. */
  #isAuthority({ start, end }: Range): boolean {
    const [from = -1, to = -1] = [this.#pseudo[AUTHORITY * 2], this.#pseudo[AUTHORITY * 2 + 1]];
    if (from < 0) return true;
    const { source } = this.out;
    if (to - from !== end - start) return false;
    for (let index = 0; index < end - start; index += 1) {
      if (lowerOf(source[from + index] as number) !== lowerOf(source[start + index] as number))
        return false;
    }
    return true;
  }

  #readGrpcHeader(name: Range, value: Range): void {
    const { source } = this.out;
    if (equalsIgnoringCase(source, name, GRPC_TIMEOUT)) return this.#readTimeout(value);
    if (!equalsIgnoringCase(source, name, CONTENT_TYPE)) return;
    if (value.end - value.start < GRPC.length || !startsIgnoringCase(source, value.start, GRPC))
      return;
    const next = value.start + GRPC.length;
    this.isGrpc = next === value.end || source[next] === PLUS || source[next] === SEMICOLON;
  }

  /** Parses `grpc-timeout`, which is up to eight digits and a unit, such as `100m`. */
  #readTimeout(value: Range): void {
    const { source } = this.out;
    const unit = UNITS_MS[String.fromCharCode(source[value.end - 1] ?? 0)];
    const count = decimalOf(source, value.start, value.end - 1);
    if (unit === undefined || count < 0 || value.end - value.start > TIMEOUT_BYTES_MAX) return;
    this.timeoutMs = count * unit;
  }
}

/** Returns the index of the lower-case name that a range equals, ignoring case, or -1. */
function indexIn(names: readonly string[], bytes: Uint8Array, start: number, end: number): number {
  for (let index = 0; index < names.length; index += 1) {
    const name = names[index] as string;
    if (name.length === end - start && startsIgnoringCase(bytes, start, name)) return index;
  }
  return -1;
}

interface Range {
  readonly start: number;
  readonly end: number;
}

/** Pseudo-headers without their colon, in the order of the constants below. */
const PSEUDO = ["method", "scheme", "authority", "path", "protocol"] as const;
const METHOD = PSEUDO.indexOf("method");
const SCHEME = PSEUDO.indexOf("scheme");
const AUTHORITY = PSEUDO.indexOf("authority");
const PATH = PSEUDO.indexOf("path");
const PROTOCOL = PSEUDO.indexOf("protocol");
/**
 * Maximum size of the text added to the fields. The buffer also has space for two copies of each
 * field.
 */
const ADDED_BYTES_MAX = 256;
const ASTERISK = 0x2a;
const PLUS = 0x2b;
const COOKIE = "cookie";
const WEBSOCKET_KEY = "sec-websocket-key";
const CONTENT_TYPE = "content-type";
const GRPC_TIMEOUT = "grpc-timeout";
const GRPC = "application/grpc";
/** Eight digits and the unit. */
const TIMEOUT_BYTES_MAX = 9;
const UNITS_MS: Readonly<Record<string, number>> = {
  H: 3_600_000,
  M: 60_000,
  S: 1_000,
  m: 1,
  u: 0.001,
  n: 0.000_001,
};
const BLANK = bytesOf(" ");
const VERSION = bytesOf(" HTTP/1.1\r\n");
const CONNECT_LINE = bytesOf("CONNECT /");
const GET = bytesOf("GET");
const HOST = bytesOf("host: ");
const COOKIE_LINE = bytesOf("cookie: ");
const COOKIE_SEPARATOR = bytesOf("; ");
/** CONNECT, followed by the methods that usually have a body. */
const METHODS = ["connect", "post", "put", "patch"] as const;
const NO_BODY = bytesOf("content-length: 0\r\n");
const CHUNKED = bytesOf("transfer-encoding: chunked\r\n");
const UPGRADE = bytesOf("connection: upgrade\r\nupgrade: ");
