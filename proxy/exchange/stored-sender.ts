/** Sends a response that a filter has stored, with backpressure and without parsing it again. */
import { METHOD } from "../http/core/methods.ts";
import { bytesOf } from "../http/core/bytes.ts";
import {
  CONNECTION_CLOSE,
  CONNECTION_KEEP_ALIVE,
  RESPONSE_ADDED_BYTES_MAX,
} from "../http/core/response-head-writer.ts";
import { commitRequest } from "./compose-request.ts";
import type { ExchangeContext } from "./exchange-context.ts";
import type { StoredReply } from "./filter.ts";
import type { ReceivedHead } from "./received-head.ts";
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
    const hasRoom = this.#writeStart(reply, body);
    if (body.length <= 1) return true;
    this.#body = body;
    this.#nextChunk = 1;
    if (hasRoom && this.#writeChunks()) return true;
    commitRequest(parts, record);
    this.#release = reply.retain();
    this.#pace.reset();
    this.#pace.moved();
    return false;
  }

  /** Continues after the client's write buffer has drained. Returns true once everything is written. */
  resume(): boolean {
    if (this.#writeChunks()) return true;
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

  /** Writes the head and the first chunk in one system call. Returns false on backpressure. */
  #writeStart(reply: StoredReply, body: readonly Buffer[]): boolean {
    const { client, parts, record } = this.#context;
    const { responseSlab, writer } = parts;
    const first = body.length === 0 ? NO_BYTES : (body[0] as Buffer);
    if (first.length > COPIED_BYTES_MAX && client.idleHandle?.writePair !== undefined) {
      this.#writeHead(reply, 0);
      const head = responseSlab.commit(writer.at);
      const hasRoom = client.writePair?.(head, first) ?? null;
      if (hasRoom === null || !client.holdsBytes) responseSlab.rewind(head);
      if (hasRoom !== null) {
        record.bytesOut += head.length + first.length;
        return hasRoom;
      }
    }
    this.#writeHead(reply, first.length);
    writer.all(first);
    const bytes = responseSlab.commit(writer.at);
    record.bytesOut += bytes.length;
    const hasRoom = client.write(bytes, !this.isPersistent && body.length <= 1);
    if (!client.holdsBytes) responseSlab.rewind(bytes);
    return hasRoom;
  }

  #writeHead({ head, lines }: StoredReply, bodyBytes: number): void {
    const { client, parts, record } = this.#context;
    const { responseSlab, writer } = parts;
    const { addedLines } = client;
    const addedBytes = RESPONSE_ADDED_BYTES_MAX + record.idEnd - record.idStart + addedLines.length;
    responseSlab.reserve(head.length + lines.length + addedBytes + bodyBytes);
    writer.target = responseSlab.bytes;
    writer.at = responseSlab.at;
    writer.all(head);
    writer.text(lines);
    if (record.policy.hasVia !== false) writer.all(writer.via[1]);
    writer.all(X_REQUEST_ID);
    writer.put(record.head, record.idStart, record.idEnd);
    writer.endLine();
    writer.all(addedLines);
    if (!this.isPersistent) writer.all(CONNECTION_CLOSE);
    else if (record.httpMinor === 0) writer.all(CONNECTION_KEEP_ALIVE);
    writer.endLine();
  }

  #writeChunks(): boolean {
    const { client, record } = this.#context;
    const body = this.#body;
    while (this.#nextChunk < body.length) {
      const chunk = body[this.#nextChunk++] as Buffer;
      record.bytesOut += chunk.length;
      if (!client.write(chunk)) break;
    }
    return this.#nextChunk === body.length;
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
const NO_BYTES = Buffer.alloc(0);
const NO_BODY: readonly Buffer[] = [];
const X_REQUEST_ID = bytesOf("x-request-id: ");
