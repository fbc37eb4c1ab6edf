/**
 * Minimal HTTP/1.1 and HTTP/2 clients without I/O. Node's clients would use more CPU than the proxies
 * that they measure.
 *
 * A response is valid if its body is one that a machine sends. No error page passes that check, so the
 * HTTP/2 client does not need to decode response headers.
 */
import { BODY_BYTES, hostnameOf, MACHINE_DIGITS } from "./workload.ts";

export interface Request {
  readonly app: number;
  /** How often the request has been sent. */
  attempts: number;
  /** Receives the machine that responded, or the reason for the failure. */
  finish(result: number | string): void;
}

/** The client side of one connection. */
export interface Protocol {
  /** True once the server has announced that it accepts no more requests. */
  readonly isClosing: boolean;
  readonly isIdle: boolean;
  readonly canSend: boolean;
  send(request: Request): void;
  receive(bytes: Buffer): void;
  /** Ends the requests in flight after the connection has closed. */
  handleClose(): void;
}

export interface ProtocolOutput {
  write(bytes: Buffer | string): void;
  /** Receives a request to which no part of a response has arrived, and none will. */
  retry(request: Request): void;
}

export class Http1 implements Protocol {
  isClosing = false;
  readonly #output: ProtocolOutput;
  #request: Request | null = null;
  #input = "";

  constructor(output: ProtocolOutput) {
    this.#output = output;
  }

  get isIdle(): boolean {
    return this.#request === null;
  }

  get canSend(): boolean {
    return this.isIdle;
  }

  send(request: Request): void {
    this.#request = request;
    this.#output.write(
      `GET / HTTP/1.1\r\nHost: ${hostnameOf(request.app)}\r\nUser-Agent: ${USER_AGENT}\r\n\r\n`,
    );
  }

  receive(bytes: Buffer): void {
    this.#input += bytes.toString("latin1");
    const headEnd = this.#input.indexOf("\r\n\r\n");
    if (headEnd === -1) return;
    const head = this.#input.slice(0, headEnd);
    const body = this.#input.slice(headEnd + 4);
    const isOk = head.startsWith("HTTP/1.1 200");
    if (isOk && body.length < BODY_BYTES) return;
    if (!isOk || /\r\nconnection: close/i.test(head)) this.isClosing = true;
    this.#input = "";
    this.#takeRequest()?.finish(isOk ? machineOf(body) : `status ${head.slice(9, 12)}`);
  }

  handleClose(): void {
    const request = this.#takeRequest();
    if (request === null) return;
    if (this.#input === "") this.#output.retry(request);
    else request.finish(TRUNCATED);
  }

  #takeRequest(): Request | null {
    const request = this.#request;
    this.#request = null;
    return request;
  }
}

interface Stream {
  readonly request: Request;
  /** Null until the response headers have arrived. */
  body: string | null;
}

export class Http2 implements Protocol {
  isClosing = false;
  readonly #output: ProtocolOutput;
  readonly #streams = new Map<number, Stream>();
  #nextId = 1;
  #input: Buffer = EMPTY;

  constructor(output: ProtocolOutput) {
    this.#output = output;
    // A connection carries too few responses to use up a window of 1 GiB.
    const window = frame(WINDOW_UPDATE, 0, 0, Buffer.of(0x40, 0, 0, 0));
    output.write(Buffer.concat([PREFACE, frame(SETTINGS, 0, 0, EMPTY), window]));
  }

  get isIdle(): boolean {
    return this.#streams.size === 0;
  }

  get canSend(): boolean {
    return this.#streams.size < STREAMS_MAX;
  }

  send(request: Request): void {
    const host = hostnameOf(request.app);
    // RFC 7541: the static entries for GET, https and /, then :authority and user-agent as literals.
    const headers = `\x82\x87\x84\x01${literal(host)}\x0f\x2b${literal(USER_AGENT)}`;
    this.#streams.set(this.#nextId, { request, body: null });
    const payload = Buffer.from(headers, "latin1");
    this.#output.write(frame(HEADERS, END_STREAM | END_HEADERS, this.#nextId, payload));
    this.#nextId += 2;
  }

  receive(bytes: Buffer): void {
    let input = this.#input.length === 0 ? bytes : Buffer.concat([this.#input, bytes]);
    while (input.length >= FRAME_HEAD_BYTES) {
      const end = FRAME_HEAD_BYTES + input.readUIntBE(0, 3);
      if (input.length < end) break;
      this.#handleFrame(input.subarray(0, end));
      input = input.subarray(end);
    }
    // The caller reuses its buffer.
    this.#input = input.length === 0 ? EMPTY : Buffer.from(input);
  }

  handleClose(): void {
    for (const [id, { body }] of this.#streams) this.#end(id, body === null ? null : TRUNCATED);
  }

  #handleFrame(bytes: Buffer): void {
    const type = bytes.readUInt8(3);
    const flags = bytes.readUInt8(4);
    const id = bytes.readUInt32BE(5);
    const payload = bytes.subarray(FRAME_HEAD_BYTES);
    const stream = this.#streams.get(id);
    if ((type === HEADERS || type === DATA) && stream !== undefined) {
      stream.body = (stream.body ?? "") + (type === DATA ? payload.toString("latin1") : "");
      if ((flags & END_STREAM) !== 0) this.#end(id, machineOf(stream.body));
    } else if (type === RST_STREAM) {
      const code = payload.readUInt32BE(0);
      this.#end(id, code === REFUSED_STREAM ? null : `stream reset with code ${code}`);
    } else if (type === GOAWAY) {
      this.isClosing = true;
      const lastId = payload.readUInt32BE(0);
      for (const open of this.#streams.keys()) if (open > lastId) this.#end(open, null);
    } else if ((type === SETTINGS || type === PING) && (flags & ACK) === 0) {
      this.#output.write(frame(type, ACK, 0, type === PING ? payload : EMPTY));
    }
  }

  /** Ends a stream. A result of null means that the request can be retried. */
  #end(id: number, result: number | string | null): void {
    const stream = this.#streams.get(id);
    if (stream === undefined) return;
    this.#streams.delete(id);
    if (result === null) this.#output.retry(stream.request);
    else stream.request.finish(result);
  }
}

function machineOf(body: string): number | string {
  const machine = Number(body.slice(0, MACHINE_DIGITS));
  return body.length === BODY_BYTES && Number.isInteger(machine) ? machine : "an error response";
}

function frame(type: number, flags: number, id: number, payload: Buffer): Buffer {
  const bytes = Buffer.allocUnsafe(FRAME_HEAD_BYTES + payload.length);
  bytes.writeUIntBE(payload.length, 0, 3);
  bytes.writeUInt8(type, 3);
  bytes.writeUInt8(flags, 4);
  bytes.writeUInt32BE(id, 5);
  payload.copy(bytes, FRAME_HEAD_BYTES);
  return bytes;
}

function literal(text: string): string {
  return String.fromCharCode(text.length) + text;
}

const USER_AGENT = "patina-bench";
const TRUNCATED = "a truncated response";
const EMPTY = Buffer.alloc(0);
const PREFACE = Buffer.from("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
const FRAME_HEAD_BYTES = 9;
/** The lowest default among the proxies. */
const STREAMS_MAX = 100;
const DATA = 0;
const HEADERS = 1;
const RST_STREAM = 3;
const SETTINGS = 4;
const PING = 6;
const GOAWAY = 7;
const WINDOW_UPDATE = 8;
const END_STREAM = 1;
const ACK = 1;
const END_HEADERS = 4;
const REFUSED_STREAM = 7;
