/** The edge's end of a session that an outbound-only host has dialled. The host is not trusted. */
import { parseObject } from "#model/settings/setting-values.ts";
import { HTTP2_ERROR } from "../../http2/core/frames.ts";
import { HandleSocket } from "../../sockets/handle-socket.ts";
import type { ReadInto } from "../../sockets/types.ts";
import type { Host } from "../../tls/host-verifier.ts";
import { descriptorOf } from "../../upstream/dial.ts";
import { sendRequest, STOPPING_CODE } from "../protocol.ts";
import { RelaySession, SENDING, type RelaySessionOptions } from "../relay-session.ts";
import { type HostStatus, SILENCE_MAX_MS, STREAM_KINDS } from "./messages.ts";

interface HubSessionOptions extends Pick<RelaySessionOptions, "share" | "onUnfit"> {
  readonly socket: HandleSocket;
  readonly peer: Host;
  readonly ip: string;
  readonly onread: ReadInto;
  readonly onStatus: (isFirst: boolean) => void;
}

export class HubSession {
  readonly ip: string;
  readonly connectedAtMs = Date.now();
  /** Null until the host has responded. */
  status: HostStatus | null = null;
  /** Whether the host's instance has held the lease at any time during this session. */
  hasHeldLease = false;
  readonly #options: HubSessionOptions;
  readonly #session: RelaySession;
  /** The latest round-trip times. A host cannot respond to a stream before it exists, to appear closer. */
  #samplesMs: number[] = [];
  #statusDueMs = Infinity;
  #isStatusPending = false;
  #receivedAtMs = performance.now();
  #dataAtMs = -Infinity;
  /** The time of the oldest request or ping since the last received byte. */
  #awaitedSinceMs = Infinity;
  readonly #probes = new Set<() => void>();

  constructor(options: HubSessionOptions) {
    const { socket } = (this.#options = options);
    this.ip = options.ip;
    this.#session = new RelaySession({ ...options, side: "edge", layer: "outer" });
    socket.divertTo = (bytes) => {
      this.#receivedAtMs = performance.now();
      if (bytes.length >= SENDING.readBytesMin) this.#dataAtMs = this.#receivedAtMs;
      this.#awaitedSinceMs = Infinity;
      for (const finish of this.#probes) finish();
      this.#session.receive(bytes, bytes.length);
    };
  }

  get rttMs(): number {
    return Math.min(...this.#samplesMs, RTT_MAX_MS);
  }

  /** Whether the host accepts new streams. */
  get isOpen(): boolean {
    return this.status !== null && this.#session.engine.isUsable && !this.#options.socket.destroyed;
  }

  /** Whether a response is overdue. The session stays open, because the network may recover. */
  get isSilent(): boolean {
    return performance.now() - this.#awaitedSinceMs > SILENT_MS + 2 * this.rttMs;
  }

  get isSending(): boolean {
    return performance.now() - this.#dataAtMs < SENDING.gapMs;
  }

  /** Opens a stream, on which the caller may write without waiting for the response. */
  open(kind: keyof typeof STREAM_KINDS): HandleSocket {
    const handle = this.#session.open();
    // All apps of a host count as one tenant of the hub's window memory.
    handle.appId = this.#options.peer.name;
    sendRequest(this.#session.engine, handle.stream, STREAM_KINDS[kind]);
    this.#awaitedSinceMs = Math.min(this.#awaitedSinceMs, performance.now());
    const stream = new HandleSocket(handle, this.#options.onread);
    stream.readsAfterReset = true;
    return stream;
  }

  requestStatus(): void {
    if (this.#isStatusPending || !this.#session.engine.isUsable) return this.#ping();
    this.#isStatusPending = true;
    const sentAtMs = performance.now();
    const stream = this.open("status");
    let text = "";
    stream.divertTo = (bytes) => {
      text += bytes.toString("latin1");
      if (text.length > STATUS_BYTES_MAX) this.destroy();
    };
    stream.on("close", () => (this.#isStatusPending = false));
    stream.on("end", () => {
      stream.end();
      this.#handleStatus(text, performance.now() - sentAtMs);
    });
  }

  /** Resolves with whether any byte arrives in the time that a ping needs. */
  probe(): Promise<boolean> {
    this.#ping();
    return new Promise((resolve) => {
      const finish = (isAlive = true): void => {
        clearTimeout(timer);
        this.#probes.delete(finish);
        resolve(isAlive);
      };
      // Timers run before I/O, and the response may have arrived while this thread was busy.
      const timer = setTimeout(() => setImmediate(finish, false), PROBE_MS + 2 * this.rttMs);
      this.#probes.add(finish);
    });
  }

  /** Makes the host dial a successor and then drain this session. `isStopping` also ends its WebSockets. */
  dismiss(isStopping = false): void {
    this.#session.engine.sendGoAway(0, isStopping ? STOPPING_CODE : HTTP2_ERROR.none);
  }

  tick(nowMs: number): void {
    if (nowMs - this.#receivedAtMs > SILENCE_MAX_MS) this.destroy();
    else if (nowMs >= this.#statusDueMs) {
      this.#statusDueMs = nowMs + STATUS_MS;
      this.requestStatus();
    }
  }

  /** Closes the connection, and discards the bytes that the host has not received. */
  destroy(): void {
    const fd = descriptorOf(this.#options.socket);
    if (fd !== undefined) this.#options.share.sockets.tcp?.discardOnClose(fd);
    this.#session.destroy();
  }

  #ping(): void {
    if (this.#awaitedSinceMs < Infinity) return;
    this.#awaitedSinceMs = performance.now();
    this.#session.engine.wakePeer();
  }

  #handleStatus(text: string, rttMs: number): void {
    const { instance, isRetiring } = parseObject(text) ?? {};
    if (typeof instance !== "string") return this.destroy();
    const isFirst = this.status === null;
    this.status = { instance, isRetiring: isRetiring === true };
    this.#samplesMs = [...this.#samplesMs, rttMs].slice(-SAMPLES);
    // The first sample includes the host's work on its other handshakes, so it is repeated soon.
    const waitMs = isFirst ? 0 : STATUS_MS * (1 - Math.random() / 4);
    this.#statusDueMs = performance.now() + waitMs;
    this.#options.onStatus(isFirst);
  }
}

const STATUS_MS = 10_000;
const STATUS_BYTES_MAX = 1_024;
/** The minimum of a minute's samples excludes most queueing delays. */
const SAMPLES = 6;
/** Bounds the timeouts that depend on the round-trip time. */
const RTT_MAX_MS = 1_000;
const PROBE_MS = 400;
/** Allows for two retransmissions. */
const SILENT_MS = 1_000;
