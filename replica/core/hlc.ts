/**
 * A hybrid logical clock that issues strictly increasing NTP64 timestamps close to the wall clock.
 *
 * NTP64 is a 64-bit fixed-point time: `unix seconds << 32 | fraction`. The low 4 bits are a logical
 * counter, so one clock reading allows 15 increments. The rules follow uhlc 0.9 as Corrosion uses
 * it (see docs/internals/wire-protocol.md). The wall time is passed as an argument, and may safely
 * go backwards.
 */
import { assert } from "#base/errors.ts";
import { failure, type Result, success } from "#base/result.ts";

/**
 * Error for a remote timestamp that is too far ahead of the wall clock. The local clock is left
 * unchanged.
 */
interface ClockSkew {
  readonly kind: "clockSkew";
  /** How far the remote timestamp is ahead of the wall clock, in milliseconds. */
  readonly aheadMs: number;
}

/**
 * A replica's hybrid logical clock. Use one instance for all timestamps that the replica issues or
 * receives.
 */
export class Hlc {
  /** The greatest timestamp issued or accepted, or 0 if there is none. */
  #last: bigint;

  /**
   * Pass the last timestamp from before a restart as `last`, so that all new timestamps are
   * greater.
   */
  constructor(last = 0n) {
    this.#last = last;
  }

  /** The greatest timestamp issued or accepted so far. */
  get last(): bigint {
    return this.#last;
  }

  /** Issues a timestamp greater than all earlier ones. `nowNtp64` is the wall clock time. */
  stamp(nowNtp64: bigint): bigint {
    const now = nowNtp64 & TIME_MASK;
    this.#last = now > (this.#last & TIME_MASK) ? now : this.#last + 1n;
    return this.#last;
  }

  /**
   * Merges another replica's timestamp, so that later local timestamps are greater. A timestamp
   * more than 300 ms ahead of the wall clock is rejected, so that one replica with a wrong clock
   * cannot skew the whole cluster. The caller must still apply the message that carried it.
   */
  merge(remote: bigint, nowNtp64: bigint): Result<bigint, ClockSkew> {
    const now = nowNtp64 & TIME_MASK;
    if (remote > now + SKEW_MAX_NTP64) {
      return failure({ kind: "clockSkew", aheadMs: ntp64ToMs(remote - now) });
    }
    if (now >= remote && now >= this.#last) this.#last = now;
    else this.#last = (remote > this.#last ? remote : this.#last) + 1n;
    return success(this.#last);
  }
}

/** Converts wall-clock milliseconds since 1970 (fractions allowed) to NTP64, rounding down. */
export function unixMsToNtp64(unixMs: number): bigint {
  assert(unixMs >= 0 && unixMs < UNIX_MS_END, "the wall clock is between 1970 and 2106");
  const seconds = Math.floor(unixMs / 1_000);
  const nanos = Math.floor((unixMs - seconds * 1_000) * 1_000_000);
  return (BigInt(seconds) << 32n) | ((BigInt(nanos) << 32n) / NANOS_PER_SECOND);
}

/** Converts NTP64 to fractional milliseconds since 1970, accurate to about a microsecond. */
export function ntp64ToUnixMs(stamp: bigint): number {
  return ntp64ToMs(stamp);
}

/**
 * Returns the nanosecond part of an NTP64 timestamp, from 0 to 999,999,999. Several timestamps map
 * to each nanosecond.
 */
export function ntp64SubsecondNanos(stamp: bigint): bigint {
  return ((stamp & FRACTION_MASK) * NANOS_PER_SECOND) >> 32n;
}

function ntp64ToMs(span: bigint): number {
  return Number(span >> 32n) * 1_000 + (Number(span & FRACTION_MASK) * 1_000) / 4_294_967_296;
}

const NANOS_PER_SECOND = 1_000_000_000n;
const FRACTION_MASK = 0xffff_ffffn;
/** Clears the 4 bits of the logical counter. */
const TIME_MASK = 0xffff_ffff_ffff_fff0n;
/** Maximum accepted clock skew: 300 ms, as in Corrosion. */
const SKEW_MAX_NTP64 = (300n << 32n) / 1_000n;
/** End of the time range that the 32-bit seconds field of NTP64 can represent. */
const UNIX_MS_END = 4_294_967_296 * 1_000;
