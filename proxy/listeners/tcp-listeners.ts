/**
 * Accepts connections on the claimable TCP ports and on the PostgreSQL port, for one data-plane thread.
 *
 * The supervisor holds one socket for every port of the range, and all threads accept from it. A claim
 * therefore takes effect as soon as it is in the routing table, and survives a restart of the edge process.
 */
import { type AddressInfo, createServer } from "node:net";
import { getSystemErrorName } from "node:util";
import type { Place } from "#routing/types.ts";
import { type TcpAddresses, tcpPlacesOf } from "../config/tcp-ports.ts";
import { HandleSocket } from "../sockets/handle-socket.ts";
import type { AcceptOptions } from "../sockets/types.ts";
import type { TlsAcceptor } from "../tls/tls-acceptor.ts";
import { admit, type ArrivalRules, Arrivals } from "./arrivals.ts";
import { listen } from "./http-listener.ts";
import type { Arrival, TcpRouting } from "./tcp-routing.ts";
import type { ListenerEngine } from "./types.ts";

interface TcpListenerOptions {
  readonly tcp: TcpAddresses;
  /** The inherited sockets, in the order of `tcpPlacesOf`. If there are none, the thread binds its own. */
  readonly fds: readonly number[];
  readonly isMainThread: boolean;
  /** Whether other threads bind the same addresses, if no sockets are inherited. */
  readonly reusePort: boolean;
  readonly rules: ArrivalRules;
  readonly engine: ListenerEngine;
  readonly routing: TcpRouting;
  /** The TLS settings of the HTTPS listener, which the PostgreSQL listener requires. */
  readonly acceptor: TlsAcceptor | null;
}

export class TcpListeners {
  /** The bound addresses, in the order of `tcpPlacesOf`. */
  readonly places: Place[] = [];
  readonly arrivals: Arrivals[] = [];
  readonly #options: TcpListenerOptions;
  readonly #stops: (() => void)[] = [];

  constructor(options: TcpListenerOptions) {
    this.#options = options;
  }

  /** Starts accepting. Rejects with `LISTEN_FAILED` if a socket cannot be bound. */
  async start(): Promise<void> {
    const { acceptor, fds, routing, tcp } = this.#options;
    const places = tcpPlacesOf({ tcp });
    const postgresAt = tcp.postgres_addr === undefined ? -1 : places.length - 1;
    const ofPort = this.#acceptOptions(false, (arrival, first) => routing.byPort(arrival, first));
    for (const [at, place] of places.entries()) {
      const options =
        at === postgresAt && acceptor !== null
          ? this.#acceptOptions(true, (one, first) => routing.byPostgresName(one, first, acceptor))
          : ofPort;
      this.places.push(await this.#accept(place, fds[at], options));
    }
  }

  /** Stops accepting. Inherited sockets stay open in the supervisor. */
  stop(): void {
    for (const stop of this.#stops.splice(0)) stop();
  }

  /** Closes the connections that are still in a handshake. */
  close(): void {
    this.stop();
    for (const arrivals of this.arrivals) arrivals.close();
  }

  async #accept(place: Place, fd: number | undefined, options: AcceptOptions): Promise<Place> {
    const { engine, isMainThread, reusePort } = this.#options;
    const { sockets } = engine;
    if (fd !== undefined && sockets.acceptShared !== undefined) {
      this.#stops.push(sockets.acceptShared(fd, options));
      return place;
    }
    // Node closes a descriptor when it stops listening, so only one thread can use it.
    if (fd !== undefined && !isMainThread) return place;
    const server = createServer();
    await listen(server, fd === undefined ? { ...place, reusePort } : { fd });
    const { address: host, port } = server.address() as AddressInfo;
    this.#stops.push(sockets.accept(server, options));
    return { host, port };
  }

  #acceptOptions(
    hasHandshake: boolean,
    serve: (arrival: Arrival, first: Buffer) => void,
  ): AcceptOptions {
    const { engine, rules } = this.#options;
    const side = engine.acceptFrom({ proto: "http" });
    const arrivals = new Arrivals(rules, (socket, first, named) => {
      const address = named?.address ?? socket.remoteAddress ?? "";
      if (admit(socket, address, rules.admission) === null) socket.destroy();
      else serve({ socket, named, side }, first);
    });
    this.arrivals.push(arrivals);
    return {
      name: "tcp",
      onConnection: (handle) =>
        arrivals.arrive(new HandleSocket(handle, side.onread), hasHandshake),
      onAcceptError: (errno) => rules.admission?.onRefused("all", getSystemErrorName(errno)),
    };
  }
}
