/**
 * Connects an edge to the services that are local to a host: directly on its own host, and otherwise through
 * that host's relay. It never falls back to a direct connection. There is one instance per data-plane thread.
 */
import { clearCondition, setCondition } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { isBuiltInPath } from "#model/rows/dashboard-address.ts";
import { placeText } from "#model/rows/service-via.ts";
import { isOutboundService } from "#routing/table/service-place.ts";
import type { Place, Via } from "#routing/types.ts";
import type { PatinaConfig } from "../../config/config.ts";
import { type WindowLimit } from "../../http2/window-lease.ts";
import { withView } from "../../sockets/core/word-views.ts";
import { STREAM_BYTES } from "../../sockets/read-buffers.ts";
import { dial, type DialOptions } from "../../upstream/dial.ts";
import type { HostDial, HostDialer } from "../../upstream/host-dialer.ts";
import type { Upstream } from "../../upstream/types.ts";
import { HOST_FAILURES } from "../failures.ts";
import { LocalTargets } from "../host/local-targets.ts";
import { listHostSessions, probeHost } from "../outbound/hub-client.ts";
import { RelayPeers } from "../relay-peers.ts";
import { SessionShare } from "../relay-session.ts";
import { awaitDashboard } from "./dashboard-wait.ts";
import { laneOf } from "./service-dial.ts";
import { SessionPool } from "./session-pool.ts";

interface RelayDialerOptions {
  readonly config: PatinaConfig;
  readonly stateFolder: string;
  readonly log: Logger;
  /** The process's memory for larger receive windows. */
  readonly windows: WindowLimit;
  readonly onProgress: () => void;
}

export class RelayDialer implements HostDialer {
  readonly #ownName: string;
  readonly #isRelayOff: boolean;
  readonly #stateFolder: string;
  readonly #log: Logger;
  readonly #targets: LocalTargets;
  readonly #peers: RelayPeers | null = null;
  readonly #windows: WindowLimit;
  readonly #sessionsMin: number;
  readonly #hosts = new Map<string, SessionPool>();
  /** The outbound-only hosts in `#hosts` that were last reported to have no session. */
  readonly #disconnected = new Set<string>();
  /** The memory of this thread's sessions, which is allocated on first use. */
  #shared: { readonly share: SessionShare; readonly buffer: Buffer } | undefined;
  /** The relay accepts outbound-only hosts only after the replica has started, which can follow the first request. */
  #hostsDueAtMs = performance.now() + STARTUP_MAX_MS;
  readonly #timer = setInterval(() => this.#sweep(), SWEEP_MS).unref();

  constructor({ config, stateFolder, log, windows, onProgress }: RelayDialerOptions) {
    this.#ownName = config.replica.node;
    this.#isRelayOff = config.relay.mode === "off";
    this.#stateFolder = stateFolder;
    this.#log = log;
    this.#targets = new LocalTargets(config, stateFolder);
    this.#windows = windows;
    this.#sessionsMin = 1 + Math.ceil(IDLE_SESSIONS / config.proxy.threads);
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

  probeSession({ via, machineId }: Upstream): Promise<number | null> | null {
    return via && isOutboundService(via, machineId) ? probeHost(this.#stateFolder, via.name) : null;
  }

  dial(upstream: Upstream, options: DialOptions, events: HostDial): void {
    const host = upstream.via as Via;
    const hop = this.firstHopOf(upstream);
    const peers = this.#peers;
    if (hop === null && !isOutboundService(host, upstream.machineId))
      return events.onFailure("RELAY_FORBIDDEN");
    if (hop !== null && host.name === this.#ownName) {
      // The certificate must have the published address, which behind NAT is not the dialled one.
      const tls = options.tls && {
        ...options.tls,
        identity: options.tls.identity ?? upstream.host,
      };
      const connect = (): void => events.onSocket(dial({ ...options, tls, upstream: hop }));
      return isBuiltInPath(upstream.host) ? awaitDashboard(hop.host, events, connect) : connect();
    }
    if (peers === null) {
      this.#report(host, "RELAY_NO_CERTIFICATE");
      return events.onFailure("RELAY_NO_CERTIFICATE");
    }
    this.#poolOf(host, peers, options).open({
      upstream,
      options,
      events,
      lane: laneOf(upstream.appId, events.isTunnel),
      report: (code) => this.#report(host, code),
      redialsLeft: REDIALS_MAX,
    });
  }

  /** Call this when the edge has caught up with its database. */
  expectHostsSoon(): void {
    this.#hostsDueAtMs = Math.min(this.#hostsDueAtMs, performance.now() + RECONNECT_MS);
  }

  close(): void {
    clearInterval(this.#timer);
    for (const pool of this.#hosts.values()) pool.close();
    this.#peers?.close();
  }

  #poolOf(
    { name, relay }: Via,
    peers: RelayPeers,
    { sockets, oneWayMs }: DialOptions,
  ): SessionPool {
    return this.#hosts.getOrInsertComputed(relay ? `${name}@${placeText(relay)}` : name, () => {
      const { share, buffer } = (this.#shared ??= {
        share: new SessionShare(sockets, this.#windows),
        buffer: withView(Buffer.allocUnsafeSlow(STREAM_BYTES)),
      });
      const isEdgeStarting = (): boolean => performance.now() < this.#hostsDueAtMs;
      const route = relay
        ? { name, relay, sockets, peers, oneWayMs, buffer }
        : { name, stateFolder: this.#stateFolder, buffer, isEdgeStarting };
      return new SessionPool({ route, share, sessionsMin: this.#sessionsMin });
    });
  }

  #report({ name, relay }: Via, code: string): void {
    const text = HOST_FAILURES[code]?.[0];
    const cause = code === "RELAY_NO_SESSION" && this.#isRelayOff ? MODE_OFF_TEXT : "";
    const message =
      text === undefined
        ? null
        : `the relay of ${name}${relay ? ` at ${placeText(relay)}` : ""} ${text}${cause}`;
    setCondition(this.#log, "relay-unreachable", message, { host: name });
    if (code === "RELAY_NO_SESSION") this.#disconnected.add(name);
    else this.#disconnected.delete(name);
  }

  #sweep(): void {
    for (const [key, pool] of this.#hosts) {
      if (pool.sweep(performance.now())) continue;
      pool.close();
      this.#hosts.delete(key);
      this.#disconnected.delete(key);
    }
    if (this.#disconnected.size > 0) void this.#clearReconnected();
  }

  /** Clears the condition of each host that has reconnected, even if it has received no request since. */
  async #clearReconnected(): Promise<void> {
    for (const { host } of await listHostSessions(this.#stateFolder))
      if (this.#disconnected.delete(host)) clearCondition(this.#log, "relay-unreachable", host);
  }
}

/** Number of idle sessions from one edge to each host in use, for a burst. The edge's threads divide them. */
const IDLE_SESSIONS = 4;
/** Bounds the longer wait for outbound-only hosts on an edge that cannot catch up. */
const STARTUP_MAX_MS = 60_000;
/** Covers the backoff of an outbound-only host, and one attempt that times out. */
const RECONNECT_MS = 10_000;
const SWEEP_MS = 10_000;
const MODE_OFF_TEXT = `, because this edge's relay.mode is "off"; set it to "listen" or "on"`;
const REDIALS_MAX = 2;
