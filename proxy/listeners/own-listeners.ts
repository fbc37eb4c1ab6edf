/**
 * Tracks the addresses that this process listens on. `BoundListeners` supplies every TCP server that
 * any thread has opened. The config and the `bound` messages add display names, the sockets that only the
 * native addon uses, and the listeners that the previous process still holds during an upgrade.
 */
import { networkInterfaces } from "node:os";
import { splitHostPort } from "#base/net/host-port.ts";
import type { Logger } from "#base/logger.ts";
import { ownListenerAt } from "#routing/table/own-listeners.ts";
import type { OwnListener, OwnAddresses, Place } from "#routing/types.ts";
import { BoundListeners } from "#watchdog/bound-listeners.ts";
import type { PatinaConfig } from "../config/config.ts";
import { metricsAddressOf, type Mode } from "../config/host-role.ts";
import { tcpPlacesOf } from "../config/tcp-ports.ts";
import type { ConnectionEnds } from "../upstream/dial.ts";
import { clientAddress } from "../sockets/core/client-address.ts";

/**
 * The names of the TCP listeners. Gossip is excluded because it uses UDP, so a machine may use the
 * same port for TCP.
 */
export type ListenerName =
  | "HTTP"
  | "HTTPS"
  | "TCP"
  | "API"
  | "metrics"
  | "gateway"
  | "global API"
  | "DNS"
  | "signer";

/** Notifies every routing table of the addresses that a listener has bound. */
export interface ListenerBound {
  readonly kind: "bound";
  readonly name: ListenerName;
  readonly places: readonly Partial<Place>[];
}

interface OwnListenersOptions {
  readonly config: PatinaConfig;
  /** Null if another thread of the process already logs the same warnings. */
  readonly log: Logger | null;
  /** Called when the listeners' or the host's addresses change. */
  readonly onChange: (own: OwnAddresses) => void;
}

/** The addresses of this process's listeners and of the host's network interfaces. */
export class OwnListeners {
  readonly #options: OwnListenersOptions;
  readonly #placesByName: Map<ListenerName, readonly Place[]>;
  readonly #warned = new Set<string>();
  readonly #bound = BoundListeners.ofProcess();
  /** The number of bound addresses that `#places` includes. */
  #boundCount = 0;
  #places: OwnAddresses;

  constructor(options: OwnListenersOptions) {
    this.#options = options;
    this.#placesByName = placesOf(options.config);
    this.#places = this.#read();
  }

  get places(): OwnAddresses {
    return this.#places;
  }

  /**
   * Records a listener's bound addresses. An omitted host or port keeps the previous value at the
   * same index.
   */
  bound({ name, places }: Pick<ListenerBound, "name" | "places">): void {
    const before = this.#placesByName.get(name) ?? [];
    const after = places.map((place, at) => ({ host: "", port: 0, ...before[at], ...place }));
    this.#placesByName.set(name, after);
    this.refresh();
  }

