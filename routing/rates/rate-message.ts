/**
 * Encodes the messages that edges exchange to share rate limits. All numbers are little-endian.
 *
 *     message  is greeting u8 | report*
 *     report   app u64 | key u64 | capacity in ms f64 | usage in ms f64
 */
import { ByteReader } from "#base/bytes/byte-reader.ts";
import { ByteWriter } from "#base/bytes/byte-writer.ts";
import { failure, success, type Result } from "#base/result.ts";
import type { RateReport } from "./rate-table.ts";

interface RateMessage {
  /** The sender does not know whether the recipient is an edge, and asks for a response. */
  readonly isGreeting: boolean;
  readonly reports: readonly RateReport[];
}

/** Encoded size of one report. */
export const REPORT_BYTES = 32;
/** Maximum number of reports that fit in one direct message. */
export const REPORTS_MAX = 31;
/** No limit has a larger capacity. */
export const CAPACITY_MS_MAX = 30 * 86_400_000;

export function encodeRateMessage(isGreeting: boolean, reports: readonly RateReport[]): Uint8Array {
  const writer = new ByteWriter(1 + reports.length * REPORT_BYTES);
  writer.u8(isGreeting ? 1 : 0);
  for (const { appLow, appHigh, low, high, capacityMs, usedMs } of reports) {
    for (const word of [appLow, appHigh, low, high]) writer.u32le(word >>> 0);
    writer.f64le(capacityMs);
    writer.f64le(usedMs);
  }
  return writer.finish();
}

export function decodeRateMessage(bytes: Uint8Array): Result<RateMessage, string> {
  const reader = new ByteReader(bytes);
  const isGreeting = reader.u8() === 1;
  const word = (): number => reader.u32le() | 0;
  const reports: RateReport[] = [];
  while (reader.failure === null && reader.remaining > 0) {
    const key = { appLow: word(), appHigh: word(), low: word(), high: word() };
    const capacityMs = reader.f64le();
    const usedMs = reader.f64le();
    if (!(capacityMs > 0 && capacityMs <= CAPACITY_MS_MAX && usedMs >= 0)) reader.fail("bad-time");
    reports.push({ ...key, capacityMs, usedMs });
  }
  return reader.failure === null ? success({ isGreeting, reports }) : failure(reader.failure);
}
