/**
 * Rules for when a transport replaces a connection, and how long it waits after a failed dial. The
 * QUIC transport and the simulated network share these rules, because they determine how soon a
 * healed partition is noticed.
 */
import { backoffMs } from "#base/backoff.ts";

/**
 * Time without an acknowledgement after which a connection is replaced at its next use, in milliseconds.
 *
 * QUIC doubles the interval between retransmissions, and sends nothing else while its congestion window
 * is full. A connection that survives an outage can therefore stay blocked for as long again after the
 * network has healed, whereas a new connection works immediately.
 */
export const STALLED_AFTER_MS = 5_000;

interface FailedDial {
  /** Consecutive failures, including this one. */
  readonly failures: number;
  /** Whether the dial timed out, as opposed to being rejected by the peer or the socket. */
  readonly isTimeout: boolean;
  /** A random number from 0 to 1. */
  readonly random: number;
}

/**
 * Returns the time for which an address is not dialled again. It doubles with each rejection, because a
 * rejected handshake costs both sides CPU time. It stays short after a timeout, which already limits the
 * rate to a few packets that nothing processes.
 */
export function redialDelayMs({ failures, isTimeout, random }: FailedDial): number {
  return backoffMs(isTimeout ? 0 : failures - 1, BACKOFF, random);
}

/** The first delay is about as long as a process takes to restart. */
const BACKOFF = { firstMs: 500, maxMs: 10_000 };
