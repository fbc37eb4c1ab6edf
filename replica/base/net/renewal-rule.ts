/** Decides when a certificate that Patina issues is due for renewal: a host's, or one of the internal CA. */

export interface ValidityPeriod {
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
}

export interface RenewalClock {
  /** The wall-clock time. */
  readonly nowMs: number;
  /** Resolves with true if a reachable host has a different time. It is called only if that matters. */
  readonly isClockDisputed?: (() => Promise<boolean>) | undefined;
}

/**
 * Returns whether `share` of a certificate's lifetime has passed, or it was issued under a clock that was
 * ahead. To a slow clock, every good certificate looks like that, so the local clock must be credible.
 */
export async function isDueForRenewal(
  { notBeforeMs, notAfterMs }: ValidityPeriod,
  share: number,
  { nowMs, isClockDisputed }: RenewalClock,
): Promise<boolean> {
  if (!isWellAhead(notBeforeMs, nowMs))
    return nowMs >= notBeforeMs + share * (notAfterMs - notBeforeMs);
  return nowMs >= RELEASED_AT_MS && (await isClockDisputed?.()) !== true;
}

export function periodOf(
  certificate: Record<"validFromDate" | "validToDate", Date>,
): ValidityPeriod {
  const { validFromDate, validToDate } = certificate;
  return { notBeforeMs: validFromDate.getTime(), notAfterMs: validToDate.getTime() };
}

/** Returns whether a time is further ahead of another than the drift of a clock can explain. */
export function isWellAhead(timeMs: number, otherMs: number): boolean {
  return timeMs - otherMs > AHEAD_MS;
}

/** The date of the latest release in the changelog. No build of this code is older, so an earlier clock is wrong. */
export const RELEASED_AT_MS = Date.parse("2027-01-05");
/** Less than the hour by which a hardware clock in local time is usually off. */
const AHEAD_MS = 30 * 60_000;
