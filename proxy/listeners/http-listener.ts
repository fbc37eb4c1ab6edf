/**
 * The listening socket of one data-plane thread, for plain HTTP or TLS.
 *
 * The listener either binds an address or inherits a file descriptor from the supervisor. An
 * inherited socket outlives this process, so connections that arrive during a restart wait in its
 * backlog.
 */
import { createServer, type AddressInfo, type Server } from "node:net";
import { getSystemErrorName } from "node:util";

import { PatinaError } from "#base/errors.ts";

import type { ListenerEngine } from "./types.ts";
import type { NamedClient } from "../exchange/listener-share.ts";
import { HandleSocket } from "../sockets/handle-socket.ts";
import { admit, type ArrivalRules, Arrivals } from "./arrivals.ts";
import type { ListenerName } from "./own-listeners.ts";
import type { TcpRouting } from "./tcp-routing.ts";
import { isHostname, plainName } from "../tls/core/server-names.ts";
import type { PeerCheck } from "../tls/peer-check.ts";
import { type Diversion, TlsAcceptor, type TlsAcceptorOptions } from "../tls/tls-acceptor.ts";

/** An inherited file descriptor, or an address to bind. */
export type ListenSource =
  | { readonly fd: number }
  | { readonly host: string; readonly port: number; readonly reusePort?: boolean };

export interface HttpListenerOptions extends ArrivalRules {
  readonly source: ListenSource;
  readonly engine: ListenerEngine;
  /** Display name of the listener. Default: `HTTP` or `HTTPS`. */
  readonly name?: ListenerName;
  /** The listener's clients are edges in other regions. Default false. */
  readonly isGateway?: boolean;
  /** TLS settings. If absent, the listener serves plain HTTP. */
  readonly tls?: Omit<TlsAcceptorOptions, "sockets">;
  /** Further check of a client whose certificate has been verified. */
  readonly admitPeer?: PeerCheck | undefined;
  /** Diverts the TLS connections of hostnames that lead to TCP services. If absent, none does. */
  readonly tcp?: Pick<TcpRouting, "byName"> | undefined;
  /** The public HTTPS port, as clients see it. Default 443. */
  readonly httpsPort?: number | undefined;
  /**
   * Preformatted header lines to add to every response, such as `strict-transport-security: ...`.
   */
  readonly addedLines?: string;
}

export interface HttpListener {
  readonly address: AddressInfo;
  /** Null for plain HTTP. */
  readonly acceptor: TlsAcceptor | null;
  readonly arrivals: Pick<Arrivals, "whenClosed">;
  /**
   * Stops accepting connections, but keeps existing ones. An inherited socket stays open in the
   * supervisor.
   */
  stop(): void;
  /**
   * Stops accepting and drains the engine. Resolves with the number of connections aborted at
   * `deadlineMs`.
   */
  drain(deadlineMs: number): Promise<number>;
  /** Stops accepting and immediately closes all of the engine's connections. */
  close(): Promise<void>;
  /** Reloads changed certificate files immediately, instead of at the next periodic check. */
  refreshCertificates(): Promise<void>;
}

/** Starts a listener. Rejects with `LISTEN_FAILED` if the socket cannot be bound or inherited. */
export async function createHttpListener(options: HttpListenerOptions): Promise<HttpListener> {
  const { admission, engine, preface, source, tcp, tls } = options;
  const acceptor = tls ? new TlsAcceptor({ ...tls, sockets: engine.sockets }) : null;
  const client = engine.acceptFrom({
    proto: tls ? "https" : "http",
    httpsPort: options.httpsPort,
    addedLines: options.addedLines ?? "",
    isGateway: options.isGateway ?? false,
  });
  const take = (socket: HandleSocket, first: Buffer, named?: NamedClient): void => {
    const address = named?.address ?? socket.remoteAddress ?? "";
    const release = admit(socket, address, admission);
    if (release === null) {
      if (acceptor === null) client.refuse(socket, address, "CLIENT_CONNECTIONS");
      else socket.destroy();
    } else if (acceptor === null) {
      client.take(socket, named);
      socket.unread(first);
    } else {
      const terminate = (serverName: string): Diversion => ({
        kind: "terminate",
        clientCas: isHostname(serverName) ? client.clientCasFor(serverName) : null,
        onSecure: ({ requestedCas, certificate }) => {
          if (admission?.limitsHandshakesOnly === true) release();
          if (options.admitPeer?.(socket, socket.peerCertificate()?.der) === false) {
            return socket.destroy();
          }
          client.take(socket, named, { serverName, requestedCas, certificate });
        },
      });
      acceptor.accept(
        socket,
        first,
        (hello) =>
          tcp?.byName({ socket, named, side: client }, hello) ??
          terminate(plainName(hello.name ?? "")),
      );
    }
  };
  const arrivals = new Arrivals(options, take);
  const server = createServer();
  await listen(server, source);
  const address = server.address() as AddressInfo;
  const closed = new Promise<void>((resolve) => server.once("close", () => resolve()));
  const stopAccepting = engine.sockets.accept(server, {
    name: options.name ?? (tls ? "https" : "http"),
    // Delay the first ACK only for plain HTTP, where the engine can detect an incomplete request.
    delaysAck: acceptor === null && preface === undefined,
    onConnection: (handle) =>
      arrivals.arrive(new HandleSocket(handle, client.onread), acceptor !== null),
    onAcceptError: (errno) => admission?.onRefused("all", getSystemErrorName(errno)),
  });
  const stop = (): void => {
    acceptor?.close();
    stopAccepting();
  };
  return {
    address,
    acceptor,
    arrivals,
    stop,
    drain: async (deadlineMs) => {
      stop();
      const abortedCount = await engine.drain(deadlineMs);
      arrivals.close();
      await closed;
      return abortedCount;
    },
    close: async () => {
      stop();
      engine.close();
      arrivals.close();
      await closed;
    },
    refreshCertificates: async () => await acceptor?.refresh(),
  };
}

/** Binds an address or adopts a descriptor. Rejects with `LISTEN_FAILED`. */
export function listen(server: Server, source: ListenSource): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once("error", (cause) => {
      const what = "fd" in source ? `socket ${source.fd}` : `${source.host}:${source.port}`;
      reject(new PatinaError("LISTEN_FAILED", `cannot listen on ${what}`, { cause }));
    });
    // For an inherited socket, Node accepts the backlog only as this argument, and otherwise lowers
    // it to 511.
    server.listen(source, BACKLOG, () => resolve());
  });
}

/**
 * Size of the accept queue, which holds connections during a restart. The kernel caps it at
 * `somaxconn`.
 */
const BACKLOG = 4096;
