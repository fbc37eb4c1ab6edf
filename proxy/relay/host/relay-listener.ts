/** Runs a `RelayServer` on the host's port, and connects it to the replica's thread. */
import { once } from "node:events";
import { createServer, isIP } from "node:net";
import { setCondition } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { repeat } from "#base/periodic-task.ts";
import { isSocketPlace } from "#model/rows/service-via.ts";
import type { Place } from "#routing/types.ts";
import type { PatinaConfig } from "../../config/config.ts";
import { acceptsRestrictedHosts, type Mode } from "../../config/host-role.ts";
import { openFilesMax } from "../../listeners/host-limits.ts";
import { ownListenersOf } from "../../listeners/own-listeners.ts";
import type { HandleSocket } from "../../sockets/handle-socket.ts";
import { socketMemory } from "../../sockets/socket-memory.ts";
import { ThreadBus } from "../../threads/thread-bus.ts";
import { LocalTargets } from "./local-targets.ts";
import type { EdgeLinks } from "../outbound/edge-links.ts";
import { Hub } from "../outbound/hub.ts";
import { RelayPeers } from "../relay-peers.ts";
import { RelayServer, type RelayServerOptions } from "./relay-server.ts";
import { SocketPipe } from "./socket-pipe.ts";
import {
  EDGES_LISTED,
  RELAY_LISTENING,
  SERVICES_PUBLISHED,
  SERVICES_WANTED,
  UPLINK_ENTRANCE,
} from "../topics.ts";

interface RelayListenerOptions extends Pick<
  RelayServerOptions,
  "sockets" | "metrics" | "onCount" | "log"
> {
  readonly config: PatinaConfig;
  readonly mode: Mode;
  readonly stateFolder: string;
  readonly isMachineHost: ((host: string) => boolean) | undefined;
  /** Whether the previous process may still be listening on the port. */
  readonly isUpgrade: boolean;
  readonly onProgress: () => void;
}

export class RelayListener {
  /** The reasons why the relay is not listening, or null before its first attempt. */
  problems: readonly string[] | null = null;
  readonly #options: RelayListenerOptions;
  readonly #bus: ThreadBus;
  readonly #peers: RelayPeers;
  readonly #server: RelayServer;
  readonly #address: Place;
  readonly #findUplink: (ip: string) => Promise<{ path: string; header: string }>;
  /** Set on an edge once an outbound-only host has connected. */
  #hub: Hub | undefined;
  /** Set on an outbound-only host, which has no port. */
  #links: EdgeLinks | undefined;
  #stopAccepting: (() => void) | undefined;
  #retry: NodeJS.Timeout | undefined;
  #isStopped = false;

  constructor(options: RelayListenerOptions) {
    const { config, mode, stateFolder, log, isMachineHost } = (this.#options = options);
    const targets = new LocalTargets(config, stateFolder);
    const own = ownListenersOf(options);
    this.#address = listenAddressOf(config, targets);
    this.#bus = new ThreadBus(config);
    this.#findUplink = this.#bus.caller(UPLINK_ENTRANCE, RETRY_MS);
    this.#peers = new RelayPeers(config, stateFolder, log, options.onProgress);
    // A connection needs two descriptors, and an edge needs most of them for its visitors.
    const share = Math.floor(openFilesMax() / (mode === "edge" ? 8 : 3));
    // The memory budget of an edge counts this much for its relay's windows and sockets together.
    const halfBytes = config.proxy.http2_window_bytes_max / 2;
    if (mode === "edge") socketMemory.bytesMax = halfBytes;
    this.#server = new RelayServer({
      ...options,
      windowBytesMax: mode === "edge" ? halfBytes : AGENT_WINDOW_BYTES_MAX,
      peers: this.#peers,
      connectionsMax: Math.min(share, CONNECTIONS_MAX),
      resolve: (published) => {
        const place = targets.resolve(published);
        if (place === null || isSocketPlace(place)) return place;
        return isMachineHost?.(published.host) === false || own.listenerAt(place) ? null : place;
      },
      onOther: (socket, first) => this.#forwardToUplink(socket, first),
      onOutbound:
        mode === "edge"
          ? (...host) =>
              (this.#hub ??= new Hub({ ...options, server: this.#server })).accept(...host)
          : undefined,
    });
  }

