/**
 * Finds the TCP service that a new connection is for, by its port or by the server name in its TLS
 * handshake, and passes the connection to the engine.
 */
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { decodeTcpService, portClaimOf } from "#model/rows/tcp-claims.ts";
import type { RouteParts } from "#routing/table/app-routes.ts";
import type { Place } from "#routing/types.ts";
import type { NamedClient } from "../exchange/listener-share.ts";
import { clientAddress } from "../sockets/core/client-address.ts";
import { NO_BYTES, readFirstBytes } from "../sockets/first-bytes.ts";
import type { HandleSocket } from "../sockets/handle-socket.ts";
import {
  ACCEPTED,
  DECLINED,
  postgresError,
  readCancelRequest,
  readPostgresPreamble,
  SSL_REQUEST,
} from "../tcp/core/postgres-preamble.ts";
import { type ConnectionEnds, endsOfProxyHeader } from "../tcp/core/proxy-header.ts";
import type { PostgresSessions } from "../tcp/postgres-sessions.ts";
import type { CancelKeyListener, Negotiation } from "../tcp/tcp-connection.ts";
import { offeredProtocols } from "../tls/core/client-hello.ts";
import { isHostname, plainName } from "../tls/core/server-names.ts";
import type { Diversion, TlsAcceptor } from "../tls/tls-acceptor.ts";
import type { ConnectionSink } from "./types.ts";

interface TcpRoutingOptions {
  readonly table: { routeOf(host: string): RouteParts | null };
  readonly metrics: MetricWriter;
  readonly sessions: PostgresSessions;
  /** Timeout for each message of a PostgreSQL client before TLS, in milliseconds. */
  readonly preambleMs: number;
  /** Called when a connection is dropped. */
  readonly onProgress: () => void;
}

/** An admitted connection, and the engine's entry point for its listener. */
export interface Arrival {
  readonly socket: HandleSocket;
  readonly named: NamedClient | undefined;
  readonly side: ConnectionSink;
}

/** There is one instance per data-plane thread. */
export class TcpRouting {
  readonly #options: TcpRoutingOptions;

  constructor(options: TcpRoutingOptions) {
    this.#options = options;
  }

  /** Serves a connection to a claimable port. `first` holds the bytes already read. */
  byPort(arrival: Arrival, first: Buffer): void {
    const { socket, named, side } = arrival;
    const local = placeOf(socket, "local");
    const claim = this.#find(portClaimOf(local.port));
    if (claim === null) {
      this.#countDropped("unclaimed");
      return socket.resetAndDestroy();
    }
    side.takeTcp(socket, { named, target: { ...claim, ...endsOf(arrival, local) } });
    socket.unread(first);
  }

