/**
 * Runs HTTP/2 on an authenticated connection between an edge and a host, and carries one connection to a
 * service in each stream. The edge is the HTTP/2 client, whichever side has opened the TCP connection.
 */
import type { FieldBlock } from "../http2/core/hpack/field-block.ts";
import type { SessionOwner } from "../http2/core/session-types.ts";
import { Session } from "../http2/core/session.ts";
import type { Stream } from "../http2/core/stream.ts";
import { OutputBuffers } from "../http2/output-buffers.ts";
import { OutputScheduler } from "../http2/output-scheduler.ts";
import { preciseClock, SessionSocket } from "../http2/session-socket.ts";
import { RELAY_WINDOW_BYTES, type WindowLimit } from "../http2/window-lease.ts";
import type { Sockets } from "../sockets/types.ts";
import { descriptorOf, type UpstreamSocket } from "../upstream/dial.ts";
import { createFieldBlock, FIELD_BYTES_MAX } from "./protocol.ts";
import { SendScheduler } from "./send-scheduler.ts";
import { type StreamCarrier, StreamHandle } from "./stream-handle.ts";

/** A host is sending data if a read of this size has arrived within a gap that allows for retransmissions. */
export const SENDING = { readBytesMin: 1_024, gapMs: 3_000 } as const;

/** The state that all sessions of a thread share. */
export class SessionShare {
  readonly buffers = new OutputBuffers();
  readonly fields = createFieldBlock();
  readonly sockets: Sockets;
  readonly turn: OutputScheduler;
  /** The memory for receive windows beyond their initial size. */
  readonly windows: WindowLimit;

  constructor(sockets: Sockets, windows: WindowLimit) {
    this.sockets = sockets;
    this.turn = new OutputScheduler(sockets);
    this.windows = windows;
  }
}

/** The properties of the other end's verified certificate. */
export interface SessionPeer {
  readonly role: string;
  readonly expiresAtMs: number;
}

export interface RelaySessionOptions {
  readonly side: "edge" | "host";
  /** Set for an outbound-only host, whose outer session has TLS and carries an inner one in each stream. */
  readonly layer?: "outer" | "inner" | undefined;
  /** The outer session's scheduler, for an inner session on a host. */
  readonly scheduler?: SendScheduler | undefined;
  /** The caller passes its reads to `receive`. */
  readonly socket: UpstreamSocket;
  readonly peer: SessionPeer;
  readonly share: SessionShare;
  /** Called when the session is old or congested, so that new streams should use another one. */
  readonly onUnfit: (cause: "age" | "congestion") => void;
  /** Called on a host for each new stream. The fields are valid only during the call. */
  readonly onStream?: (handle: StreamHandle, fields: FieldBlock) => void;
  readonly onGoAway?: (code: number) => void;
  readonly onGoAwayAcknowledged?: () => void;
}

export class RelaySession implements SessionOwner, StreamCarrier {
  readonly engine: Session;
  readonly windows: WindowLimit;
  /** There is one for each TCP connection, so it orders the streams of all inner sessions together. */
  readonly scheduler: SendScheduler;
  readonly streamScheduler: SendScheduler | null;
  writtenBytes = 0;

  readonly #options: RelaySessionOptions;
  readonly #output: SessionSocket;
  readonly #handles = new Set<StreamHandle>();
  readonly #unsettled = new Set<StreamHandle>();
  /** Whether `#settle` is running or is about to run. */
  #willSettle = false;
  #state: "open" | "finishing" | "closing" = "open";
  #ageTimer: NodeJS.Timeout;
  #congestionTimer: NodeJS.Timeout | undefined;
  #closeTimer: NodeJS.Timeout | undefined;

