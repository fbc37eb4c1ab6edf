/**
 * One process of an app. It runs in the test's process, so that its records share the visitors' clock,
 * but it listens in its host's network namespace.
 */
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { Duplex } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";
import { crc32 } from "node:zlib";
import { WebSocketServer } from "ws";
import type { Receipt } from "./history.ts";
import type { Host } from "./host.ts";
import type { Journal, Writable } from "./journal.ts";
import type { Version } from "./steps.ts";

export const CHECK_PATH = "/up";

export type BackendIdentity = Pick<Receipt, "app" | "port" | "privateSinceMs">;

export class Backend {
  readonly identity: BackendIdentity;
  /** Extra time before each response. */
  delayMs = 0;
  /** The host on which the next `start` listens. */
  host: Host;
  readonly #journal: Journal;
  readonly #server = createServer();
  readonly #webSockets = new WebSocketServer({ noServer: true });
  #readyMs = Infinity;

  constructor(identity: BackendIdentity, host: Host, journal: Journal) {
    this.identity = identity;
    this.host = host;
    this.#journal = journal;
    this.#server.on("request", (request, response) => void this.#respond(request, response));
    this.#server.on("upgrade", (request, socket, head) => this.#upgrade(request, socket, head));
  }

  get address(): string {
    return `127.0.0.1:${this.identity.port}`;
  }

  get isRunning(): boolean {
    return this.#server.listening;
  }

  async start(version: Version = "good"): Promise<void> {
    this.#readyMs = this.#journal.now() + STARTUP_MS[version];
    this.host.namespace.enter(() => this.#server.listen(this.identity.port));
    await once(this.#server, "listening");
    this.#log(`a ${version} version starts`);
  }

  /** Aborts all requests, so that visitors notice a drain that has finished too early. */
  stop(): void {
    if (!this.isRunning) return;
    this.#log("stops");
    this.#server.close();
    this.#server.closeAllConnections();
    for (const client of this.#webSockets.clients) client.terminate();
  }

  async #respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const receipt = this.#record(request, response);
    request.on("data", (chunk: Buffer) => {
      receipt.requestChecksum = crc32(chunk, receipt.requestChecksum);
    });
    if (this.#journal.now() < this.#readyMs) return void response.writeHead(503).end();
    // A request that is aborted never ends, and needs no response.
    await new Promise((resolve) => request.on("end", resolve));
    const { kind } = parsePath(request);
    await sleep(this.delayMs + (kind === "poll" ? HOLD_MS : 0));
    if (kind !== "download") return void response.end(createPart(receipt, 0, SMALL_PART_BYTES));
    response.setHeader("content-length", PARTS * LARGE_PART_BYTES);
    await sendSlowly((at) => response.write(createPart(receipt, at, LARGE_PART_BYTES)));
    response.end();
  }

  #upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    const receipt = this.#record(request, socket);
    if (this.#journal.now() < this.#readyMs) return void socket.destroy();
    this.#webSockets.handleUpgrade(request, socket, head, (client) => {
      client.on("error", () => client.terminate());
      const sendPart = (at: number) => client.send(createPart(receipt, at, SMALL_PART_BYTES));
      void sendSlowly(sendPart).then(() => client.close(1000));
    });
  }

  /** Returns a request's receipt, and adds it to the history unless the request is a health check. */
  #record(request: IncomingMessage, output: ServerResponse | Duplex): Writable<Receipt> {
    const { visitId = "" } = parsePath(request);
    const span = { startMs: this.#journal.now(), endMs: Infinity };
    const checksums = { requestChecksum: 0, responseChecksum: 0 };
    const receipt = { ...this.identity, host: this.host.name, visitId, ...span, ...checksums };
    if (visitId !== "") this.#journal.receipts.push(receipt);
    output.once("close", () => (receipt.endMs = this.#journal.now()));
    return receipt;
  }

  #log(text: string): void {
    this.#journal.log(
      "test",
      `${this.identity.app} at ${this.host.name}:${this.identity.port}: ${text}`,
    );
  }
}

/** Visitors request `/VISITOR/KIND/ID`. */
function parsePath({ url = "" }: IncomingMessage) {
  const [kind, visitId] = url.split("/").slice(2);
  return { kind, visitId };
}

/** Returns a part of a response that differs from every other, and adds it to the receipt's checksum. */
function createPart(receipt: Writable<Receipt>, at: number, bytes: number): Buffer {
  const part = Buffer.alloc(bytes, `${receipt.visitId} ${receipt.port} ${at}\n`);
  receipt.responseChecksum = crc32(part, receipt.responseChecksum);
  return part;
}

async function sendSlowly(sendPart: (at: number) => void): Promise<void> {
  for (let at = 0; at < PARTS; at++) {
    sendPart(at);
    await sleep(HOLD_MS / PARTS);
  }
}

const STARTUP_MS: Record<Version, number> = { good: 0, slow: 2_000, broken: Infinity };
/** Duration of a long poll, a download or a WebSocket. It exceeds the default `proxy.drain_wait_ms`. */
const HOLD_MS = 2_500;
const PARTS = 5;
const SMALL_PART_BYTES = 64;
const LARGE_PART_BYTES = 16_384;
