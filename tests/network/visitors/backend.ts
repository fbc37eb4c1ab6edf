/**
 * One process of an app. It runs in the test's process, so that its records share the visitors' clock,
 * but it listens in its host's network namespace.
 */
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { Duplex } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";
import { WebSocketServer } from "ws";
import type { Receipt } from "./history.ts";
import type { Host } from "./host.ts";
import type { Journal } from "./journal.ts";
import type { Version } from "./plan.ts";

export const CHECK_PATH = "/up";

export type BackendIdentity = Pick<Receipt, "app" | "port" | "isPrivate">;

export class Backend {
  readonly identity: BackendIdentity;
  /** Extra time before each response. */
  delayMs = 0;
  readonly #host: Host;
  readonly #journal: Journal;
  readonly #server = createServer();
  readonly #webSockets = new WebSocketServer({ noServer: true });
  #readyMs = Infinity;

  constructor(identity: BackendIdentity, host: Host, journal: Journal) {
    this.identity = identity;
    this.#host = host;
    this.#journal = journal;
    this.#server.on("request", (request, response) => void this.#respond(request, response));
    this.#server.on("upgrade", (request, socket, head) => this.#upgrade(request, socket, head));
  }

  get address(): string {
    return `127.0.0.1:${this.identity.port}`;
  }

  async start(version: Version = "good"): Promise<void> {
    this.#readyMs = this.#journal.now() + STARTUP_MS[version];
    this.#host.namespace.enter(() => this.#server.listen(this.identity.port));
    await once(this.#server, "listening");
    this.#log(`a ${version} version starts`);
  }

  /** Aborts all requests, so that visitors notice a drain that has finished too early. */
  stop(): void {
    if (!this.#server.listening) return;
    this.#log("stops");
    this.#server.close();
    this.#server.closeAllConnections();
    for (const client of this.#webSockets.clients) client.terminate();
  }

  async #respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    this.#record(request, response);
    request.resume();
    if (this.#journal.now() < this.#readyMs) return void response.writeHead(503).end();
    const { kind } = parsePath(request);
    await sleep(this.delayMs + (kind === "poll" ? HOLD_MS : 0));
    if (kind !== "download") return void response.end();
    response.setHeader("content-length", PARTS * PART.length);
    await sendSlowly(() => response.write(PART));
    response.end();
  }

  #upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    this.#record(request, socket);
    if (this.#journal.now() < this.#readyMs) return void socket.destroy();
    this.#webSockets.handleUpgrade(request, socket, head, (client) => {
      client.on("error", () => client.terminate());
      void sendSlowly(() => client.send("tick")).then(() => client.close(1000));
    });
  }

  /** Records a visitor's request. Health checks have no ID. */
  #record(request: IncomingMessage, output: ServerResponse | Duplex): void {
    const { visitId } = parsePath(request);
    if (visitId === undefined) return;
    const span = { startMs: this.#journal.now(), endMs: Infinity };
    const receipt = { ...this.identity, host: this.#host.name, visitId, ...span };
    this.#journal.receipts.push(receipt);
    output.once("close", () => (receipt.endMs = this.#journal.now()));
  }

  #log(text: string): void {
    this.#journal.log(
      "test",
      `${this.identity.app} at ${this.#host.name}:${this.identity.port}: ${text}`,
    );
  }
}

/** Visitors request `/KIND/ID`, so that the edges' access logs also show the ID. */
function parsePath({ url = "" }: IncomingMessage) {
  const [, kind, visitId] = url.split("/");
  return { kind, visitId };
}

async function sendSlowly(sendPart: () => void): Promise<void> {
  for (let part = 0; part < PARTS; part++) {
    sendPart();
    await sleep(HOLD_MS / PARTS);
  }
}

const STARTUP_MS: Record<Version, number> = { good: 0, slow: 2_000, broken: Infinity };
/** Duration of a long poll, a download or a WebSocket. It exceeds the default `proxy.drain_wait_ms`. */
const HOLD_MS = 2_500;
const PARTS = 5;
const PART = Buffer.alloc(16_384, "x");