  /** Rereads the host's interface addresses, which can change at any time. */
  refresh(): void {
    const places = this.#read();
    if (textOf(places) === textOf(this.#places)) return;
    this.#places = places;
    this.#options.onChange(places);
  }

  /** Calls `refresh` if a thread has bound another address. The check costs one memory read. */
  refreshIfBound(): void {
    if (this.#bound !== null && this.#bound.count !== this.#boundCount) this.refresh();
  }

  /** Calls `refresh` whenever a thread binds another address, until `signal` aborts. */
  followBound(signal: AbortSignal): void {
    void this.#bound?.follow(this.#boundCount, () => this.refreshIfBound(), signal);
  }

  /** Returns the listener that a connection to `place` would reach now, or null if there is none. */
  listenerAt({ host, port }: Place): OwnListener | null {
    this.refreshIfBound();
    // Check the port first, because reading the interface addresses costs system calls.
    if (!this.#places.listeners.some((listener) => listener.port === port)) return null;
    this.refresh();
    return ownListenerAt({ host: clientAddress(host), port }, this.#places);
  }

  /**
   * Returns true if a connection to a machine has reached one of this process's listeners. The
   * connection's source address always counts as an address of this host.
   */
  isReachedBy(ends: ConnectionEnds): boolean {
    this.refreshIfBound();
    const remote = ends.placeOf("remote");
    // Check the port first, because reading the local address costs another system call.
    if (!this.#places.listeners.some(({ port }) => port === remote?.port)) return false;
    const place = { host: clientAddress(remote?.host ?? ""), port: remote?.port ?? 0 };
    const hostAddresses = new Set([clientAddress(ends.placeOf("local")?.host ?? "")]);
    const isOurs = ownListenerAt(place, { ...this.#places, hostAddresses }) !== null;
    if (isOurs) this.refresh();
    return isOurs;
  }

  /**
   * Logs, once per service, that the service receives no requests because its address is one of
   * this process's own listeners.
   */
  warnOnce(service: string, { name }: OwnListener): void {
    if (this.#warned.has(service) || this.#warned.size === WARNED_MAX) return;
    this.#warned.add(service);
    const text = `a machine has the address of this edge itself (${name}), so it receives no requests`;
    this.#options.log?.warn?.("machine-is-edge", text, { service });
  }

  #read(): OwnAddresses {
    const listeners = [...this.#placesByName].flatMap(([name, places]) =>
      places.map(({ host, port }) => ({ name, host: clientAddress(host), port })),
    );
    this.#boundCount = this.#bound?.count ?? 0;
    const named = new Set(listeners.map(({ host, port }) => `${host} ${port}`));
    const others = (this.#bound?.list() ?? [])
      .map(({ host, port }) => ({ name: "internal", host: clientAddress(host), port }))
      .filter(({ host, port }) => !named.has(`${host} ${port}`));
    const interfaces = Object.values(networkInterfaces()).flatMap((addresses) => addresses ?? []);
    return {
      listeners: [...listeners, ...others],
      hostAddresses: new Set(interfaces.map(({ address }) => clientAddress(address))),
    };
  }
}

/** Returns the listeners that health checks and the relay must not connect to. */
export function ownListenersOf({
  config,
  mode,
}: {
  config: PatinaConfig;
  mode: Mode;
}): OwnListeners {
  const own = new OwnListeners({ config, log: null, onChange: () => undefined });
  // An agent does not open the edge's listeners, so its machines can use those ports, such as 8080.
  if (mode !== "edge") for (const name of EDGE_LISTENERS) own.bound({ name, places: [] });
  return own;
}

/** Builds the update for the metrics and health port, which the watchdog reports. */
export function metricsAt(port: number | null): ListenerBound {
  return { kind: "bound", name: "metrics", places: [port === null ? {} : { port }] };
}

function placesOf(config: PatinaConfig): Map<ListenerName, readonly Place[]> {
  const { proxy, api, global, dns, signer } = config;
  const https = proxy.tls.addr === undefined ? [] : [proxy.tls.addr];
  return new Map([
    ["HTTP", [splitHostPort(proxy.http)]],
    ["HTTPS", https.map(splitHostPort)],
    ["TCP", tcpPlacesOf(proxy)],
    ["API", [api.addr].flat().map(splitHostPort)],
    ["global API", [global?.api.addr ?? []].flat().map(splitHostPort)],
    ["DNS", [dns?.addr ?? []].flat().map(splitHostPort)],
    ["signer", [signer?.addr ?? []].flat().map(splitHostPort)],
    ["metrics", [splitHostPort(metricsAddressOf(config))]],
  ]);
}

function textOf({ listeners, hostAddresses }: OwnAddresses): string {
  return JSON.stringify([listeners, [...hostAddresses]]);
}

/** Maximum number of services to warn about, which bounds memory use and log volume. */
const WARNED_MAX = 1_000;
const EDGE_LISTENERS = ["HTTP", "HTTPS", "TCP", "global API"] as const;
