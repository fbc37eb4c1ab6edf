/**
 * Writes request heads for upstreams. It copies the received head as byte ranges, omits headers
 * that must not be forwarded, and adds the proxy's headers (RFC 9110 section 7.6).
 *
 * Nothing is decoded, so lines keep their order, case and bytes. The edge's headers come last.
 */
import { bytesOf, eachListElement, equalsIgnoringCase, IS_REQUEST_ID, textOf } from "./bytes.ts";
import { dropNominated } from "./connection-header.ts";
import {
  appendForwarding,
  putHost,
  translateForwarded,
  writeForwarded,
  writeForwarding,
  type PeerBlock,
} from "./forwarding-lines.ts";
import type { HeadWriter } from "./head-writer.ts";
import { eachLine, NAME_ID, STRIDE, valueRange, type HeaderLines } from "./header-lines.ts";
import { NAME } from "./header-names.ts";
import { METHOD } from "./methods.ts";
import type { RequestHead } from "./request-head.ts";
import { isTraceparent } from "./trace-context.ts";
import { dropHeader } from "./header-edits.ts";

/**
 * Maximum number of bytes that the edge adds to a request head: forwarding headers with an IPv6
 * address, the edge's name, the request ID, Forwarded separators, and copies of Host beyond the
 * second. Other bytes are copied at most twice, so a buffer of `2 * head.length` plus this size is
 * enough.
 */
export const REQUEST_ADDED_BYTES_MAX = 2_048;

/** The inputs of `writeRequestHead` other than the received head. */
interface RequestParts {
  readonly peer: PeerBlock;
  /**
   * The client that a trusted peer has named in another header, or "" for an unknown client. It replaces
   * the received X-Forwarded-For, so that machines and the edges of other regions find the same client.
   */
  readonly namedClient?: string | null;
  /** The request ID to use unless the peer's is kept. */
  readonly freshId: Uint8Array;
  /** The Host value for HTTP/1.0 requests that have none. */
  readonly defaultHost: Uint8Array;
  /**
   * Starts a W3C trace for requests without one. If absent, trace headers are forwarded unchanged.
   */
  readonly traces?: TraceSource | null;
  /** The request was received over HTTP/2 or HTTP/3. */
  readonly isHttp2?: boolean;
  readonly isHttp3?: boolean;
  /** Whether to add a Via header. Defaults to the writer's `sendsVia`. */
  readonly hasVia?: boolean | undefined;
  /** Header lines from the app's settings, each ending in CRLF. */
  readonly appLines?: Uint8Array;
  /** Header lines that are written before `appLines`. */
  readonly pinnedLines?: Uint8Array;
  /** Replaces the path and query, unless it is empty. */
  readonly newTarget?: string;
  /** Length of a chunked body that has been decoded, and is sent with a Content-Length. Otherwise -1. */
  readonly decodedLength?: number;
}

/** Generates `traceparent` values. The returned bytes are valid until the next call. */
export interface TraceSource {
  next(): Uint8Array;
}

