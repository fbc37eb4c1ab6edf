/** The kinds of traffic in the benchmark `everyday`, and the messages that its clients and backend exchange. */
import { hash } from "node:crypto";

export interface Kind {
  /** Selects the kind in `--kinds`. */
  readonly id: string;
  readonly label: string;
  readonly path: keyof typeof EXCHANGES;
  readonly isHttp2: boolean;
  readonly connections: number;
  /** Number of concurrent requests on each connection. */
  readonly streams: number;
  /** Number of requests in one turn, which takes about half a second. */
  readonly requests: number;
}

export interface Exchange {
  readonly requestBody?: Buffer;
  readonly cookies?: readonly string[];
  readonly contentType: string;
  readonly setCookies?: readonly string[];
  readonly responseBody: Buffer;
}

export const HOSTNAME = "traffic.internal";

/** The backend sends each event separately, as a language model sends its tokens. */
export const EVENTS = Array.from({ length: 100 }, (_, at) => {
  const choices = [{ index: 0, delta: { content: noise(`token ${at}`, 1 + (at % 9)) } }];
  return Buffer.from(`data: ${JSON.stringify({ id: "chat-1", object: "chunk", choices })}\n\n`);
});
export const EVENT_INTERVAL_MS = 5;

const OK = { contentType: "text/plain", responseBody: Buffer.from("ok\n") };
const PAGE = { contentType: "text/html", responseBody: Buffer.from(noise("page", 1_024)) };
const FILE = Buffer.alloc(4 * 2 ** 20, noise("file", 65_521));
const RECORDS = Array.from({ length: 256 }, (_, at) => ({ id: 1_000 + at, name: noise(at, 78) }));

export const EXCHANGES = {
  "/events": { contentType: "text/event-stream", responseBody: Buffer.concat(EVENTS) },
  // The cookies do not fit into HPACK's table of 4 KiB, so every request carries them in full.
  "/cookies": { ...PAGE, cookies: cookiesOf("c", 6), setCookies: cookiesOf("s", 3) },
  "/post": { ...OK, requestBody: FILE.subarray(0, 16_384) },
  "/small": PAGE,
  "/download": { contentType: "application/octet-stream", responseBody: FILE },
  "/upload": { ...OK, requestBody: FILE },
  "/json": { contentType: "application/json", responseBody: Buffer.from(JSON.stringify(RECORDS)) },
} satisfies Record<string, Exchange>;

/** This kind is also measured on an edge that has served nothing before. */
export const JSON_KIND = http2("json", "JSON of 25 KiB", [8, 8], 3_000);

export const KINDS: readonly Kind[] = [
  http1("events", "event streams", 64, 64),
  http2("events", "event streams", [8, 8], 64),
  http2("cookies", "large cookies", [8, 8], 3_000),
  http2("post", "POST of 16 KiB", [8, 8], 3_000),
  http1("small", "small GET", 32, 6_000),
  http1("download", "download", 4, 64),
  http1("upload", "upload", 4, 64),
  http2("download", "download", [2, 2], 64),
  http2("upload", "upload", [2, 2], 64),
  JSON_KIND,
];

function http1(name: string, label: string, connections: number, requests: number): Kind {
  const path = `/${name}` as Kind["path"];
  const load = { connections, streams: 1, requests };
  return { id: `${name}-h1`, label: `${label}, HTTP/1.1`, path, isHttp2: false, ...load };
}

function http2(name: string, label: string, shape: [number, number], requests: number): Kind {
  const path = `/${name}` as Kind["path"];
  const load = { connections: shape[0], streams: shape[1], requests };
  return { id: `${name}-h2`, label: `${label}, HTTP/2`, path, isHttp2: true, ...load };
}

function cookiesOf(prefix: string, count: number): string[] {
  return Array.from({ length: count }, (_, at) => `${prefix}${at}=${noise(prefix + at, 1_000)}`);
}

/** Returns base64 text that depends only on the seed. */
function noise(seed: string | number, length: number): string {
  const options = { outputLength: length, outputEncoding: "base64url" } as const;
  return hash("shake128", String(seed), options).slice(0, length);
}
