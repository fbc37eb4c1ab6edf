/**
 * A minimal upstream in Node. A GET returns a body that depends on the path, a POST returns an
 * empty response once its body has been read, and WebSocket frames are echoed. It serves POSTs and
 * WebSocket, because nginx would respond before reading the body. It also serves GETs if nginx is
 * not installed.
 *
 * It does not validate its input. Heads must be as the load generator and the proxies write them,
 * and frames must be masked and shorter than 126 bytes. It prints its port once it is listening.
 */
import { createHash } from "node:crypto";
import { createServer, type AddressInfo } from "node:net";
import { HandleSocket } from "#proxy/sockets/handle-socket.ts";
import { NODE_SOCKETS } from "#proxy/sockets/node-sockets.ts";
import type { SocketHandle } from "#proxy/sockets/types.ts";
import { BODY_BYTES_BY_PATH } from "./cases.ts";

/** Parser state of a connection. */
type Phase = "head" | "body" | "chunked" | "websocket";

class Connection {
  readonly #socket: HandleSocket;
  #rest: Buffer = EMPTY;
  #phase: Phase = "head";
  #bodyLeft = 0;

  constructor(handle: SocketHandle) {
    const callback = (count: number): boolean => {
      this.#onData(READ_BUFFER.subarray(0, count));
      return true;
    };
    const socket = new HandleSocket(handle, { buffer: () => READ_BUFFER, callback });
    this.#socket = socket;
    socket.on("error", () => socket.destroy());
    socket.on("end", () => socket.end());
  }

  #onData(bytes: Buffer): void {
    let data = this.#rest.length === 0 ? bytes : Buffer.concat([this.#rest, bytes]);
    for (;;) {
      const used = this.#take(data);
      if (used === 0) break;
      data = data.subarray(used);
    }
    this.#rest = data.length === 0 ? EMPTY : Buffer.from(data);
  }

  /** Consumes input and returns the number of bytes used, or 0 if more are needed. */
  #take(data: Buffer): number {
    switch (this.#phase) {
      case "head":
        return this.#takeHead(data);
      case "body": {
        const used = Math.min(this.#bodyLeft, data.length);
        this.#bodyLeft -= used;
        if (used > 0 && this.#bodyLeft === 0) this.#respond(EMPTY_RESPONSE);
        return used;
      }
      case "chunked": {
        const end = data.indexOf(LAST_CHUNK);
        if (end === -1) {
          // Keep the tail, which may hold the start of the last-chunk marker.
          return Math.max(data.length - LAST_CHUNK.length, 0);
        }
        this.#respond(EMPTY_RESPONSE);
        return end + LAST_CHUNK.length;
      }
      case "websocket":
        return this.#takeFrame(data);
    }
  }

  #takeHead(data: Buffer): number {
    const end = data.indexOf(HEAD_END);
    if (end === -1) return 0;
    const head = data.toString("latin1", 0, end);
    if (head.startsWith("GET ")) {
      const key = /\r\nsec-websocket-key: *(\S+)/i.exec(head)?.[1];
      if (key !== undefined) this.#upgrade(key);
      else
        this.#respond(RESPONSE_BY_PATH.get(head.slice(4, head.indexOf(" ", 4))) ?? EMPTY_RESPONSE);
      return end + HEAD_END.length;
    }
    const length = /\r\ncontent-length: *(\d+)/i.exec(head)?.[1];
    if (length === undefined) this.#phase = "chunked";
    else if (Number(length) === 0) this.#respond(EMPTY_RESPONSE);
    else {
      this.#phase = "body";
      this.#bodyLeft = Number(length);
    }
    return end + HEAD_END.length;
  }

  #respond(answer: Buffer): void {
    this.#phase = "head";
    this.#socket.write(answer);
  }

  #upgrade(key: string): void {
    const accept = createHash("sha1").update(`${key}${WEBSOCKET_GUID}`).digest("base64");
    this.#phase = "websocket";
    this.#socket.write(
      Buffer.from(
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n" +
          `Sec-WebSocket-Accept: ${accept}\r\n\r\n`,
      ),
    );
  }

  /** Echoes one frame. Layout: [fin and opcode | 0x80 + length | mask(4) | masked payload]. */
  #takeFrame(data: Buffer): number {
    if (data.length < 2) return 0;
    const length = (data[1] as number) & 0x7f;
    const total = 6 + length;
    if (data.length < total) return 0;
    const frame = Buffer.allocUnsafe(2 + length);
    frame[0] = data[0] as number;
    frame[1] = length;
    for (let at = 0; at < length; at++) {
      frame[2 + at] = (data[6 + at] as number) ^ (data[2 + (at & 3)] as number);
    }
    this.#socket.write(frame);
    return total;
  }
}

const EMPTY = Buffer.alloc(0);
/**
 * Shared by all connections. Sockets that Node accepts would allocate a new buffer of up to 64 KiB
 * for each read.
 */
const READ_BUFFER = Buffer.alloc(262_144);
const HEAD_END = "\r\n\r\n";
const LAST_CHUNK = "0\r\n\r\n";
const EMPTY_RESPONSE = Buffer.from("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
/** RFC 6455, section 1.3. */
const WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const RESPONSE_BY_PATH: ReadonlyMap<string, Buffer> = new Map(
  Object.entries(BODY_BYTES_BY_PATH).map(([path, bytes]) => [
    path,
    Buffer.concat([
      Buffer.from(
        `HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: ${bytes}\r\n\r\n`,
      ),
      Buffer.alloc(bytes, "x"),
    ]),
  ]),
);

const server = createServer();
server.listen({ port: 0, host: "127.0.0.1", backlog: 4096 }, () => {
  NODE_SOCKETS.accept(server, {
    onConnection: (handle) => void new Connection(handle),
    onAcceptError: (errno) =>
      process.stderr.write(`the upstream could not accept a connection: ${errno}\n`),
  });
  process.stdout.write(`${(server.address() as AddressInfo).port}\n`);
});
process.on("SIGTERM", () => process.exit(0));