/** Writes a request head for an upstream. The version is always HTTP/1.1. */
export function writeRequestHead(out: HeadWriter, head: RequestHead, parts: RequestParts): void {
  const { lines, target } = head;
  let from = writeRequestLine(out, head, parts.newTarget ?? "");
  if (head.connection.hasNominations) dropNominated(out.source, out.base, lines);
  const { decodedLength = -1, traces = null } = parts;
  if (decodedLength >= 0)
    dropHeader(lines, { bytes: out.source, start: out.base }, "transfer-encoding");
  const hasTrace = traces === null || keepsTrace(out, lines);
  let idLine = -1;
  let hasForwarding = false;
  let takesTrailers = false;
  for (let index = 0; index < lines.count; index += 1) {
    const name = lines.entries[index * STRIDE + NAME_ID] as number;
    if (name === NAME.other || !isDroppedFromRequest(name, head)) continue;
    if (isKept(name, parts.peer, hasTrace)) continue;
    if (name === NAME.xRequestId) idLine = idLine === -1 ? index : -2;
    else if (name === NAME.te) takesTrailers ||= listsTrailers(out, lines, index);
    else if (name >= NAME.xForwardedFor && name <= NAME.xForwardedPort) hasForwarding = true;
    out.copy(from, lines.entries[index * STRIDE] as number);
    from = lines.lineEnd(index);
  }
  out.copy(from, lines.end);
  if (decodedLength >= 0) out.text(`content-length: ${decodedLength}\r\n`);
  if (parts.peer.isEdge !== true) writeClientHeaders(out, head, parts, hasForwarding);
  if (!hasTrace && traces !== null) out.line(TRACEPARENT, traces.next());
  if (target.isAbsolute) putHost(out, target, HOST);
  else if (target.hostEnd === target.hostStart) out.line(HOST, parts.defaultHost);
  if (head.maxForwards > 0) out.text(`max-forwards: ${head.maxForwards - 1}\r\n`);
  if (head.connection.isUpgrade && head.minor === 1) out.all(CONNECTION_UPGRADE);
  else if (takesTrailers) out.all(TE_TRAILERS);
  if (parts.pinnedLines !== undefined) out.all(parts.pinnedLines);
  if (parts.appLines !== undefined) out.all(parts.appLines);
  if (parts.hasVia ?? out.sendsVia)
    out.all(
      out.via[parts.isHttp3 === true ? 3 : parts.isHttp2 === true ? 2 : (head.minor as 0 | 1)],
    );
  if (head.namesProxies) extendCdnLoop(out, lines);
  else out.all(out.cdnLoop);
  putRequestId(out, { lines, index: idLine }, parts);
  out.all(HEAD_END);
}

/** Writes the request line if it differs from the received one. Returns the offset to copy from next. */
function writeRequestLine(out: HeadWriter, head: RequestHead, newTarget: string): number {
  const { lines, target } = head;
  if (!target.isAbsolute && head.minor === 1 && newTarget === "") return head.lineStart;
  out.copy(head.lineStart, head.methodEnd + 1);
  if (newTarget === "") {
    if (target.lacksPath) out.all(isForServer(head) ? ASTERISK : ROOT);
    out.copy(target.pathStart, target.pathEnd);
  } else out.text(newTarget);
  out.all(REQUEST_VERSION);
  return lines.count > 0 ? (lines.entries[0] as number) : lines.end;
}

/** Returns the target in the form in which it is written. The head must begin at offset 0. */
export function targetTextOf(head: RequestHead, bytes: Uint8Array): string {
  const { lacksPath, pathStart, pathEnd } = head.target;
  const rest = textOf(bytes, pathStart, pathEnd);
  if (!lacksPath) return rest;
  return isForServer(head) ? "*" : `/${rest}`;
}

function writeClientHeaders(
  out: HeadWriter,
  head: RequestHead,
  { peer, namedClient = null }: RequestParts,
  hasForwarding: boolean,
): void {
  const client = namedClient === "" ? "unknown" : namedClient;
  if (hasForwarding && peer.isTrusted) appendForwarding(out, head, peer, client);
  else if (!peer.isTrusted || !translateForwarded(out, head, peer, client)) {
    writeForwarding(out, head, peer, client);
  }
  if (peer.writesForwarded) writeForwarded(out, head, peer, client);
}

/**
 * Returns true for `OPTIONS http://host`, which refers to the server rather than to `/` (RFC 9112
 * section 3.2.4).
 */
function isForServer({ method, target }: RequestHead): boolean {
  return method === METHOD.options && target.pathStart === target.pathEnd;
}

/**
 * Writes all CDN-Loop entries as one line. Some apps forward only one line of each header, and the count of
 * passes would then never rise.
 */
function extendCdnLoop(out: HeadWriter, lines: HeaderLines): void {
  out.all(CDN_LOOP);
  eachLine(lines, NAME.cdnLoop, (index) => {
    const { start, end } = valueRange(out.base, lines, index);
    if (start === end) return;
    out.value(lines, index);
    out.all(LIST_COMMA);
  });
  out.put(out.cdnLoop, CDN_LOOP.length, out.cdnLoop.length);
}

