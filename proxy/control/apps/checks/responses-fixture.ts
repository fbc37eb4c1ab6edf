/**
 * Unusual responses of machines, and a server that sends HTTP/2 frames exactly as they are given. The edge
 * must serve those named `good-` and reject those named `bad-`. For the others, tests only require that
 * checks and requests agree.
 */
import type { Socket } from "node:net";

const ok = (lines: string): string => `HTTP/1.1 200 OK\r\n${lines}Content-Length: 2\r\n\r\nok`;

export const HTTP1_RESPONSES: Readonly<Record<string, string>> = {
  "good-plain": ok(""),
  "good-redirect": "HTTP/1.1 302 Found\r\nLocation: /\r\nContent-Length: 0\r\n\r\n",
  "good-no-content": "HTTP/1.1 204 No Content\r\n\r\n",
  "good-bare-lf": "HTTP/1.1 200 OK\nContent-Length: 2\n\nok",
  "good-large-head": ok(`Policy: ${"a".repeat(20_000)}\r\n`),
  "good-space-before-colon": ok("Name : value\r\n"),
  "good-repeated-length": ok("Content-Length: 2\r\n"),
  "good-folded": ok("Name: one\r\n two\r\n"),
  "good-no-colon": ok("debug output\r\n"),
  "good-control-byte": ok("Name: a\x01b\r\n"),
  "good-leading-empty-line": `\r\n${ok("")}`,
  "good-no-reason": "HTTP/1.1 200\r\nCONTENT-LENGTH: 2\r\n\r\nok",
  "good-lowercase-version": "http/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok",
  "good-until-close": "HTTP/1.0 200 OK\r\n\r\nok",
  "good-icy": "ICY 200 OK\r\n\r\nok",
  "good-length-and-chunks": ok("Transfer-Encoding: chunked\r\n").replace(/ok$/, "0\r\n\r\n"),
  "good-loose-chunks": "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2 \nok\n0\n\n",
  "good-interim": `HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Hints\nLink: </a>\n\n${ok("")}`,
  "good-surplus-bytes": `${ok("")}surplus`,
  "bad-status": "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n",
  "bad-status-after-interim": "HTTP/1.1 103 Hints\r\n\r\nHTTP/1.1 503 No\r\n\r\n",
  "bad-only-interim": "HTTP/1.1 100 Continue\r\n\r\n",
  "bad-upgrade": "HTTP/1.1 101 Switching\r\nUpgrade: a\r\nConnection: upgrade\r\n\r\n",
  "bad-two-lengths": ok("Content-Length: 3\r\n"),
  "bad-coding": ok("Transfer-Encoding: gzip\r\n"),
  "bad-nul": ok("Name: a\0b\r\n"),
  "bad-huge-head": ok(`Policy: ${"a".repeat(40_000)}\r\n`),
  "bad-many-lines": ok("A: b\r\n".repeat(150)),
  "bad-other-protocol": "SSH-2.0-OpenSSH\r\n",
  "bad-truncated-head": "HTTP/1.1 200 OK\r\nName",
  "bad-nothing": "",
};

type Frames = (streamId: number) => readonly Buffer[];

const withFields =
  (...fields: readonly string[]): Frames =>
  (id) => [headers(id, [":status: 200", ...fields]), data(id, Buffer.from("ok"), true)];

export const HTTP2_RESPONSES: Readonly<Record<string, Frames>> = {
  "good-plain": withFields(),
  "good-length": withFields("content-length: 2"),
  "good-no-body": (id) => [headers(id, [":status: 204"], true)],
  "good-interim": (id) => [headers(id, [":status: 103", "link: </a>"]), ...withFields()(id)],
  "good-large-head": withFields(...Array.from({ length: 80 }, () => `a: ${"a".repeat(120)}`)),
  "good-space-around-value": withFields("name:  value "),
  "good-uppercase-name": withFields("X-Name: value"),
  "good-connection-headers": withFields("connection: keep-alive", "keep-alive: timeout=5"),
  "good-transfer-encoding": withFields("transfer-encoding: chunked"),
  "good-repeated-length": withFields("content-length: 2", "content-length: 2"),
  "bad-status": (id) => [headers(id, [":status: 503"], true)],
  "bad-no-status": (id) => [headers(id, ["name: value"], true)],
  "bad-two-lengths": withFields("content-length: 2", "content-length: 3"),
  "bad-line-break": withFields("name: a\r\nb"),
  "bad-upgrade": (id) => [headers(id, [":status: 101"], true)],
  "bad-many-lines": withFields(...Array.from({ length: 150 }, () => "a: b")),
  "bad-reset": (id) => [frame(RST_STREAM, 0, id, Buffer.from([0, 0, 0, 2]))],
};

/** Responds to each request's HEADERS frame with `frames`. */
export function serveFrames(socket: Socket, frames: Frames): void {
  let unread = Buffer.alloc(0);
  let at = PREFACE_BYTES;
  socket.write(frame(SETTINGS, 0, 0, Buffer.alloc(0)));
  socket.on("data", (bytes: Buffer) => {
    unread = Buffer.concat([unread, bytes]);
    for (; at + 9 <= unread.length; at += 9 + unread.readUIntBE(at, 3)) {
      const [type, flags] = [unread[at + 3], unread[at + 4]];
      if (type === SETTINGS && flags === 0) socket.write(frame(SETTINGS, 1, 0, Buffer.alloc(0)));
      if (type === HEADERS) socket.write(Buffer.concat(frames(unread.readUInt32BE(at + 5))));
    }
  });
}

/** Encodes `name: value` lines as HPACK literals. Names and values must be shorter than 127 bytes. */
export function headers(streamId: number, fields: readonly string[], isLast = false): Buffer {
  const literals = fields.map((field) => {
    const colon = field.indexOf(": ");
    const texts = [field.slice(0, colon), field.slice(colon + 2)];
    return `\0${texts.map((text) => String.fromCharCode(text.length) + text).join("")}`;
  });
  const payload = Buffer.from(literals.join(""), "latin1");
  return frame(HEADERS, END_HEADERS | Number(isLast), streamId, payload);
}

export function data(streamId: number, payload: Buffer, isLast = false): Buffer {
  return frame(DATA, Number(isLast), streamId, payload);
}

function frame(type: number, flags: number, streamId: number, payload: Buffer): Buffer {
  const head = Buffer.from([0, 0, 0, type, flags, 0, 0, 0, 0]);
  head.writeUIntBE(payload.length, 0, 3);
  head.writeUInt32BE(streamId, 5);
  return Buffer.concat([head, payload]);
}

const DATA = 0;
const HEADERS = 1;
const RST_STREAM = 3;
const SETTINGS = 4;
const END_HEADERS = 4;
const PREFACE_BYTES = 24;
