/**
 * Connects an edge to the services that are local to a host: directly on its own host, and otherwise through
 * that host's relay. It never falls back to a direct connection. There is one instance per data-plane thread.
 */
import { setCondition } from "#base/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { placeText } from "#base/rows/service-via.ts";
import type { Place, Via } from "../../routing/types.ts";
import type { PatinaConfig } from "../config/config.ts";
import { dial, type DialOptions, secureInside } from "../upstream/dial.ts";
import type { HostDial, HostDialer } from "../upstream/host-dialer.ts";
import type { Upstream } from "../upstream/types.ts";
import { HOST_FAILURES } from "./failures.ts";
import { HandshakePacer } from "./handshake-pacer.ts";
import { HostConnections, type SpareBudget } from "./host-connections.ts";
import { LocalTargets } from "./local-targets.ts";
import type { RelayRoute } from "./relay-connection.ts";
import { RelayPeers } from "./relay-peers.ts";

export class RelayDialer implements HostDialer {
  readonly #ownName: string;
  readonly #log: Logger;
  readonly #targets: LocalTargets;
  readonly #peers: RelayPeers | null = null;
  readonly #budget: SpareBudget;
  readonly #hosts = new Map<string, HostConnections>();
  readonly #pacer = new HandshakePacer();
  readonly #timer = setInterval(() => this.#sweep(), SWEEP_MS).unref();

  constructor(config: PatinaConfig, stateFolder: string, log: Logger, onProgress: () => void) {
    this.#ownName = config.replica.node;
    this.#log = log;
    this.#targets = new LocalTargets(config, stateFolder);
    const shareOf = (total: number): number => Math.ceil(total / config.proxy.threads);
    this.#budget = {
      usual: shareOf(SPARES.usual),
      burst: shareOf(SPARES.burst),
      free: shareOf(SPARES.total),
    };
    try {
      if (config.renewal !== undefined)
        this.#peers = new RelayPeers(config, stateFolder, log, onProgress);
    } catch (error) {
      // The edge can still serve all other machines.
      log.warn?.("certificate-unreadable", errorText(error));
    }
  }

  firstHopOf(upstream: Upstream): Place | null {
    const { name, relay = null } = upstream.via as Via;
    return name === this.#ownName ? this.#targets.resolve(upstream) : relay;
  }

  dial(upstream: Upstream, options: DialOptions, events: HostDial): void {
    const { name } = upstream.via as Via;
    const [hop, peers] = [this.firstHopOf(upstream), this.#peers];
    if (hop === null) return events.onFailure("RELAY_FORBIDDEN");
    if (name === this.#ownName) {
      // The certificate must have the published address, which behind NAT is not the dialled one.
      const tls = options.tls && {
        ...options.tls,
        identity: options.tls.identity ?? upstream.host,
      };
      return events.onSocket(dial({ ...options, tls, upstream: hop }));
    }
    if (peers === null) {
      this.#report({ name, relay: hop }, "RELAY_NO_CERTIFICATE");
      return events.onFailure("RELAY_NO_CERTIFICATE");
    }
    const { sockets, oneWayMs, onread } = options;
    const route = { sockets, peers, name, relay: hop, oneWayMs, buffer: onread.buffer() };
    const start = (): void => {
      events.isWaiting = false;
      events.onWaitEnded();
      this.#open(route, { upstream, options, events }, REDIALS_MAX);
    };
    events.isWaiting = true;
    events.cancel = () => this.#pacer.cancel(upstream.appId, start);
    this.#pacer.schedule(upstream.appId, start);
  }

  close(): void {
    clearInterval(this.#timer);
    for (const host of this.#hosts.values()) host.retire();
    this.#peers?.close();
  }

  #open(
    route: RelayRoute,
    request: { upstream: Upstream; options: DialOptions; events: HostDial },
    redialsLeft: number,
  ): void {
    const { upstream, options, events } = request;
    const host = this.#connectionsTo(route);
    const connection = host.acquire();
    const startedAtMs = performance.now();
    events.cancel = () => {
      connection.close();
      if (performance.now() - startedAtMs < UNRESPONSIVE_MS + 3 * upstream.rttMs) return;
      // A NAT that has forgotten this connection has probably forgotten the spare ones too.
      host.closeSpares();
      if (!connection.isGreeted) this.#report(route, "RELAY_UNREACHABLE");
    };
    connection.onFailure = (code) => {
      // The service has received nothing, and the relay's successor may already be listening.
      if (code === "RELAY_CLOSED" && redialsLeft > 0) {
        host.closeSpares();
        return this.#open(route, request, redialsLeft - 1);
      }
      this.#report(route, code);
      events.onFailure(code);
    };
    connection.open(upstream, (rttMs) => {
      const { socket, onread } =
        options.tls === null
          ? { socket: connection.socket, onread: options.onread }
          : secureInside(connection.socket, options.tls, options);
      events.onSocket(socket);
      events.onRelayed(rttMs);
      host.addUser(connection, events);
      this.#report(route, "OK");
      return onread;
    });
  }

  #connectionsTo(route: RelayRoute): HostConnections {
    const key = `${route.name}@${placeText(route.relay)}`;
    if (this.#hosts.get(key)?.isRetired === true) this.#hosts.delete(key);
    return this.#hosts.getOrInsertComputed(key, () => new HostConnections(route, this.#budget));
  }

  #report({ name, relay }: Pick<RelayRoute, "name" | "relay">, code: string): void {
    const text = HOST_FAILURES[code]?.[0];
    const message =
      text === undefined ? null : `the relay of ${name} at ${placeText(relay)} ${text}`;
    setCondition(this.#log, "relay-unreachable", message, { host: name });
  }

  #sweep(): void {
    for (const [key, host] of this.#hosts) {
      host.sweep();
      if (host.isRetired) this.#hosts.delete(key);
    }
  }
}

/** Spare connections of one edge, which its threads divide: to each host, after a burst, and to all hosts. */
const SPARES = { usual: 8, burst: 128, total: 2_048 };
const SWEEP_MS = 60_000;
const REDIALS_MAX = 2;
const UNRESPONSIVE_MS = 400;
