/**
 * An edge's connection to a host's relay, from the TCP connect until it carries a session. A probe
 * uses the one-request mode instead, which `protocol.ts` describes.
 */
import type { Place } from "#routing/types.ts";
import { HandleSocket } from "../../sockets/handle-socket.ts";
import { KEEPALIVE_SECONDS } from "../../sockets/keepalive.ts";
import type { Sockets } from "../../sockets/types.ts";
import {
  certificateOf,
  descriptorOf,
  dial,
  type DialOptions,
  type UpstreamSocket,
} from "../../upstream/dial.ts";
import { encodeRequest, type NamedService, REPLY_BYTES, STATUSES } from "../protocol.ts";
import type { RelayPeers } from "../relay-peers.ts";
import type { SessionPeer } from "../relay-session.ts";

export interface RelayRoute {
  readonly sockets: Sockets;
  readonly peers: RelayPeers;
  /** The name that the host's certificate must have. */
  readonly name: string;
  readonly relay: Place;
  readonly oneWayMs: number;
  /** The buffer for reads that do not belong to one service. */
  readonly buffer: Uint8Array | undefined;
}

/** Takes the socket over for a session, and returns the receiver of its bytes. */
export type SessionStart = (peer: SessionPeer, socket: UpstreamSocket) => DialOptions["onread"];

export class RelayConnection {
  readonly socket: UpstreamSocket;
  /** Duration of the TCP connect. */
  connectMs = 0;
  /** Called when the host has accepted this edge without a session. */
  onGreeting: () => void = () => undefined;
  /** Called if the connection closes, unless it has been passed to the `onOpen` of `open`. */
  onFailure: (code: string) => void = () => undefined;
  #state: "connecting" | "handshaking" | "verified" | "greeted" = "connecting";
  #request: Buffer | null = null;
  #onOpen: (() => DialOptions["onread"]) | null = null;
  /** Receives all bytes once the session has started or the service is connected. */
  #reader: DialOptions["onread"] | null = null;
  readonly #reply: number[] = [];
  readonly #sinceMs = performance.now();
  #code = "";
  #cause = "";

  /** Offers the host a session if `onSession` is set. */
  constructor(route: RelayRoute, onSession?: SessionStart) {
    const { sockets, peers, relay, oneWayMs, buffer } = route;
    this.socket = dial({
      sockets,
      upstream: relay,
      tls: peers.tls.current,
      offersHttp2: onSession !== undefined,
      oneWayMs,
      onread: {
        buffer: () => (this.#reader === null ? buffer : this.#reader.buffer()),
        callback: (length, bytes) =>
          this.#reader?.callback(length, bytes) ?? this.#read(length, bytes),
      },
      splicer: null,
      onConnect: () => {
        peers.onProgress();
        this.#state = "handshaking";
        this.connectMs = performance.now() - this.#sinceMs;
      },
      onSecure: (isHttp2) => this.#verify(route, onSession, isHttp2),
    });
    this.socket.on("error", ({ code = "" }) => (this.#cause = code));
    this.socket.on("end", () => this.#reader ?? this.socket.destroy());
    this.socket.on("close", () => {
      if (this.#reader === null || this.#onOpen === null) this.onFailure(this.#failure());
    });
  }

  get isConnecting(): boolean {
    return this.#state === "connecting";
  }

  get isGreeted(): boolean {
    return this.#state === "greeted";
  }

  /** Whether the host has responded that nothing listens on the port. */
  get isRefused(): boolean {
    return this.#cause === "ECONNREFUSED";
  }

  /** The failure to report if the host has not accepted this edge in time. */
  get timeoutCode(): string {
    return this.isConnecting ? "RELAY_UNREACHABLE" : "RELAY_STALLED";
  }

  /** Requests a service after the handshake. `onOpen` takes the socket over, and returns the receiver of its bytes. */
  open(service: NamedService, onOpen: () => DialOptions["onread"]): void {
    this.#request = encodeRequest(service);
    this.#onOpen = onOpen;
  }

  /** Closes the connection without calling `onFailure`. */
  close(): void {
    this.onFailure = () => undefined;
    this.socket.destroy();
  }

  #verify(
    { peers, name, sockets }: RelayRoute,
    onSession: SessionStart | undefined,
    isHttp2: boolean,
  ): void {
    const { socket } = this;
    const peer = peers.admit(socket, certificateOf(socket));
    if (peer?.name !== name) return this.#fail("RELAY_IDENTITY");
    if (onSession !== undefined && !isHttp2) return this.#fail("RELAY_PROTOCOL");
    this.#state = "verified";
    if (socket instanceof HandleSocket) socket.requireCloseNotify();
    const fd = descriptorOf(socket);
    if (fd !== undefined) sockets.tcp?.setKeepAlive(fd, KEEPALIVE_SECONDS);
    if (onSession !== undefined) this.#reader = onSession(peer, socket);
    else if (this.#request !== null) socket.write(this.#request);
  }

  #read(length: number, bytes: Uint8Array): boolean {
    for (let at = 0; at < length && !this.socket.destroyed; at += 1) {
      // In some protocols the server sends first, and its bytes can arrive with the reply.
      if (this.#reader !== null)
        return this.#reader.callback(length - at, bytes.copyWithin(0, at, length));
      if (this.#reply.push(bytes[at] as number) === REPLY_BYTES)
        this.#handle(this.#reply.splice(0));
    }
    return true;
  }

  #handle([index = 0]: readonly number[]): void {
    const status = STATUSES[index] ?? "RELAY_PROTOCOL";
    if (status !== "OK") this.#fail(status);
    else if (this.#state === "verified") {
      this.#state = "greeted";
      this.onGreeting();
    } else if (this.#onOpen === null || !this.isGreeted) this.#fail("RELAY_PROTOCOL");
    else this.#reader = this.#onOpen();
  }

  #fail(code: string): void {
    this.#code = code;
    this.socket.destroy();
  }

  #failure(): string {
    if (this.#code !== "") return this.#code;
    if (this.#cause.startsWith("ERR_SSL_"))
      return this.#state === "verified" ? "RELAY_REJECTED" : "RELAY_PROTOCOL";
    const isUnreachable = this.#state === "connecting" && this.#cause !== "ECONNRESET";
    return isUnreachable ? "RELAY_UNREACHABLE" : "RELAY_CLOSED";
  }
}
