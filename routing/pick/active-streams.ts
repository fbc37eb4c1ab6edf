/**
 * Counts a candidate's active streams, which are load like any other request. An idle stream, such as an
 * event stream that only sends heartbeats, usually costs its machine nothing.
 *
 * A stream is counted in the period in which it was last active, and a record keeps only the counts of two
 * periods. Streams thus become idle without a timer, and an error from a race or a thread's exit expires.
 */
import { type HealthCells, STREAMS } from "../table/cells/health-cells.ts";
import type { AttemptFacts } from "./attempt-facts.ts";

export function activeStreams(health: HealthCells, at: number, nowMs: number): number {
  const { words } = health;
  const age = periodOf(nowMs) - (words[at + STREAMS.period] as number);
  if (age > 1) return 0;
  const earlier = age > 0 ? 0 : (words[at + STREAMS.earlier] as number);
  return Math.max(0, (words[at + STREAMS.current] as number) + earlier);
}

/** Counts a stream that has begun, or that is still active. */
export function countStream(
  health: HealthCells,
  at: number,
  facts: AttemptFacts,
  nowMs: number,
): void {
  const { words } = health;
  const period = periodOf(nowMs);
  const age = period - (words[at + STREAMS.period] as number);
  if (age > 0) {
    words[at + STREAMS.period] = period;
    const streams = Atomics.exchange(words, at + STREAMS.current, 0);
    words[at + STREAMS.earlier] = age === 1 ? streams : 0;
  }
  Atomics.add(words, at + STREAMS.current, 1);
  facts.countedPeriod = period;
  facts.bytesPeriod = period;
}

/** Notes that a stream has received bytes. The first bytes after a pause may be only a heartbeat. */
export function noteStreamBytes(
  health: HealthCells,
  at: number,
  facts: AttemptFacts,
  nowMs: number,
): void {
  const period = periodOf(nowMs);
  const hasPaused = period - facts.bytesPeriod > 1;
  facts.bytesPeriod = period;
  if (hasPaused || facts.countedPeriod === period) return;
  uncountStream(health, at, facts);
  countStream(health, at, facts, nowMs);
}

export function uncountStream({ words }: HealthCells, at: number, facts: AttemptFacts): void {
  const age = (words[at + STREAMS.period] as number) - facts.countedPeriod;
  if (age <= 1) Atomics.sub(words, at + (age === 1 ? STREAMS.earlier : STREAMS.current), 1);
}

function periodOf(nowMs: number): number {
  return (nowMs / PERIOD_MS) | 0;
}

/** A stream is idle after one to two periods without bytes. Heartbeats are usually 15 to 30 s apart. */
const PERIOD_MS = 5_000;
