/**
 * The part of an edge's relay that holds the sessions of outbound-only hosts.
 *
 * A data-plane thread connects to the hub's Unix socket and names a host. The hub joins that connection to a
 * stream, in which the thread and the host run an ordinary relay session. The hub does not parse those bytes.
 */
import { createServer, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { setCondition } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { HandleSocket } from "../../sockets/handle-socket.ts";
import { NodeHandle } from "../../sockets/node-handle.ts";
import type { Host } from "../../tls/host-verifier.ts";
import type { RelayServer } from "../host/relay-server.ts";
import { HubSession } from "./hub-session.ts";
import { listenAsHub } from "./hub-socket.ts";
import {
  CONGESTED_SESSIONS_MAX,
  type HostSessionReport,
  type HubReply,
  type HubRequest,
  readMessage,
  writeMessage,
} from "./messages.ts";

interface HubOptions {
  readonly stateFolder: string;
  readonly server: Pick<RelayServer, "share" | "onread">;
  readonly metrics: MetricWriter;
  readonly log: Logger;
}

export class Hub {
  readonly #options: HubOptions;
  /** Each host's sessions, the oldest first. */
  readonly #sessionsByHost = new Map<string, HubSession[]>();
  /** Each host's connections that wait for it to accept more bytes, the longest wait first. */
  readonly #blockedByHost = new Map<string, Set<HandleSocket>>();
  readonly #server = createServer((socket) => void this.#serve(socket));
  readonly #timer = setInterval(() => this.#tick(), TICK_MS).unref();
  #instanceByHost = new Map<string, string>();
  #listening: Promise<void> | null = null;
  #sessionCount = 0;
  #joinedCount = 0;
  #retiredAtMs = Infinity;

  constructor(options: HubOptions) {
    this.#options = options;
    this.#server.on("error", (error) => this.#server.listening && this.#reportFailure(error));
  }

  /** Takes over the connection of an authenticated host. */
  accept(socket: HandleSocket, peer: Host, ip: string): void {
    const { server, metrics, stateFolder } = this.#options;
    if (this.#retiredAtMs < Infinity) return socket.destroy();
    const { name } = peer;
    const session: HubSession = new HubSession({
      socket,
      peer,
      ip,
      share: server.share,
      onread: server.onread,
      onStatus: (isFirst) => this.#handleStatus(name, session, isFirst),
      onUnfit: (cause) => {
        const isCrowded = this.#sessionsOf(name).length >= CONGESTED_SESSIONS_MAX;
        if (cause === "age" || !isCrowded) session.dismiss();
      },
    });
    const gauge = metrics.gauge("patina_relay_outbound_connections");
    gauge.set((this.#sessionCount += 1));
    socket.on("close", () => {
      gauge.set((this.#sessionCount -= 1));
      this.#forget(name, session);
    });
    this.#evictIfFull(name);
    this.#sessionsByHost.set(name, [...this.#sessionsOf(name), session]);
    // The first request shows the host that threads can reach it on this session.
    (this.#listening ??= listenAsHub(this.#server, stateFolder)).then(
      () => {
        setCondition(this.#options.log, "relay-hub-failed", null);
        session.requestStatus();
      },
      (error: unknown) => {
        this.#listening = null;
        this.#reportFailure(error);
        session.destroy();
      },
    );
  }

  /** Makes the hosts move to this relay's successor, and resolves when they have, or at the deadline. */
  async retire(deadlineMs: number, { isStopping = false } = {}): Promise<void> {
    this.#retiredAtMs = Math.min(this.#retiredAtMs, performance.now());
    for (const session of this.#all()) session.dismiss(isStopping);
    await waitUntil(() => !this.#isAwaitingHosts() && this.#joinedCount === 0, deadlineMs);
  }

  /** Resolves when the edge's threads have closed their connections, or at the deadline. */
  async whenUnused(deadlineMs: number): Promise<void> {
    await waitUntil(() => this.#joinedCount === 0, deadlineMs);
  }

  close(): void {
    clearInterval(this.#timer);
    this.#server.close();
    for (const session of this.#all()) session.destroy();
  }

  #reportFailure(error: unknown): void {
    const text = `the relay cannot serve outbound-only hosts, because its socket in the state directory has failed: ${errorText(error)}`;
    setCondition(this.#options.log, "relay-hub-failed", text);
  }

  #all(): HubSession[] {
    return [...this.#sessionsByHost.values()].flat();
  }

  #sessionsOf(host: string): readonly HubSession[] {
    return this.#sessionsByHost.get(host) ?? [];
  }

  #forget(host: string, session: HubSession): void {
    const others = this.#sessionsOf(host).filter((one) => one !== session);
    if (others.length > 0) return void this.#sessionsByHost.set(host, others);
    this.#sessionsByHost.delete(host);
    this.#blockedByHost.delete(host);
  }

  /** Evicts a copy's sessions first, so that it cannot displace the holder of the lease. */
  #evictIfFull(host: string): void {
    const sessions = this.#sessionsOf(host);
    if (sessions.length < SESSIONS_PER_HOST_MAX) return;
    const oldest =
      sessions.find(({ hasHeldLease }) => !hasHeldLease) ?? (sessions[0] as HubSession);
    this.#forget(host, oldest);
    oldest.destroy();
  }

  /**
   * Returns the session for new streams. An instance without the lease is used only while no holder has a
   * session, because an edge that is cut off from its cluster may have an outdated lease.
   */
  #choose(host: string): HubSession | undefined {
    const sessions = this.#sessionsOf(host);
    const holder = this.#instanceByHost.get(host);
    for (const one of sessions) one.hasHeldLease ||= !!one.status && one.status.instance === holder;
    const open = sessions.filter(({ isOpen }) => isOpen);
    const hasHolder = open.some(({ hasHeldLease }) => hasHeldLease);
    const usable = open.filter((one) => one.hasHeldLease === hasHolder && !one.isSilent);
    return usable.findLast(({ status }) => status?.isRetiring === false) ?? usable.at(-1);
  }

  #handleStatus(host: string, session: HubSession, isFirst: boolean): void {
    // A new session suggests that the others are dead or retiring.
    if (isFirst) for (const one of this.#sessionsOf(host)) if (one !== session) one.requestStatus();
    this.#closeReplaced(host);
  }

  #closeReplaced(host: string): void {
    const current = this.#choose(host);
    if (current?.status?.isRetiring !== false) return;
    for (const one of this.#sessionsOf(host)) {
      // The host's address has changed, so the session cannot recover.
      if (one.ip !== current.ip && one.isSilent) one.destroy();
      else if (one.isOpen && one.status?.isRetiring === true) one.dismiss();
    }
  }

  #tick(): void {
    const nowMs = performance.now();
    for (const [host, sessions] of this.#sessionsByHost) {
      for (const session of sessions) session.tick(nowMs);
      if (sessions.length > 1) this.#closeReplaced(host);
    }
    // A relay can drain for an hour, and its successors need the path.
    if (this.#retiredAtMs < Infinity && !this.#isAwaitingHosts()) this.#server.close();
  }

  #isAwaitingHosts(): boolean {
    const isLate = performance.now() - this.#retiredAtMs > MOVE_MS;
    return !isLate && this.#all().some((one) => one.isOpen && !one.isSilent);
  }

  async #serve(socket: Socket): Promise<void> {
    const request = await readMessage<HubRequest>(socket);
    if (request === null || socket.destroyed) return void socket.destroy();
    if (request.kind === "open") return this.#open(socket, request.host);
    writeMessage(socket, await this.#respondTo(request));
    socket.end();
  }

  async #respondTo(request: HubRequest): Promise<HubReply> {
    if (request.kind === "list") {
      if (request.leases !== undefined) this.#instanceByHost = new Map(request.leases);
      return { hosts: [...this.#sessionsByHost.keys()].flatMap((host) => this.#reportOf(host)) };
    }
    if (request.kind === "activity")
      return { isSending: this.#sessionsOf(request.host).some(({ isSending }) => isSending) };
    const session = this.#choose(request.host);
    return (await session?.probe()) === true ? { rttMs: session?.rttMs } : {};
  }

  #reportOf(host: string): HostSessionReport[] {
    const session = this.#choose(host);
    if (session === undefined) return [];
    const { ip, rttMs, connectedAtMs } = session;
    return [{ host, ip, rttMs, connectedAtMs, sessions: this.#sessionsOf(host).length }];
  }

  #open(socket: Socket, host: string): void {
    // A short write to a new Unix socket completes synchronously.
    writeMessage(socket, { rttMs: this.#choose(host)?.rttMs });
    if (socket.destroyed) return;
    const local = new HandleSocket(NodeHandle.takeFrom(socket), this.#options.server.onread);
    this.#joinedCount += 1;
    local.on("close", () => (this.#joinedCount -= 1));
    local.on("end", () => local.destroy());
    // The thread sends first, so that the host's bytes cannot arrive together with the reply.
    local.divertTo = (first) => {
      const stream = this.#choose(host)?.open("session");
      if (stream === undefined) return local.destroy();
      join(local, stream, this.#blockedByHost.getOrInsert(host, new Set()));
      local.divertTo?.(first);
    };
  }
}

/** Copies bytes in both directions. The inner session's framing reveals a truncation, so no reset is needed. */
function join(local: HandleSocket, stream: HandleSocket, blocked: Set<HandleSocket>): void {
  stream.divertTo = (bytes) => {
    if (!writeCopy(local, bytes)) stream.pause();
  };
  local.on("drain", () => stream.resume());
  local.divertTo = (bytes) => {
    if (writeCopy(stream, bytes)) return;
    local.pause();
    // A paused socket does not report that the thread has closed it, so a host could accumulate them.
    const [oldest = local] = blocked.add(local);
    if (blocked.size <= BLOCKED_PER_HOST_MAX) return;
    blocked.delete(oldest);
    oldest.destroy();
  };
  stream.on("drain", () => {
    blocked.delete(local);
    local.resume();
  });
  const closeLocal = (): void => local.end(() => local.destroy());
  stream.on("end", closeLocal);
  stream.on("close", closeLocal);
  local.on("end", () => {
    stream.end();
    // The host could otherwise keep the stream and the descriptor forever.
    const timer = setTimeout(() => local.destroy(), CLOSE_WAIT_MS).unref();
    local.on("close", () => clearTimeout(timer));
  });
  local.on("close", () => {
    blocked.delete(local);
    stream.destroy();
  });
}

/** Returns false if the caller must wait for `drain`. */
function writeCopy(socket: HandleSocket, bytes: Buffer): boolean {
  return socket.writeCopy(bytes) || socket.writableLength === 0;
}

async function waitUntil(isDone: () => boolean, limitMs: number): Promise<void> {
  const untilMs = performance.now() + limitMs;
  while (!isDone() && performance.now() < untilMs) await sleep(DRAIN_POLL_MS);
}

/** Allows for the draining sessions of a host's earlier relays, and for those that are left to downloads. */
const SESSIONS_PER_HOST_MAX = 24;
/** Each concurrent upload over a slow line can block one connection. */
const BLOCKED_PER_HOST_MAX = 512;
/** Time for which a retired hub still opens streams to the hosts that have not reached its successor. */
const MOVE_MS = 20_000;
const TICK_MS = 1_000;
const CLOSE_WAIT_MS = 5_000;
const DRAIN_POLL_MS = 100;
