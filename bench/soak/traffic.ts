/** Sends about 12 requests a second of all kinds to an edge, including those that clients abandon. */
import * as http from "node:http";
import * as http2 from "node:http2";
import * as https from "node:https";
import { connect } from "node:net";
import { WebSocket } from "ws";
import { createPrng } from "#base/prng.ts";

export interface SoakTrafficOptions {
  readonly httpPort: number;
  readonly httpsPort: number;
  /** HTTP port of the other region's edge, whose requests arrive at this edge's gateway. */
  readonly farPort: number;
  /** CAs of the default certificate and of the apps' certificates, as PEM. */
  readonly ca: string;
  /** Returns a short-lived app of a region; see `Churn.liveApp`. */
  readonly liveApp: (region: "near" | "far", share: number) => string;
  /** Multiplies all rates. */
  readonly speed: number;
}

export class SoakTraffic implements Disposable {
  /** Number of results by kind, for the requests that should succeed: `200`, or the error. */
  readonly results = new Map<string, number>();
  readonly #options: SoakTrafficOptions;
  readonly #prng = createPrng(1);
  readonly #timers: NodeJS.Timeout[] = [];
  readonly #sessions: (http2.ClientHttp2Session | undefined)[] = [];
  readonly #plainAgent = new http.Agent({ keepAlive: true, timeout: 4_000 });
  readonly #secureAgent = new https.Agent({ keepAlive: true, timeout: 4_000 });