  /** Listens once the services are known. Resolves with the reasons why the first attempt has failed. */
  async start(): Promise<string[]> {
    const isOutbound = this.#options.config.uplink?.outbound_only === true;
    await new Promise<void>((resolve) => {
      this.#bus.subscribe(SERVICES_PUBLISHED, (list) => {
        this.#server.services.apply(list);
        if (list.isComplete) resolve();
      });
      this.#bus.publish(SERVICES_WANTED, null);
    });
    return await (isOutbound ? this.#dialEdges() : this.#listen());
  }

  /**
   * Leaves the port to a successor, and resolves when the remaining streams have ended or have been reset at
   * the deadline. It may be called again with an earlier deadline.
   */
  async retire(limitMs: number): Promise<void> {
    const untilMs = performance.now() + limitMs;
    if (this.#links !== undefined) await this.#links.handOver(limitMs / 2);
    const deadlineMs = Math.max(0, untilMs - performance.now());
    this.#closePort();
    const expiry = repeat(EXPIRY_MS, () => this.#peers.closeExpired());
    // WebSockets get a close frame shortly before they would be reset.
    const noticeMs = Math.min(deadlineMs / 2, NOTICE_MS);
    const notify = (): void => void this.#drainRetired(noticeMs, { isStopping: true });
    const notice = setTimeout(notify, deadlineMs - noticeMs);
    await this.#drainRetired(deadlineMs, { isStopping: false });
    expiry.stop();
    clearTimeout(notice);
    this.#close();
  }

  /**
   * Waits for the current streams and for `hostStopped`, and keeps accepting connections meanwhile, because
   * no other process can serve this host's apps. The streams that it has accepted get another `deadlineMs`.
   */
  async stop(deadlineMs: number, hostStopped?: Promise<void>): Promise<void> {
    await Promise.all([
      this.#server.drain(deadlineMs, { isStopping: true }),
      hostStopped,
      this.#hub?.whenUnused(deadlineMs),
    ]);
    this.#closePort();
    const untilMs = performance.now() + deadlineMs;
    // An outbound-only host still accepts the sessions that were in transit, which a drain does not await.
    while (!this.#server.isIdle)
      await this.#server.drain(Math.max(0, untilMs - performance.now()), { isStopping: true });
    this.#close();
  }

  async #drainRetired(deadlineMs: number, how: { readonly isStopping: boolean }): Promise<void> {
    await Promise.all([
      this.#server.drain(deadlineMs, how),
      this.#hub?.retire(deadlineMs, how),
      this.#links?.whenClosed(deadlineMs),
    ]);
  }

  #closePort(): void {
    this.#links?.leave();
    this.#isStopped = true;
    clearTimeout(this.#retry);
    this.#stopAccepting?.();
    this.#stopAccepting = undefined;
  }

  #close(): void {
    this.#hub?.close();
    this.#links?.close();
    this.#peers.close();
    this.#bus.close();
  }

  async #dialEdges(): Promise<string[]> {
    const { EdgeLinks } = await import("../outbound/edge-links.ts");
    if (this.#isStopped) return [];
    const { config, metrics, log } = this.#options;
    const links = new EdgeLinks({
      metrics,
      log,
      proxy: config.uplink?.proxy,
      peers: this.#peers,
      server: this.#server,
    });
    this.#links = links;
    this.#bus.subscribe(EDGES_LISTED, (list) => links.apply(list));
    this.#bus.publish(SERVICES_WANTED, null);
    this.#bus.serve(RELAY_LISTENING, () => null);
    return (this.problems = []);
  }

  async #listen(): Promise<string[]> {
    if (this.#isStopped) return [];
    const { sockets, log, isUpgrade } = this.#options;
    const { host, port } = this.#address;
    const server = createServer((early) => early.destroy());
    try {
      // With `reusePort`, two hosts on one computer would share the port without an error.
      if (!isUpgrade) {
        await once(server.listen({ host, port }), "listening");
        await once(server.close(), "close");
      }
      await once(server.listen({ host, port, reusePort: true, backlog: BACKLOG }), "listening");
    } catch (error) {
      const text = `the relay cannot listen on ${joinHostPort(host, port)}: ${errorText(error)}`;
      setCondition(log, "relay-not-listening", text);
      if (!this.#isStopped) this.#retry = setTimeout(() => void this.#listen(), RETRY_MS);
      return (this.problems = [text]);
    }
    this.#stopAccepting = sockets.accept(server, {
      onConnection: (handle) => this.#server.accept(handle),
      onAcceptError: (errno) =>
        setCondition(log, "relay-full", `the relay cannot accept connections (errno ${-errno})`),
    });
    if (this.#isStopped) this.#closePort();
    else this.#bus.serve(RELAY_LISTENING, () => null);
    setCondition(log, "relay-not-listening", null);
    return (this.problems = []);
  }

  /** Forwards the encrypted bytes of a restricted host. The replica's thread performs the handshake. */
  #forwardToUplink(socket: HandleSocket, first: Buffer): void {
    const { config, sockets } = this.#options;
    // The restricted host then tries another member.
    const onFailure = (): void => socket.destroy();
    if (!acceptsRestrictedHosts(config)) return onFailure();
    socket.pause();
    this.#findUplink(socket.remoteAddress ?? "").then(({ path, header }) => {
      if (socket.destroyed) return;
      void new SocketPipe(socket, {
        sockets,
        place: { host: path, port: 0 },
        onConnect: (uplink) => {
          uplink.write(Buffer.concat([Buffer.from(header), first]));
          // The client may be unauthenticated, so it must not keep a half-closed connection.
          uplink.on("end", () => setTimeout(onFailure, RETRY_MS).unref());
        },
        onFailure,
      });
    }, onFailure);
  }
}

function listenAddressOf({ gossip, uplink }: PatinaConfig, targets: LocalTargets): Place {
  if (uplink === undefined) return splitHostPort(gossip.addr);
  const { host, port } = targets.endpoint;
  return { host: targets.hasAddress(host) ? host : isIP(host) === 6 ? "::" : "0.0.0.0", port };
}

const CONNECTIONS_MAX = 100_000;
const AGENT_WINDOW_BYTES_MAX = 256 * 2 ** 20;
const BACKLOG = 4_096;
const RETRY_MS = 2_000;
/** Interval at which a retired relay checks whether its peers' certificates have expired. */
const EXPIRY_MS = 1_000;
const NOTICE_MS = 1_000;