function isDroppedFromRequest(name: number, head: RequestHead): boolean {
  switch (name) {
    case NAME.contentLength:
    case NAME.transferEncoding:
    case NAME.via:
    case NAME.date:
    case NAME.trailer:
    // Proxy credentials are forwarded. Patina does not use proxy authentication, so they are meant
    // for an upstream proxy that returned 407.
    case NAME.proxyAuthenticate:
    case NAME.credentials:
      return false;
    case NAME.maxForwards:
      return head.maxForwards >= 0;
    case NAME.host:
      return head.target.isAbsolute;
    case NAME.upgrade:
      return !head.connection.isUpgrade || head.minor === 0;
    case NAME.expect:
      return head.minor === 0;
    default:
      return true;
  }
}

/**
 * Returns true if a header that is normally dropped is kept, because of the peer's trust level or a
 * valid trace.
 */
function isKept(name: number, peer: PeerBlock, hasTrace: boolean): boolean {
  switch (name) {
    case NAME.traceparent:
    case NAME.tracestate:
      return hasTrace;
    case NAME.xForwardedFor:
    case NAME.xForwardedProto:
    case NAME.xForwardedHost:
    case NAME.xForwardedPort:
    case NAME.replay:
      return peer.isEdge === true;
    case NAME.forwarded:
      return peer.isTrusted && (peer.isEdge === true || !peer.writesForwarded);
    case NAME.xForwardedOther:
    case NAME.xRealIp:
    case NAME.flyProxy:
    case NAME.patinaError:
    case NAME.steering:
      return peer.isTrusted;
    default:
      return false;
  }
}

/**
 * Returns true if there is exactly one traceparent and it is valid. Otherwise tracestate must be
 * dropped too.
 */
function keepsTrace(out: HeadWriter, lines: HeaderLines): boolean {
  let valid = 0;
  let all = 0;
  eachLine(lines, NAME.traceparent, (index) => {
    const { start, end } = valueRange(out.base, lines, index);
    valid += isTraceparent(out.source, start, end) ? 1 : 0;
    all += 1;
  });
  return all === 1 && valid === 1;
}

function putRequestId(
  out: HeadWriter,
  line: { readonly lines: HeaderLines; readonly index: number },
  parts: RequestParts,
): void {
  out.all(X_REQUEST_ID);
  out.idStart = out.at;
  if (line.index >= 0 && parts.peer.keepsRequestId && isGoodId(out, line.lines, line.index)) {
    out.value(line.lines, line.index);
  } else out.all(parts.freshId);
  out.idEnd = out.at;
}

function isGoodId(out: HeadWriter, lines: HeaderLines, index: number): boolean {
  const { start, end } = valueRange(out.base, lines, index);
  if (end === start || end - start > REQUEST_ID_BYTES_MAX) return false;
  for (let at = start; at < end; at += 1) {
    if (IS_REQUEST_ID[out.source[at] as number] === 0) return false;
  }
  return true;
}

function listsTrailers(out: HeadWriter, lines: HeaderLines, index: number): boolean {
  return !eachListElement(
    out.source,
    valueRange(out.base, lines, index),
    (start, end) => !equalsIgnoringCase(out.source, { start, end }, "trailers"),
  );
}

/**
 * Maximum length of an incoming request ID. Longer IDs are replaced, because they appear in every
 * response and log line.
 */
const REQUEST_ID_BYTES_MAX = 128;
const ROOT = bytesOf("/");
const ASTERISK = bytesOf("*");
const REQUEST_VERSION = bytesOf(" HTTP/1.1\r\n");
const HOST = bytesOf("host: ");
const CDN_LOOP = bytesOf("cdn-loop: ");
const LIST_COMMA = bytesOf(", ");
const X_REQUEST_ID = bytesOf("x-request-id: ");
const TRACEPARENT = bytesOf("traceparent: ");
const CONNECTION_UPGRADE = bytesOf("connection: upgrade\r\n");
const TE_TRAILERS = bytesOf("te: trailers\r\nconnection: te\r\n");
const HEAD_END = bytesOf("\r\n\r\n");
