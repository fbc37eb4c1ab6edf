/**
 * Logs that a certificate is about to expire, starting 30 days ahead and more often as the date
 * approaches. In the last week the level rises from warning to error, so that it triggers an alert
 * before clients are affected. Both periods are shorter for a certificate with a short lifetime.
 */
import type { Logger } from "#base/logger.ts";
import { isWellAhead } from "#base/net/renewal-rule.ts";
import { DAY_MS, HOUR_MS } from "#base/text/duration.ts";
import { clearCondition, listCondition } from "./conditions.ts";
import type { ConditionCode } from "./declarations.ts";

export interface Expiring {
  readonly file: string;
  /** Expiry time in milliseconds since the Unix epoch. */
  readonly expiresAtMs: number;
  /** Length of the validity period. If absent, the warning periods are not shortened. */
  readonly lifetimeMs?: number;
}

/** ACME clients renew when a third of the lifetime is left, so a sixth means that renewal is failing. */
export const EXPIRING_SHARE = 1 / 6;

/** Returns the time from which a certificate's expiry is an alert: its last week, or its last sixth. */
export function renewByMs({ expiresAtMs, lifetimeMs = Infinity }: Expiring): number {
  return expiresAtMs - Math.min(WEEK_MS, lifetimeMs * EXPIRING_SHARE);
}

/** Returns the certificate that needs attention first, or undefined if none needs a warning yet. */
export function mostUrgent(all: readonly Expiring[], nowMs: number): Expiring | undefined {
  const due = all.filter((one) => nowMs >= warnFromMs(one));
  return due.toSorted((one, other) => renewByMs(one) - renewByMs(other))[0];
}

/** Raises or clears the condition for a file whose certificate starts well in the future. */
export function listEarlyCertificate(
  log: Logger,
  file: string,
  notBeforeMs: number,
  nowMs: number,
): void {
  const text = `${file} is not valid before ${new Date(notBeforeMs).toISOString()}`;
  listCondition(log, "certificate-early", isWellAhead(notBeforeMs, nowMs) ? text : null, { file });
}

/**
 * Rate-limits expiry messages, so it can be called at any frequency. Each component that checks
 * certificates has its own instance.
 */
export class ExpiryLog {
  readonly #log: Logger;
  readonly #consequence: string;
  #nextMs = -Infinity;
  #listed: { readonly code: ConditionCode; readonly file: string } | null = null;

  /** `consequence` is the message that is logged once the certificate has expired. */
  constructor(log: Logger, consequence: string) {
    this.#log = log;
    this.#consequence = consequence;
  }

  /** Logs a message if one is due. `nowMs` is wall-clock time. */
  check(expiring: Expiring, nowMs: number): void {
    if (nowMs < warnFromMs(expiring)) return this.#unlist();
    this.#list(expiring, nowMs);
    // No period exceeds a day, so a longer wait means that the clock was set back.
    if (nowMs < this.#nextMs && this.#nextMs - nowMs <= DAY_MS) return;
    const { file, expiresAtMs } = expiring;
    const leftMs = expiresAtMs - nowMs;
    const alertAtMs = renewByMs(expiring);
    this.#nextMs = Math.min(nowMs + periodMs(leftMs), nowMs < alertAtMs ? alertAtMs : Infinity);
    const daysLeft = Math.floor(leftMs / DAY_MS);
    const fields = { file, daysLeft };
    if (leftMs <= 0) return this.#log.error("certificate-expired", this.#consequence, fields);
    const write = nowMs < alertAtMs ? this.#log.warn : this.#log.error;
    const left = daysLeft < 2 ? `${Math.floor(leftMs / HOUR_MS)} hours` : `${daysLeft} days`;
    write?.("certificate-expires", `${file} expires in ${left}`, fields);
  }

  /** Clears the condition and the rate limit. Call this when the certificate has been renewed. */
  reset(): void {
    this.#nextMs = -Infinity;
    this.#unlist();
  }

  #list(expiring: Expiring, nowMs: number): void {
    const { file, expiresAtMs } = expiring;
    const isExpired = expiresAtMs <= nowMs;
    const due = nowMs < renewByMs(expiring) ? "certificate-due" : "certificate-expires";
    const code = isExpired ? "certificate-expired" : due;
    if (this.#listed?.code === code && this.#listed.file === file) return;
    this.#unlist();
    this.#listed = { code, file };
    const time = new Date(expiresAtMs).toISOString();
    const text = isExpired
      ? `${file} expired at ${time}: ${this.#consequence}`
      : `${file} expires at ${time}`;
    listCondition(this.#log, code, text, { file });
  }

  #unlist(): void {
    if (this.#listed !== null) clearCondition(this.#log, this.#listed.code, this.#listed.file);
    this.#listed = null;
  }
}

function warnFromMs({ expiresAtMs, lifetimeMs = Infinity }: Expiring): number {
  return expiresAtMs - Math.min(30 * DAY_MS, lifetimeMs / 4);
}

function periodMs(leftMs: number): number {
  if (leftMs > WEEK_MS) return DAY_MS;
  return leftMs > DAY_MS ? DAY_MS / 4 : HOUR_MS;
}

const WEEK_MS = 7 * DAY_MS;
