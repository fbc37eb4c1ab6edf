/**
 * Manages the timeout of a response in progress. It detects a machine that stops sending, and a
 * client that reads too slowly or has disconnected.
 */
import { BodyRate } from "../core/body-rate.ts";
import type { ExchangeContext } from "../exchange-context.ts";

/** The side that caused a response to time out. `nobody` means that the response may continue. */
export type TimeoutCause = "nobody" | "machine" | "client" | "client-gone";

/**
 * Returns how long a response may be idle. A client that has half-closed may be waiting or may have
 * disconnected, and only the next write would show which, so it gets less than the usual time.
 */
export function allowedSilenceMs(
  { client, parts, record }: ExchangeContext,
  usualMs: number,
  hasClientEnded: boolean,
): number {
  const { halfClosedMs, leavingMs } = parts.settings.times;
  // A gRPC stream may be idle for a long time. If the call has a deadline, only that applies.
  if (client.isGrpc)
    return client.expiresAtMs < Infinity ? Infinity : Math.max(usualMs, record.policy.tunnelIdleMs);
  if (!hasClientEnded) return usualMs;
  return client.isLeaving ? leavingMs : halfClosedMs;
}

/** Tracks the progress of one response at a time. */
export class ResponsePace {
  readonly #context: ExchangeContext;
  /** The rate at which the client reads its backlog. */
  readonly #rate: BodyRate;
  #isRateStarted = false;
  #isBehind = false;
  /** Additional time for a client that has kept up so far, and has then paused. It is granted once per pause. */
  #pauseMs = 0;
  /** Number of response bytes that had been sent at the last check. */
  #takenBytes = 0;
  /** The time at which the response is considered stalled if it makes no further progress. */
  #stalledAtMs = 0;
  /**
   * Number of probe bytes sent since the last progress, to test whether the client is still
   * connected.
   */
  #probeCount = 0;

  constructor(context: ExchangeContext) {
    const { sizes, times } = context.parts.settings;
    this.#context = context;
    this.#rate = new BodyRate({
      bytesPerSecondMin: sizes.responseBytesPerSecondMin,
      graceMs: times.bodyGraceMs,
    });
    this.reset();
  }

  reset(): void {
    this.#isBehind = false;
    this.#pauseMs = 0;
    this.#takenBytes = 0;
    this.#isRateStarted = false;
  }

  /** Records progress and sets the next deadline. */
  moved(): void {
    const { client, parts, record } = this.#context;
    const { stalledBodyMs } = record.policy;
    const pending = client.pendingBytes;
    const silenceMs = this.#context.silenceMs(stalledBodyMs);
    this.#stalledAtMs = parts.deadlines.nowMs + (client.isGrpc ? silenceMs : stalledBodyMs);
    this.#probeCount = 0;
    const isRateChecked = pending > 0 || this.#isBehind;
    const leftMs = isRateChecked ? this.#clientLeftMs(pending) : Infinity;
    // With HTTP/2, few bytes may be pending, so the minimum rate would cut a pause short.
    const mayPause = leftMs < stalledBodyMs && this.#rate.leftMs >= record.policy.slowReadMs / 2;
    this.#pauseMs = mayPause ? Math.min(silenceMs, stalledBodyMs) - leftMs : 0;
    client.setDeadline(Math.min(silenceMs, leftMs));
  }

  /**
   * Handles a half-close by the client, which may still be reading or may have disconnected.
   * `canProbe` is true if a probe byte is valid at the current position in the response.
   */
  clientEnded(canProbe: boolean): void {
    const { client } = this.#context;
    // Pending writes already show whether the client is connected: they either succeed or trigger a
    // reset. No probe byte is needed.
    if (client.pendingBytes > 0 || this.#probe(canProbe)) return;
    client.setDeadline(this.#context.silenceMs(Infinity));
  }

  /**
   * Decides which side caused a timeout. `isPaused` is true if the upstream is paused because of
   * backpressure from the client.
   */
  blameTimeout(canProbe: boolean, isPaused: boolean): TimeoutCause {
    const { client, parts } = this.#context;
    const leftMs = this.#stalledAtMs - parts.deadlines.nowMs;
    if (client.pendingBytes > 0) {
      if (this.#pauseMs <= 0) return "client";
      this.#rate.pause(parts.deadlines.nowMs);
      client.setDeadline(this.#pauseMs);
      this.#pauseMs = 0;
      return "nobody";
    }
    if (leftMs <= 0) return isPaused ? "client" : "machine";
    if (this.#isBehind) {
      // The client has read all pending bytes, although its socket has emitted no drain event.
      this.#clientLeftMs(0);
      client.setDeadline(Math.min(leftMs, this.#context.silenceMs(Infinity)));
      return "nobody";
    }
    // Only a client that has half-closed has a deadline this early.
    if (this.#probe(canProbe)) return "nobody";
    return isPaused ? "client" : "client-gone";
  }

  /**
   * Tests whether the client is still connected by sending a leading zero of the next chunk size
   * (RFC 9112 section 7.1). If it has disconnected, the first probe triggers a reset and the second
   * fails. Returns false if no probe can be sent at this position, or both have been sent.
   */
  #probe(canProbe: boolean): boolean {
    const { client, parts, record } = this.#context;
    if (!canProbe || this.#probeCount === PROBES_MAX) return false;
    this.#probeCount += 1;
    // HTTP/2 has no chunk sizes, and its clients signal a disconnect explicitly.
    if (!client.isHttp2) {
      record.bytesOut += ZERO.length;
      client.write(ZERO);
    }
    const isLast = this.#probeCount === PROBES_MAX;
    const leftMs = this.#stalledAtMs - parts.deadlines.nowMs;
    client.setDeadline(isLast ? leftMs : parts.settings.times.leavingMs);
    return true;
  }

  /**
   * Updates the client's read rate, and returns the milliseconds it has left to read
   * `pendingBytes`.
   */
  #clientLeftMs(pendingBytes: number): number {
    const { parts, record } = this.#context;
    const { nowMs } = parts.deadlines;
    const takenBytes = record.bytesOut - pendingBytes;
    // The app's policy is not known yet when the exchange is reset.
    if (!this.#isRateStarted) this.#rate.start(record.policy.slowReadMs);
    this.#isRateStarted = true;
    this.#rate.record(takenBytes - this.#takenBytes, nowMs);
    this.#takenBytes = takenBytes;
    this.#isBehind = pendingBytes > 0;
    if (this.#isBehind) return this.#rate.leftMsFor(pendingBytes);
    this.#rate.pause(nowMs);
    return Infinity;
  }
}

const ZERO = Buffer.from("0");
const PROBES_MAX = 2;
