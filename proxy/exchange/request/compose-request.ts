/**
 * Writes the request head for the upstream into memory that all requests of a thread share. The head is sent
 * from there, and stays there for retries until the response begins.
 */
import { bytesOf } from "../../http/core/bytes.ts";
import { addsConnectionAuth } from "../../http/core/connection-auth.ts";
import {
  REQUEST_ADDED_BYTES_MAX,
  type TraceSource,
  writeRequestHead,
} from "../../http/core/request-head-writer.ts";
import { dropHeader } from "../../http/core/header-edits.ts";
import { AuthSession } from "../../upstream/auth-sessions.ts";
import type { EngineParts } from "../engine-parts.ts";
import type { ExchangeContext } from "../exchange-context.ts";
import type { HeadEdits } from "../views/head-edits.ts";
import type { ReceivedHead } from "./received-head.ts";
import type { RequestRecord } from "./request-record.ts";
import { type RequestTrace, TRACE_HEADERS } from "./request-trace.ts";

type RequestEdits = HeadEdits & { readonly namedClient: string | null };

/** Writes `record.head`, with room after it to send up to `bodyBytes` of a short body in the same write. */
export function composeRequest(
  context: ExchangeContext,
  received: ReceivedHead,
  edits: RequestEdits,
  bodyBytes: number,
): void {
  const { ids, traces } = context.parts;
  const bodyRoom = Math.min(bodyBytes, FIRST_BODY_BYTES_MAX);
  write(context, { received, edits, bodyRoom, id: ids.next(), traces });
}

/** Replaces the head in `record.head`. Keeps its request ID, its trace, and the body bytes that follow it. */
export function recomposeRequest(
  context: ExchangeContext,
  received: ReceivedHead,
  edits: RequestEdits,
): void {
  const { parts, record } = context;
  commitRequest(parts, record);
  const { head: before, headLength, idStart, idEnd } = record;
  const body = before.subarray(headLength);
  const trace = TRACEPARENT.exec(before.toString("latin1", 0, headLength))?.[1];
  const traces =
    parts.traces && trace !== undefined ? { next: () => bytesOf(trace) } : parts.traces;
  const id = before.subarray(idStart, idEnd);
  write(context, { received, edits, bodyRoom: body.length, id, traces });
  parts.writer.all(body);
  record.head = parts.requestSlab.commit(parts.writer.at);
}

/** Reserves the written head's memory, because it will be used after the current callback. */
export function commitRequest(parts: EngineParts, record: RequestRecord): void {
  const { requestSlab } = parts;
  const end = record.head.byteOffset + record.head.length;
  if (record.head.buffer === requestSlab.bytes.buffer && end > requestSlab.at) {
    requestSlab.at = end;
  }
}

interface HeadSource {
  readonly received: ReceivedHead;
  readonly edits: RequestEdits;
  readonly bodyRoom: number;
  /** The generated request ID, which is used unless the client's own ID is kept. */
  readonly id: Uint8Array;
  readonly traces: TraceSource | null;
}

function write({ client, parts, record }: ExchangeContext, source: HeadSource): void {
  const { received, edits, bodyRoom, id, traces } = source;
  const { writer, requestSlab } = parts;
  const { head } = received;
  // All edges of a platform count as one hop, and the first edge has already decremented
  // Max-Forwards.
  if (client.peer.isEdge === true) head.maxForwards = -1;
  edits.dropFrom(head.lines, received);
  const { trace } = record;
  const pinnedLines = trace === null ? edits.pinnedLines : replaceTraceLines(source, trace);
  const appLines = edits.lines;
  if (addsConnectionAuth(pinnedLines) || addsConnectionAuth(appLines))
    record.authSession ??= AuthSession.forOneRequest();
  const addedBytes =
    REQUEST_ADDED_BYTES_MAX + pinnedLines.length + appLines.length + record.upstreamTarget.length;
  requestSlab.reserve(head.length * 2 + addedBytes + bodyRoom);
  writer.source = received.bytes;
  writer.base = 0;
  writer.target = requestSlab.bytes;
  writer.at = requestSlab.at;
  writeRequestHead(writer, head, {
    peer: client.peer,
    namedClient: edits.namedClient,
    freshId: id,
    defaultHost: DEFAULT_HOST,
    traces: trace === null ? traces : null,
    isHttp2: record.isHttp2,
    isHttp3: record.isHttp3,
    hasVia: record.policy.hasVia,
    pinnedLines,
    appLines,
    newTarget: record.upstreamTarget,
    decodedLength: record.decodedLength,
  });
  record.idStart = writer.idStart - requestSlab.at;
  record.idEnd = writer.idEnd - requestSlab.at;
  record.headLength = writer.at - requestSlab.at;
  record.head = requestSlab.bytes.subarray(requestSlab.at, writer.at);
}

/** Drops the received trace headers, and returns those of the edge followed by the pinned lines. */
function replaceTraceLines({ received, edits }: HeadSource, trace: RequestTrace): Uint8Array {
  for (const name of TRACE_HEADERS) dropHeader(received.head.lines, received, name);
  return Buffer.concat([trace.headerLines, edits.pinnedLines]);
}

/** A body of up to this size that arrives with the head is copied after it, which saves a write. */
export const FIRST_BODY_BYTES_MAX = 16_384;
/** An HTTP/1.1 request must have a Host header (RFC 9112 section 3.2). */
const DEFAULT_HOST = bytesOf("unknown");
const TRACEPARENT = /\r\ntraceparent: ([^\r]*)/;