  /**
   * Returns how to continue after a ClientHello, or null if its name does not lead to a TCP service.
   * `postgres` is set on the PostgreSQL listener.
   */
  byName(
    arrival: Arrival,
    hello: { readonly name: string | null; readonly bytes: Buffer },
    postgres?: { readonly negotiation: Negotiation | undefined },
  ): Diversion | null {
    const { socket, named, side } = arrival;
    const name = plainName(hello.name ?? "");
    // The routing table also has keys that are not hostnames, such as port claims.
    const claim = isHostname(name) ? this.#find(name) : null;
    if (claim === null) return null;
    const protocols = offeredProtocols(hello.bytes);
    if (protocols === null) {
      this.#countDropped("client-hello");
      return { kind: "taken", take: () => socket.destroy() };
    }
    const target = { ...claim, ...endsOf(arrival, placeOf(socket, "local")) };
    if (claim.mode === "terminate") {
      // The edge never negotiates HTTP/2 here. A browser would reuse the connection for the other names
      // of a wildcard certificate, and send this app the requests of other apps.
      const alpn = protocols.includes("postgresql") ? "postgresql" : "none";
      const { appId, service } = claim;
      const onCancelKey: CancelKeyListener | undefined =
        postgres &&
        ((key, upstream) =>
          this.#options.sessions.add(target.source.host, key, { name, appId, service, upstream }));
      const onSecure = (): void => side.takeTcp(socket, { named, target, onCancelKey });
      return { kind: "terminate", alpn, onSecure };
    }
    const take = (): void => {
      side.takeTcp(socket, { named, target, negotiation: postgres?.negotiation });
      socket.unread(hello.bytes);
    };
    return { kind: "taken", take };
  }

  /** Serves a connection to the PostgreSQL listener. A client may ask for GSSAPI once, before TLS. */
  byPostgresName(
    arrival: Arrival,
    first: Buffer,
    acceptor: TlsAcceptor,
    allowsGssRequest = true,
  ): void {
    const { socket } = arrival;
    readFirstBytes(socket, {
      limitMs: this.#options.preambleMs,
      read: readPostgresPreamble,
      first,
      refused: () => this.#countDropped("preamble"),
      done: ({ request }, rest) => {
        if (request === "plaintext") return this.#rejectPlaintext(socket);
        if (request === "cancel") return this.#byCancelKey(arrival, rest);
        if (request === "gss" && !allowsGssRequest) {
          this.#countDropped("preamble");
          return socket.destroy();
        }
        if (request === "gss") {
          socket.write(DECLINED);
          return this.byPostgresName(arrival, NO_BYTES, acceptor, false);
        }
        if (request === "ssl") socket.write(ACCEPTED);
        const negotiation = request === "ssl" ? SSL_NEGOTIATION : undefined;
        acceptor.accept(socket, rest, (hello) => {
          const diversion = this.byName(arrival, hello, { negotiation });
          if (diversion === null) this.#countDropped("unclaimed");
          return diversion ?? { kind: "reject" };
        });
      },
    });
  }

  /** Sends a cancel request to its session's machine. Like PostgreSQL, it never responds to one. */
  #byCancelKey(arrival: Arrival, first: Buffer): void {
    const { socket, named, side } = arrival;
    readFirstBytes(socket, {
      limitMs: this.#options.preambleMs,
      read: readCancelRequest,
      first,
      refused: () => this.#countDropped("preamble"),
      done: ({ key }, _rest, request) => {
        const ends = endsOf(arrival, placeOf(socket, "local"));
        const session = this.#options.sessions.find(ends.source.host, key);
        if (session === null) {
          this.#countDropped("cancel-key");
          return socket.destroy();
        }
        side.takeTcp(socket, { named, target: { ...session, ...ends } });
        socket.unread(request);
      },
    });
  }

  #find(name: string) {
    const route = this.#options.table.routeOf(name);
    const service = decodeTcpService(route?.service ?? null);
    if (route === null || service === null) return null;
    return { name, appId: route.appId, service: service.name, mode: service.mode };
  }

  #rejectPlaintext(socket: HandleSocket): void {
    this.#countDropped("plaintext");
    socket.write(TLS_REQUIRED, () => socket.destroy());
  }

  #countDropped(
    reason: "unclaimed" | "client-hello" | "preamble" | "plaintext" | "cancel-key",
  ): void {
    this.#options.metrics.counter("patina_tcp_connections_dropped_total", { reason }).add();
    this.#options.onProgress();
  }
}

function endsOf({ socket, named }: Arrival, local: Place): ConnectionEnds {
  if (named?.header !== undefined) return endsOfProxyHeader(named.header);
  return { source: placeOf(socket, "remote"), destination: local };
}

/** Returns an address of the socket. It is empty if the client has already reset the connection. */
function placeOf(socket: HandleSocket, side: "local" | "remote"): Place {
  const { host = "", port = 0 } = socket.placeOf(side) ?? {};
  return { host: clientAddress(host), port };
}

const SSL_NEGOTIATION: Negotiation = { request: SSL_REQUEST, reply: ACCEPTED };
const TLS_REQUIRED = postgresError(
  "this port selects the database by its TLS server name; connect with sslmode=require",
);
