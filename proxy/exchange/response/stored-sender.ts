/**
 * Sends a response that a filter has stored, with backpressure and without parsing it again.
 *
 * The body is in memory that other threads reuse. It is passed only to `writePair`, which does not keep it,
 * and is copied for every other kind of write.
 */
import { METHOD } from "../../http/core/methods.ts";
import { bytesOf } from "../../http/core/bytes.ts";
import {
  CONNECTION_CLOSE,
  CONNECTION_KEEP_ALIVE,
  RESPONSE_ADDED_BYTES_MAX,
} from "../../http/core/response-head-writer.ts";
import { commitRequest } from "../request/compose-request.ts";
import type { ExchangeContext } from "../exchange-context.ts";
import { STORED_WRITE_BYTES_MAX, type StoredReply } from "../filter.ts";
import type { ReceivedHead } from "../request/received-head.ts";
import { ResponsePace } from "./response-pace.ts";

/** There is at most one instance per exchange. */
export class StoredSender {
  /** Whether the client connection can be reused once the response is complete. */
  isPersistent = false;
  readonly #context: ExchangeContext;
  readonly #pace: ResponsePace;
  #body: readonly Buffer[] = NO_BODY;
  #nextChunk = 0;
  #release: (() => void) | null = null;

  constructor(context: ExchangeContext) {
    this.#context = context;
    this.#pace = new ResponsePace(context);
  }

  /** Starts the response. Returns true if all of it has been written, and otherwise needs `resume`. */
  start(reply: StoredReply): boolean {
    const { parts, record } = this.#context;
    const body = record.methodId === METHOD.head ? NO_BODY : reply.body;
    this.isPersistent = this.#context.isPersistent;
    record.status = reply.status;
    this.#body = body;
    this.#nextChunk = 0;
    if (this.#writeChunks(reply)) return true;
    commitRequest(parts, record);
    this.#release = reply.retain();
    this.#pace.reset();
    this.#pace.moved();
    return false;
  }

  /** Continues after the client's write buffer has drained. Returns true once everything is written. */
  resume(): boolean {
    if (this.#writeChunks(null)) return true;
    this.#pace.moved();
    return false;
  }

  /** Handles a deadline. Returns true if the client reads too slowly. */
  isStalled(): boolean {
    return this.#pace.blameTimeout(false, true) !== "nobody";
  }

  reset(): void {
    this.#body = NO_BODY;
    this.#release?.();
    this.#release = null;
  }

  /** Writes until the client applies backpressure. Returns true if nothing is left. */
  #writeChunks(reply: StoredReply | null): boolean {
    const { length } = this.#body;
    let hasRoom = this.#writeNext(reply);
    while (hasRoom && this.#nextChunk < length) hasRoom = this.#writeNext(null);
    return this.#nextChunk === length;
  }

  /** Writes the head of `reply`, if given, and some chunks together. Returns false on backpressure. */
  #writeNext(reply: StoredReply | null): boolean {
    const { client, parts, record } = this.#context;
    const { responseSlab, writer } = parts;
    const body = this.#body;
    const start = this.#nextChunk;
    let end = start;
    let length = 0;
    while (end < body.length && length + (body[end] as Buffer).length <= STORED_WRITE_BYTES_MAX)
      length += (body[end++] as Buffer).length;
    this.#nextChunk = end;
    const isSingle = end - start === 1 && length > COPIED_BYTES_MAX;
    if (isSingle && client.idleHandle?.writePair !== undefined) {
      this.#writeHead(reply, 0);
      const head = responseSlab.commit(writer.at);
      const hasRoom = client.writePair?.(head, body[start] as Buffer) ?? null;
      if (hasRoom === null || !client.holdsBytes) responseSlab.rewind(head);
      if (hasRoom !== null) {
        record.bytesOut += head.length + length;
        return hasRoom;
      }
    }
    this.#writeHead(reply, length);
    // `set` copies shared memory byte by byte, which is ten times slower.
    for (let at = start; at < end; at += 1)
      writer.at += (body[at] as Buffer).copy(writer.target, writer.at);
    const bytes = responseSlab.commit(writer.at);
    record.bytesOut += bytes.length;
    const hasRoom = client.write(
      bytes,
      reply !== null && !this.isPersistent && end === body.length,
    );
    if (!client.holdsBytes) responseSlab.rewind(bytes);
    return hasRoom;
  }

  /** Points the writer at space for `bodyBytes`, which follows the head of `reply` if that is given. */
  #writeHead(reply: StoredReply | null, bodyBytes: number): void {
    const { client, parts, record } = this.#context;
    const { responseSlab, writer } = parts;
    const { addedLines } = client;
    const addedBytes = RESPONSE_ADDED_BYTES_MAX + record.idEnd - record.idStart + addedLines.length;
    const headBytes = reply === null ? 0 : reply.head.length + reply.lines.length + addedBytes;
    responseSlab.reserve(headBytes + bodyBytes);
    writer.target = responseSlab.bytes;
    writer.at = responseSlab.at;
    if (reply === null) return;
    writer.all(reply.head);
    writer.text(reply.lines);
    if (record.policy.hasVia !== false) writer.all(writer.via[1]);
    writer.all(X_REQUEST_ID);
    writer.put(record.head, record.idStart, record.idEnd);
    writer.endLine();
    writer.all(addedLines);
    if (!this.isPersistent) writer.all(CONNECTION_CLOSE);
    else if (record.httpMinor === 0) writer.all(CONNECTION_KEEP_ALIVE);
    writer.endLine();
  }
}

/**
 * Writes only the parts of `record.head` that the access log and the response need, for a request that is
 * never forwarded. Returns false, having written nothing, if they need more than a copy and a new ID.
 */
export function composeSummary(
  { client, parts, record }: ExchangeContext,
  received: ReceivedHead,
): boolean {
  const { lineStart, target } = received.head;
  if (client.peer.keepsRequestId || target.isAbsolute) return false;
  const { ids, requestSlab, writer } = parts;
  const id = ids.next();
  requestSlab.reserve(record.targetEnd + id.length);
  writer.target = requestSlab.bytes;
  writer.at = requestSlab.at;
  writer.put(received.bytes, lineStart, lineStart + record.targetEnd);
  writer.all(id);
  record.idStart = record.targetEnd;
  record.idEnd = record.headLength = record.targetEnd + id.length;
  record.head = requestSlab.bytes.subarray(requestSlab.at, writer.at);
  return true;
}

/** A chunk of up to this size is copied behind the head, even if the socket can write two buffers. */
const COPIED_BYTES_MAX = 4_096;
const NO_BODY: readonly Buffer[] = [];
const X_REQUEST_ID = bytesOf("x-request-id: ");