  constructor(options: RelaySessionOptions) {
    const { side, layer, socket, peer, share } = (this.#options = options);
    this.windows = share.windows;
    this.engine = new Session({
      role: side === "edge" ? "client" : "server",
      limits: {
        ...LIMITS,
        windowBytes: WINDOW_BYTES[side === "edge" && layer === "outer" ? "hub" : side],
      },
      owner: this,
      buffers: share.buffers,
      fields: share.fields,
      clock: preciseClock,
      // A restricted host is not trusted, so the frame budgets apply to it.
      isPeerEdge: peer.role !== "restricted",
    });
    this.#output = new SessionSocket({ session: this.engine, socket, isTls: layer !== "inner" });
    this.scheduler = options.scheduler ?? new SendScheduler(() => this.#queuedBytes());
    this.streamScheduler = side === "host" && layer === "outer" ? null : this.scheduler;
    const fd = descriptorOf(socket);
    if (fd !== undefined) share.sockets.tcp?.limitUnsent(fd, UNSENT_BYTES_MAX);
    socket.on("drain", () => {
      this.#output.drained();
      this.scheduler.wake();
    });
    socket.on("end", () => socket.destroy());
    socket.on("close", () => this.#handleClose());
    // A certificate is normally renewed long before it expires, so the successor gets the new one.
    const ageMs = Math.min(
      layer === "outer" ? OUTER_AGE_MAX_MS : AGE_MAX_MS,
      (peer.expiresAtMs - Date.now()) / 2,
    );
    this.#ageTimer = this.#checkAgeAfter(ageMs * (1 - AGE_JITTER * Math.random()));
    this.engine.start();
  }

  receive(bytes: Uint8Array, length: number): void {
    if (this.#state === "closing") return;
    this.#willSettle = true;
    this.engine.receive(bytes, { start: 0, end: length }, performance.now());
    this.#settle();
    // An untrusted host can cause many sessions, by dialling them or by sending GOAWAY on each.
    const isFlooded =
      this.#options.peer.role === "restricted" ? this.#output.isBacklogged : this.#output.isFlooded;
    if (!this.engine.isClosed && !isFlooded) return;
    this.#output.writeLast();
    this.destroy();
  }

  /** Opens a stream on an edge. The caller must send its request. */
  open(): StreamHandle {
    const handle = new StreamHandle(this);
    this.#handles.add(handle);
    return handle;
  }

  /** Closes the session, and returns true, if the peer's certificate has expired. */
  closeIfExpired(): boolean {
    const isExpired = Date.now() > this.#options.peer.expiresAtMs;
    if (isExpired) this.destroy();
    return isExpired;
  }

  /** Closes the session as soon as it has no streams. */
  finish(): void {
    if (this.#state === "open") this.#state = "finishing";
    if (this.#state === "closing" || this.#handles.size > 0) return;
    const { socket } = this.#options;
    this.#state = "closing";
    if (socket.destroyed) return;
    this.#output.writeLast();
    // Closing before the peer does could reset the connection, and discard the last frames.
    socket.end();
    const waitMs = CLOSE_WAIT_MS[this.#options.side];
    this.#closeTimer = setTimeout(() => socket.destroy(), waitMs).unref();
  }

  /** Closes the connection, which resets all streams. */
  destroy(): void {
    this.#state = "closing";
    this.#options.socket.destroy();
  }

  // ------------------------------------------------------------ StreamCarrier

  schedule(handle: StreamHandle): void {
    this.#unsettled.add(handle);
    if (this.#willSettle) return;
    this.#willSettle = true;
    process.nextTick(this.#settle);
  }

  forget(handle: StreamHandle): void {
    this.#handles.delete(handle);
    if (this.#state === "finishing") this.finish();
  }

  readonly #settle = (): void => {
    // The loop also visits the handles that are added while it runs.
    for (const handle of this.#unsettled) {
      this.#unsettled.delete(handle);
      handle.settle();
    }
    this.#willSettle = false;
  };

  // ------------------------------------------------------------ SessionOwner

  opened(stream: Stream, fields: FieldBlock): void {
    if (this.#state === "closing" || this.closeIfExpired()) return;
    const handle = new StreamHandle(this, stream);
    this.#handles.add(handle);
    this.#options.onStream?.(handle, fields);
  }

  closed(): void {
    // A handle outlives its stream until the owner has read all bytes.
  }

  goAwayReceived(code: number): void {
    this.#options.onGoAway?.(code);
  }

  goAwayAcknowledged(): void {
    this.#options.onGoAwayAcknowledged?.();
  }

  hasOutput(): void {
    this.#options.share.turn.add(this);
  }

  outputIsFull(): void {
    this.writeOutput();
  }

  writeOutput(): void {
    if (this.#state === "closing") return;
    this.#output.write();
    this.scheduler.wake();
    if (this.#isCongested()) this.#congestionTimer ??= this.#checkCongestion(1);
  }

  #queuedBytes(): number {
    const { socket, share } = this.#options;
    const fd = descriptorOf(socket);
    const unsentBytes = fd === undefined ? 0 : (share.sockets.tcp?.unsentBytes(fd) ?? 0);
    return this.engine.output.length + socket.writableLength + unsentBytes;
  }

  #isCongested(): boolean {
    const { socket, scheduler } = this.#options;
    return socket.writableNeedDrain || (scheduler === undefined && this.scheduler.isCongested);
  }

  // ------------------------------------------------------------ timers

  /**
   * Leaves the session to a transfer that keeps its TCP connection full, because other streams would wait
   * behind that transfer's bytes and retransmissions. A fast transfer is tolerated for longer, because it
   * causes less delay, and its successor would have to repeat TCP's slow start.
   */
  #checkCongestion(round: number): NodeJS.Timeout {
    const before = this.writtenBytes;
    return setTimeout(() => {
      const isSlow = this.writtenBytes - before < CONGESTION.slowBytes;
      if (!this.#isCongested()) this.#congestionTimer = undefined;
      else if (isSlow || round === CONGESTION.roundsMax) this.#options.onUnfit("congestion");
      else this.#congestionTimer = this.#checkCongestion(round + 1);
    }, CONGESTION.roundMs).unref();
  }

  #checkAgeAfter(delayMs: number): NodeJS.Timeout {
    const check = (): void => {
      if (this.closeIfExpired()) return;
      this.#options.onUnfit("age");
      const leftMs = this.#options.peer.expiresAtMs - Date.now();
      this.#ageTimer = this.#checkAgeAfter(Math.min(leftMs + 1, AGE_MAX_MS));
    };
    return setTimeout(check, Math.max(1, delayMs)).unref();
  }

  #handleClose(): void {
    this.#state = "closing";
    for (const timer of [this.#ageTimer, this.#congestionTimer, this.#closeTimer])
      clearTimeout(timer);
    this.engine.close();
  }
}

const LIMITS = {
  /** The host's connection limits apply instead. Idle and long-lived streams must not cause handshakes. */
  streamsMax: 2 ** 31 - 1,
  /** Credit is returned after half of a window, so this matches Linux's send buffer of at most 4 MiB. */
  windowBytesMax: 8 * 2 ** 20,
  headBytesMax: FIELD_BYTES_MAX,
};
/** Initial receive windows. A visitor can fill the edge's, whereas a hub's reader is a data-plane thread. */
const WINDOW_BYTES = { edge: RELAY_WINDOW_BYTES, hub: 262_144, host: 65_535 };
/** Limit on the kernel's queue, in which a small response cannot pass a download. */
const UNSENT_BYTES_MAX = 65_536;
const CONGESTION = { roundMs: 1_000, roundsMax: 3, slowBytes: 2 * 2 ** 20 };
/** Replacing a session verifies both certificates again. The jitter spreads the handshakes. */
const AGE_MAX_MS = 3_600_000;
/** One WebSocket keeps a replaced outer session open, and an edge accepts only a few from each host. */
const OUTER_AGE_MAX_MS = 7 * 24 * AGE_MAX_MS;
const AGE_JITTER = 0.25;
/** The last frames of a host may have to cross a slow line. An edge must not wait long for an untrusted host. */
const CLOSE_WAIT_MS = { edge: 5_000, host: 30_000 };
