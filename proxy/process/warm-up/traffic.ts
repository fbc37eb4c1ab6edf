/**
 * The warm-up's clients and its machine. They exchange prepared bytes, because Node's HTTP stack would use
 * more CPU time than the proxy.
 *
 * V8 discards optimized code when it reaches a branch that has never run, so the messages cover the
 * common forms: requests with and without a body, and responses that are sized, chunked or final.
 */
import { once } from "node:events";
import { connect as connectTcp, createServer, type AddressInfo, type Socket } from "node:net";
import { connect as connectTls, createSecureContext, type SecureContext } from "node:tls";
import { BoundListeners } from "#watchdog/bound-listeners.ts";
import { FLAG, FRAME, PREFACE } from "../../http2/core/frames.ts";

export const LOOPBACK = "127.0.0.1";
/** The top-level domain `invalid` is reserved (RFC 2606). */
export const HOSTNAMES = Array.from({ length: 24 }, (_, at) => `app-${at}.warm-up.invalid`);
/** Number of requests that a client sends on its connection. */
export const REQUESTS_PER_CLIENT = 32;

export interface ProxyPorts {
  readonly http: number;
  readonly https: number;
}

/** Starts the machine on a free loopback port, and returns the port. It stops with the stack. */
export async function startMachine(stack: AsyncDisposableStack): Promise<number> {
  const sockets = new Set<Socket>();
  let count = 0;
  const server = createServer({ noDelay: true }, (socket) => {
    sockets.add(socket);
    socket.on("close", () => sockets.delete(socket));
    // The client notices a failed connection, because it gets no valid response.
    socket.on("error", () => socket.destroy());
    socket.on("data", (bytes: Buffer) => {
      // Request bodies end like heads, so this is the end of a request unless a body is still to come.
      const isPostHead = bytes[0] === POST_INITIAL && !bytes.includes(END);
      if (bytes.at(-1) !== LINE_FEED || isPostHead) return;
      count += 1;
      if (count % RESPONSES_PER_CLOSE === 0) socket.end(LAST_RESPONSE);
      else socket.write(RESPONSES[count % RESPONSES.length] as Buffer);
    });
  });
  await BoundListeners.withoutRecording(() => once(server.listen(0, LOOPBACK), "listening"));
  stack.defer(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return (server.address() as AddressInfo).port;
}

/**
 * Runs one client to completion. `serial` selects its protocol and its app. Rejects if the connection
 * closes before all responses of the machine have arrived, which `signal` enforces.
 */
export function runClient(ports: ProxyPorts, serial: number, signal: AbortSignal): Promise<void> {
  const protocol = PROTOCOLS[serial % PROTOCOLS.length] as (typeof PROTOCOLS)[number];
  const hostname = HOSTNAMES[Math.floor(serial / PROTOCOLS.length) % HOSTNAMES.length] as string;
  const socket =
    protocol === "plain"
      ? connectTcp({ host: LOOPBACK, port: ports.http })
      : connectTls({
          host: LOOPBACK,
          port: ports.https,
          servername: hostname,
          ALPNProtocols: [protocol],
          secureContext: (clientContext ??= createSecureContext({ ecdhCurve: "X25519", ca: [] })),
          rejectUnauthorized: false,
        });
  let sent = 0;
  const sendNext = (): void => {
    if (sent === REQUESTS_PER_CLIENT) return void (serial % 2 === 0 ? socket.end() : abort());
    const request = { hostname, index: sent++, isBrowser: serial % 4 < 2 };
    socket.write(protocol === "h2" ? http2Request(request) : http1Request(request), "latin1");
  };
  const abort = (): void => void socket.destroy();
  signal.addEventListener("abort", abort);
  let received = 0;
  let cause: unknown;
  socket.setNoDelay(true);
  socket.once(protocol === "plain" ? "connect" : "secureConnect", sendNext);
  socket.on("data", (bytes: Buffer) => {
    if (!bytes.includes(END)) return;
    received += 1;
    sendNext();
  });
  socket.on("error", (error) => (cause = error));
  return new Promise((resolve, reject) => {
    socket.on("close", () => {
      signal.removeEventListener("abort", abort);
      if (received === REQUESTS_PER_CLIENT) resolve();
      else reject(new Error(`a ${protocol} connection closed without a response`, { cause }));
    });
  });
}

interface Request {
  readonly hostname: string;
  /** Position among the requests of its connection. */
  readonly index: number;
  readonly isBrowser: boolean;
}

function http1Request({ hostname, index, isBrowser }: Request): string {
  const lines = `Host: ${hostname}\r\n${isBrowser ? BROWSER_LINES : "User-Agent: warm-up\r\n"}`;
  if (!hasBody(index)) return `GET ${pathOf(index)} HTTP/1.1\r\n${lines}\r\n`;
  return `POST /form HTTP/1.1\r\n${lines}Content-Length: ${FORM.length}\r\n\r\n${FORM}`;
}

/** Encodes a request by RFC 7541. A browser's first request fills the dynamic table for the others. */
function http2Request({ hostname, index, isBrowser }: Request): string {
  const stream = 1 + 2 * index;
  const path = index % 2 === 0 ? FIELD.rootPath : NAME.path + literal(pathOf(index));
  const browserFields =
    index === 0 ? STORED_NAME.authority + literal(hostname) + BROWSER_FIELDS : INDEXED_FIELDS;
  const fields = isBrowser
    ? browserFields
    : NAME.authority + literal(hostname) + NAME.userAgent + literal("warm-up");
  const start = index === 0 ? CONNECTION_START : index === 1 ? SETTINGS_ACK : "";
  if (!hasBody(index)) {
    const flags = FLAG.endHeaders | FLAG.endStream;
    return start + frame(FRAME.headers, flags, stream, FIELD.get + FIELD.https + path + fields);
  }
  const length = NAME.contentLength + literal(String(FORM.length));
  const head = FIELD.post + FIELD.https + path + fields + length;
  const body = frame(FRAME.data, FLAG.endStream, stream, FORM);
  return start + frame(FRAME.headers, FLAG.endHeaders, stream, head) + body;
}

function hasBody(index: number): boolean {
  return index % 16 === 7;
}

function pathOf(index: number): string {
  return index % 2 === 0 ? "/" : `/assets/file-${index}.css?version=1`;
}

/** Encodes a frame whose payload and stream ID are each below 65,536. */
function frame(type: number, flags: number, stream: number, payload: string): string {
  const { length } = payload;
  const head = [0, length >> 8, length & 255, type, flags, 0, 0, stream >> 8, stream & 255];
  return String.fromCharCode(...head) + payload;
}

function literal(text: string): string {
  return String.fromCharCode(text.length) + text;
}

function responseOf(lines: string, body: string): Buffer {
  return Buffer.from(`HTTP/1.1 200 OK\r\nContent-Type: text/html\r\n${lines}\r\n${body}`);
}

let clientContext: SecureContext | undefined;

const PROTOCOLS = ["h2", "http/1.1", "h2", "http/1.1", "plain"] as const;
/** Ends every body, so that its receiver does not have to parse the framing. */
const END = Buffer.from("<end>");
const FORM = `name=value${END.toString()}\r\n\r\n`;
const PAGE = "x".repeat(1_019) + END.toString();
const POST_INITIAL = 0x50;
const LINE_FEED = 0x0a;
const BROWSER_LINES =
  "Connection: keep-alive\r\nUser-Agent: Mozilla/5.0\r\nAccept: text/html,*/*;q=0.8\r\n" +
  "Accept-Encoding: gzip, br\r\nSec-Fetch-Mode: navigate\r\nCookie: session=1; theme=dark\r\n";
/** Complete fields of HPACK's static table. */
const FIELD = { get: "\x82", post: "\x83", rootPath: "\x84", https: "\x87" };
/** Names of the static table. The value follows as a literal. */
const NAME = { authority: "\x01", path: "\x04", contentLength: "\x0f\x0d", userAgent: "\x0f\x2b" };
/** Like `NAME`, but the receiver adds the field to its dynamic table. */
const STORED_NAME = {
  authority: "\x41",
  acceptEncoding: "\x50",
  cookie: "\x60",
  userAgent: "\x7a",
};
/** The last field is the Huffman-coded one of RFC 7541, appendix C.4.3. */
const BROWSER_FIELDS =
  STORED_NAME.userAgent +
  literal("Mozilla/5.0") +
  STORED_NAME.acceptEncoding +
  literal("gzip, br") +
  STORED_NAME.cookie +
  literal("session=1") +
  Buffer.from("408825a849e95ba97d7f8925a849e95bb8e8b4bf", "hex").toString("latin1");
/** Refers to `:authority` and the four `BROWSER_FIELDS` in the dynamic table. */
const INDEXED_FIELDS = "\xc2\xc1\xc0\xbf\xbe";
const CONNECTION_START =
  PREFACE + frame(FRAME.settings, 0, 0, "") + frame(FRAME.windowUpdate, 0, 0, "\x01\0\0\0");
const SETTINGS_ACK = frame(FRAME.settings, FLAG.ack, 0, "");
const SIZED = `Content-Length: ${PAGE.length}\r\n`;
const SERVER_LINES = "Date: Sat, 01 Jan 2000 00:00:00 GMT\r\nConnection: keep-alive\r\n";
const RESPONSES = [
  responseOf(SIZED, PAGE),
  responseOf(`${SERVER_LINES}Cache-Control: no-cache\r\nETag: "1"\r\n${SIZED}`, PAGE),
  responseOf(SIZED, PAGE),
  responseOf(`${SERVER_LINES}Keep-Alive: timeout=60\r\nSet-Cookie: session=1\r\n${SIZED}`, PAGE),
  responseOf(`${SERVER_LINES}Transfer-Encoding: chunked\r\n`, `400\r\n${PAGE}\r\n0\r\n\r\n`),
];
/** This response makes the proxy open a new connection to the machine. */
const LAST_RESPONSE = responseOf(`Connection: close\r\n${SIZED}`, PAGE);
const RESPONSES_PER_CLOSE = 61;
