/**
 * Opens and closes the health port on the watchdog thread. In an upgrade, the old and the new process can
 * share its listening socket, and the old one then closes its connections without losing a request.
 */
import type { IncomingMessage, RequestListener, Server, ServerResponse } from "node:http";
import { type AddressInfo, Server as NetServer } from "node:net";
import type { Logger } from "#base/logger.ts";
import { http } from "#base/net/node-http.ts";
import type { HealthAddress } from "../types.ts";
import type { FromWatchdogThread, HealthSocket } from "./thread-messages.ts";

interface HealthPortOptions {
  /** Null if no health port is configured. */
  readonly address: HealthAddress | null;
  readonly createServer: (address: HealthAddress) => Server;
  readonly log: Logger;
  readonly post: (message: FromWatchdogThread) => void;
}

export class HealthPort {
  readonly #options: HealthPortOptions;
  #server: Server | null = null;

  constructor(options: HealthPortOptions) {
    this.#options = options;
  }

  /** Binds the port, or accepts connections on the socket `fd`. Posts `started` or `failed`. */
  open(fd?: number): void {
    const { address, createServer, log, post } = this.#options;
    if (address === null) return post({ kind: "started", socket: null });
    if (this.#server !== null) return post({ kind: "started", socket: socketOf(this.#server) });
    const server = (this.#server = createServer(address));
    const { host } = address;
    let mayMove = address.mayMove === true;
    server.on("error", (error) => {
      const code = "code" in error ? String(error.code) : "UNKNOWN";
      if (code !== "EADDRINUSE" || !mayMove) {
        return post({ kind: "failed", code, message: error.message });
      }
      mayMove = false;
      server.listen({ host, port: 0 }, BACKLOG);
    });
    server.once("listening", () => {
      const socket = socketOf(server);
      if (address.port !== 0 && socket.port !== address.port) {
        const text =
          `port ${address.port} is in use by another process; serving metrics and health checks` +
          ` on port ${socket.port} instead`;
        log.warn?.("metrics-port-taken", text, { host, port: socket.port });
      }
      post({ kind: "started", socket });
    });
    server.listen(fd === undefined ? { host, port: address.port } : { fd }, BACKLOG);
  }

  /** Frees the port immediately. Responses in progress are completed. */
  close(): void {
    this.#server?.close();
    this.#server = null;
  }

  /**
   * Leaves new connections to the process that shares the socket. The next request on an open connection is
   * forwarded to that process, and gets `Connection: close`. Resolves when all have closed or been idle for
   * longer than the keep-alive timeout.
   */
  async retire(): Promise<void> {
    const server = this.#server;
    if (server?.listening !== true) return;
    const { address: host, port } = server.address() as AddressInfo;
    const [respond] = server.listeners("request") as RequestListener[];
    server.removeAllListeners("request").on("request", (request, response) => {
      response.setHeader("connection", "close");
      forward({ host, port }, request, response).catch(() => respond?.(request, response));
    });
    await new Promise((resolve) => {
      // The HTTP server's own `close` would also close idle connections, on which a probe may be in transit.
      NetServer.prototype.close.call(server, resolve);
      setTimeout(resolve, server.keepAliveTimeout + RETIRE_MARGIN_MS);
    });
  }
}

/** Rejects, without having written a response, if the other process does not respond. */
async function forward(
  target: { readonly host: string; readonly port: number },
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  const { method, url: path, headers } = request.resume();
  const signal = AbortSignal.timeout(FORWARD_MS);
  const options = { method, path, headers: { host: headers.host ?? "localhost" }, signal };
  const reply = await new Promise<IncomingMessage>((resolve, reject) => {
    http
      .request({ ...target, ...options, agent: false }, resolve)
      .on("error", reject)
      .end();
  });
  const body = Buffer.concat((await reply.toArray()) as Buffer[]);
  response.writeHead(reply.statusCode ?? 500, reply.headers).end(body);
}

function socketOf(server: Server): HealthSocket {
  const { _handle: handle } = server as unknown as { readonly _handle: { readonly fd: number } };
  return { fd: handle.fd, port: (server.address() as AddressInfo).port };
}

const BACKLOG = 128;
/** Node closes an idle connection a second after the keep-alive timeout that it advertises. */
const RETIRE_MARGIN_MS = 1_500;
const FORWARD_MS = 5_000;