  constructor(options: SoakTrafficOptions) {
    this.#options = options;
    const plain = { port: options.httpPort, agent: this.#plainAgent };
    const secure = { port: options.httpsPort, ca: options.ca, agent: this.#secureAgent };
    const every = (periodMs: number, send: () => void): void => {
      this.#timers.push(setInterval(send, periodMs / options.speed));
    };
    every(333, () => this.#request(this.#anyApp(), plain));
    every(1_000, () => this.#request(this.#anyApp(), secure));
    every(1_000, () => {
      const app = options.liveApp("near", this.#prng.below(100) / 100);
      this.#request(app, { ...secure, agent: false, servername: `${app}.test` });
    });
    every(1_000, () => this.#request(this.#anyApp("near"), { ...plain, port: options.farPort }));
    every(250, () => this.#stream(this.#path(), false));
    every(2_000, () => this.#abortedRequest({ ...this.#pick([plain, secure]), agent: false }));
    every(2_000, () => this.#stream(this.#pick(SLOW_PATHS), true));
    every(4_000, () => this.#send(this.#pick(BROKEN_APPS), { ...plain, path: "/reset" }).end());
    every(4_000, () => this.#webSocket());
    every(2_000, () => this.#unfinishedConnection());
    every(10_000, () => this.#sessions[this.#prng.below(SESSIONS)]?.close());
  }

  [Symbol.dispose](): void {
    for (const timer of this.#timers) clearInterval(timer);
    for (const session of this.#sessions) session?.destroy();
    this.#plainAgent.destroy();
    this.#secureAgent.destroy();
  }

  #request(app: string, options: https.RequestOptions): void {
    const isPost = this.#prng.below(5) === 0;
    this.#send(app, { ...options, path: this.#path(), method: isPost ? "POST" : "GET" })
      .on("response", ({ statusCode, headers }) =>
        this.#count(headers["patina-error"] ?? statusCode),
      )
      .on("error", (error: NodeJS.ErrnoException) => this.#count(error.code))
      .end(isPost ? Buffer.alloc(this.#pick([10, 5_000, 70_000])) : undefined);
  }

  #abortedRequest(options: https.RequestOptions): void {
    const request = this.#send(this.#anyApp(), { ...options, path: this.#pick(SLOW_PATHS) }).end();
    setTimeout(() => request.destroy(), ABORT_MS);
  }

  #send(app: string, options: https.RequestOptions): http.ClientRequest {
    const headers = { host: `${app}.test`, "accept-encoding": this.#pick(["gzip", "identity"]) };
    const all = { host: HOST, servername: "", headers, ...options };
    const request = options.ca === undefined ? http.request(all) : https.request(all);
    const close = (): void => void request.destroy();
    return request.on("error", close).on("response", (body) => body.on("error", close).resume());
  }

  #stream(path: string, isAborted: boolean): void {
    const stream = this.#session().request({
      ":authority": `${this.#anyApp()}.test`,
      ":path": path,
    });
    stream.on("error", (error: NodeJS.ErrnoException) => this.#count(error.code)).resume();
    if (isAborted) setTimeout(() => stream.close(http2.constants.NGHTTP2_CANCEL), ABORT_MS);
    else stream.on("response", (head) => this.#count(head["patina-error"] ?? head[":status"]));
  }

  #session(): http2.ClientHttp2Session {
    const { ca, httpPort, httpsPort } = this.#options;
    const at = this.#prng.below(SESSIONS);
    const open = this.#sessions[at];
    if (open !== undefined && !open.closed && !open.destroyed) return open;
    const origin = at % 2 === 0 ? `https://${HOST}:${httpsPort}` : `http://${HOST}:${httpPort}`;
    const session = http2.connect(origin, { ca });
    session.on("error", (error: NodeJS.ErrnoException) => this.#count(error.code));
    return (this.#sessions[at] = session);
  }

  #webSocket(): void {
    const { ca, httpPort, httpsPort, speed } = this.#options;
    const url = this.#pick([`wss://${HOST}:${httpsPort}`, `ws://${HOST}:${httpPort}`]);
    const headers = { host: this.#pick(["near-web.test", "far-web.test"]) };
    // Without a server name, the certificate is checked against the address instead of the Host header.
    const options = { ca, headers, servername: "" };
    const peer = new WebSocket(url, options);
    peer.on("error", ({ message }) => this.#count(`WebSocket: ${message}`));
    peer.on("open", () => {
      const timer = setInterval(() => peer.send("x".repeat(500)), 2_000 / speed);
      const close = this.#pick([() => peer.close(), () => peer.terminate()]);
      peer.on("close", () => clearInterval(timer));
      setTimeout(close, this.#prng.below(20_000) / speed);
    });
  }

  /** Opens a connection and closes it in the middle of a head, a body or a TLS handshake. */
  #unfinishedConnection(): void {
    const { httpPort, httpsPort } = this.#options;
    const upload = `POST / HTTP/1.1\r\nHost: ${this.#anyApp()}.test\r\nContent-Length: 90000\r\n\r\n`;
    const { port, bytes } = this.#pick([
      { port: httpPort, bytes: Buffer.from("GET / HTTP/1.1\r\nHost: near") },
      { port: httpPort, bytes: Buffer.from(upload + "x".repeat(30_000)) },
      { port: httpsPort, bytes: Buffer.from("160301020001", "hex") },
    ]);
    const socket = connect(port, HOST, () => {
      socket.write(bytes);
      setTimeout(this.#pick([() => socket.destroy(), () => socket.resetAndDestroy()]), ABORT_MS);
    });
    socket.on("error", () => socket.destroy()).resume();
  }

  #anyApp(region = this.#pick(["near", "near", "far"] as const)): string {
    const name = this.#pick(["web", "h2", "pool", null, null]);
    if (name !== null) return `${region}-${name}`;
    return this.#options.liveApp(region, this.#prng.below(100) / 100);
  }

  #path(): string {
    return this.#pick(["/", "/?bytes=2000", "/?bytes=100000", "/?ms=100", "/cached?bytes=20000"]);
  }

  #pick<Item>(items: readonly Item[]): Item {
    return items[this.#prng.below(items.length)] as Item;
  }

  #count(result: unknown): void {
    const key = String(result);
    this.results.set(key, (this.results.get(key) ?? 0) + 1);
  }
}

const HOST = "127.0.0.1";
const SLOW_PATHS = ["/stream", "/?ms=2000"];
const BROKEN_APPS = ["near-broken", "far-broken"];
const SESSIONS = 4;
const ABORT_MS = 300;
