/**
 * Computes when to retry and when to renew. Each delay depends on how long the problem has lasted
 * and not on a counter, so another edge can continue the backoff from the time in the status.
 * `retryMs` is `acme.retry_ms`, and the examples assume its default of one minute.
 */
import { DAY_MS } from "#base/text/duration.ts";
import type { IssuedCertificate, OrderFailure, RenewalInfo } from "./types.ts";

/**
 * Returns the wait after a failed order: 1, 3, 9 and 27 minutes and so on, up to 12 hours. That
 * stays within Let's Encrypt's limit of five failed validations per hour.
 */
export function orderDelayMs(failingForMs: number, retryMs: number): number {
  return clamp(retryMs + 2 * failingForMs, retryMs, 720 * retryMs);
}

/**
 * Returns the wait between DNS checks: 10 seconds at first, and a minute after 17 hours. It is longer if the
 * edge's waiting hostnames would otherwise need more than 50 checks per second.
 */
export function dnsDelayMs(waitingForMs: number, waitingCount: number, retryMs: number): number {
  const usualMs = clamp(waitingForMs / 1_000, retryMs / 6, retryMs);
  return Math.max(usualMs, (waitingCount * retryMs) / 3_000);
}

/** Returns the pause for a CA that is unavailable, from 10 seconds to 5 minutes. */
export function outageDelayMs(downForMs: number, retryMs: number): number {
  return clamp(downForMs, retryMs / 6, 5 * retryMs);
}

/** Returns the wait that the CA has requested. An outage is probed hourly, in case it ends early. */
export function requestedWaitMs({ retryAfterMs, isOutage }: OrderFailure): number {
  return isOutage ? Math.min(retryAfterMs, DAY_MS / 24) : retryAfterMs;
}

/** Returns the time to renew without advice from the CA. Short-lived certificates renew halfway. */
export function defaultRenewalMs(certificate: IssuedCertificate): number {
  const isShortLived = certificate.notAfterMs - certificate.notBeforeMs < 10 * DAY_MS;
  return timeAtShare(certificate, isShortLived ? 1 / 2 : 2 / 3);
}

/** Returns the time at `position` (0 to 1) in the CA's window, but well before the expiry. */
export function suggestedRenewalMs(
  certificate: IssuedCertificate,
  { startMs, endMs }: RenewalInfo,
  position: number,
): number {
  return Math.min(startMs + position * (endMs - startMs), timeAtShare(certificate, 0.9));
}

/** Returns the wait before renewal information is requested again (RFC 9773 section 4.3). */
export function renewalInfoDelayMs(info: RenewalInfo | null, retryMs: number): number {
  return clamp(info?.retryAfterMs || DAY_MS / 4, retryMs, DAY_MS);
}

function timeAtShare({ notBeforeMs, notAfterMs }: IssuedCertificate, share: number): number {
  return notBeforeMs + share * (notAfterMs - notBeforeMs);
}

function clamp(value: number, least: number, most: number): number {
  return Math.min(Math.max(value, least), most);
}
