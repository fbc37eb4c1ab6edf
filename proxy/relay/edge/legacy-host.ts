/**
 * One thread's connections to a host of version 0.5, which needs a TLS connection for each service.
 *
 * One further connection, the sentinel, is never used. The relay closes it when it starts to drain, because
 * it cannot know which of the others are between two requests. The edge then offers a session again.
 */
import type { HostDial } from "../../upstream/host-dialer.ts";
import type { HandshakePacer } from "../handshake-pacer.ts";
import { RelayConnection, type RelayRoute } from "./relay-connection.ts";
import { handOver, patienceMsOf, type ServiceDial } from "./service-dial.ts";

interface LegacyHostOptions {
  readonly route: RelayRoute;
  readonly pacer: HandshakePacer;
  readonly onDialEnded: (dial: ServiceDial, code: string) => void;
  /** Offers the host a session. If it still runs 0.5, the connection is passed to `adopt`. */
  readonly reconnect: () => void;
}

export class LegacyHost {
  readonly #options: LegacyHostOptions;
  /** The callbacks of each connection that carries a service. */
  readonly #users = new Set<HostDial>();
  #sentinel: RelayConnection | null = null;
  /** Identifies the run of the relay that has the sentinel. */
  #instance: string | undefined;
  #reconnectTimer: NodeJS.Timeout | undefined;

  constructor(options: LegacyHostOptions) {
    this.#options = options;
  }

  get isActive(): boolean {
    return this.#sentinel !== null;
  }

  get hasUsers(): boolean {
    return this.#users.size > 0;
  }

  /** Makes a greeted connection the sentinel, or closes it if there already is one. */
  adopt(connection: RelayConnection, instance: string): void {
    if (this.isActive) return connection.close();
    this.#sentinel = connection;
    this.#instance = instance;
    connection.onFailure = () => {
      this.close();
      if (connection.isDraining) for (const user of this.#users) user.onDraining();
      // A WebSocket can outlive its sentinel, and must still be notified of a drain.
      else if (this.hasUsers)
        this.#reconnectTimer = setTimeout(this.#options.reconnect, RECONNECT_MS).unref();
    };
  }

  /** `isNew` is false if the dial's connect timeout is already running. */
  open(dial: ServiceDial, isNew: boolean): void {
    const { pacer } = this.#options;
    const { events, upstream } = dial;
    const start = (): void => {
      events.isWaiting = false;
      events.onWaitEnded();
      this.#connect(dial);
    };
    events.isWaiting = isNew;
    events.cancel = () => pacer.cancel(upstream.appId, start);
    pacer.schedule(upstream.appId, start);
  }

  /** Closes the sentinel, and stops the reuse of all connections. */
  close(): void {
    clearTimeout(this.#reconnectTimer);
    this.#sentinel?.close();
    this.#sentinel = null;
    this.#instance = undefined;
    for (const user of this.#users) user.onRetired();
  }

  #connect(dial: ServiceDial): void {
    const { route, onDialEnded } = this.#options;
    const { events } = dial;
    const connection = new RelayConnection(route);
    const startedAtMs = performance.now();
    let instance = "";
    events.cancel = () => {
      connection.close();
      const isLate = performance.now() - startedAtMs >= patienceMsOf(dial);
      if (isLate && !connection.isGreeted) dial.report("RELAY_UNREACHABLE");
    };
    connection.onGreeting = (greeting) => (instance = greeting);
    connection.onFailure = (code) => onDialEnded(dial, code);
    connection.open(dial.upstream, (rttMs) => {
      const { socket } = connection;
      const onread = handOver(dial, { socket, rttMs });
      this.#users.add(events);
      socket.on("close", () => this.#users.delete(events));
      // During an upgrade two processes share the port, and the sentinel covers only one of them.
      if (instance !== this.#instance) this.close();
      onDialEnded(dial, "OK");
      return onread;
    });
  }
}

const RECONNECT_MS = 1_000;
