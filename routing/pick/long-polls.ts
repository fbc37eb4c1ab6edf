/**
 * Distinguishes a long poll that waits for an event from a request that waits for its machine.
 *
 * A poll responds immediately while the app has data, so its usual latency can be short. Once it waits, it is
 * late on every machine. However, its client sends the next poll only after the response, so the endpoint's
 * requests become rarer. Visitors keep arriving at a machine that is slow or overloaded.
 *
 * A client that sends one request after another also slows down if one machine does. Its other requests are
 * punctual, so waits count as polls only if they follow each other, or occur on different machines.
 *
 * `entry` is the offset of an endpoint in `EndpointCells`.
 */
import { ENDPOINT, type EndpointCells, POLLS } from "../table/cells/endpoint-cells.ts";
import type { AttemptFacts } from "./attempt-facts.ts";
import { NOTICEABLE_MS } from "./response-estimate.ts";

/** Counts a request, and updates the endpoint's usual gap unless its polls are waiting. `nowMs` has 32 bits. */
export function countStart(
  { floats, words }: EndpointCells,
  entry: number,
  facts: AttemptFacts,
  nowMs: number,
): void {
  const starts = words[entry + POLLS.starts] as number;
  const gapMs = (nowMs - (words[entry + POLLS.startedAt] as number)) | 0;
  words[entry + POLLS.starts] = facts.endpointStarts = (starts + 1) & STARTS_MASK;
  words[entry + POLLS.startedAt] = nowMs;
  if (starts === 0 || gapMs < 0 || words[entry + POLLS.credit] !== 0) return;
  const usualMs = floats[entry + ENDPOINT.gapMs] as number;
  const samples = Math.min(starts, Math.max(GAP_SAMPLES, GAP_WINDOW_MS / usualMs));
  floats[entry + ENDPOINT.gapMs] = usualMs + (gapMs - usualMs) / samples;
}

/** Records a response of the machine whose health record is `at`. Returns whether it is a poll that has waited. */
export function recordWait(
  { floats, words }: EndpointCells,
  entry: number,
  at: number,
  { latencyMs, endpointStarts, isRedirect }: Readonly<AttemptFacts>,
): boolean {
  // Requests are counted in the endpoint's main entry, and redirects have another.
  if (isRedirect) return false;
  const usualMs = floats[entry + ENDPOINT.usualMs] as number;
  const credit = words[entry + POLLS.credit] as number;
  const started = ((words[entry + POLLS.starts] as number) - endpointStarts) & STARTS_MASK;
  const expected = latencyMs / (floats[entry + ENDPOINT.gapMs] as number);
  // The number of polls in progress is constant, whereas that of visitors grows with the latency.
  const hasSlowedDown =
    latencyMs > usualMs &&
    started + 1 <= expected * Math.max(1 / 2, Math.sqrt(usualMs / latencyMs));
  if (!hasSlowedDown) {
    words[entry + POLLS.credit] = Math.max(0, credit - 1);
    return credit > 1 && latencyMs > usualMs + NOTICEABLE_MS;
  }
  const isLong = usualMs >= POLL_MIN_MS;
  if (!isLong && latencyMs < WAIT_RATIO * usualMs + WAIT_MIN_MS) return credit > 0;
  const waitedAt = words[entry + POLLS.waitedAt] as number;
  const isShared = waitedAt !== 0 && waitedAt !== at;
  words[entry + POLLS.credit] = Math.max(credit, isShared && !isLong ? CREDIT : 1);
  words[entry + POLLS.waitedAt] = at;
  return credit > 0 || isLong;
}

/** Returns whether the endpoint's recent requests have waited, so that an overdue one is no evidence. */
export function isPolled({ words }: EndpointCells, entry: number): boolean {
  return words[entry + POLLS.credit] !== 0;
}

/** Like `isPolled`, but only if requests have waited on different machines. */
export function isConfirmedPoll({ words }: EndpointCells, entry: number): boolean {
  return (words[entry + POLLS.credit] as number) > 1;
}

/** Like `isPolled`, but includes endpoints whose polls have always waited. */
export function mayBePolled(cells: EndpointCells, entry: number): boolean {
  return (
    isPolled(cells, entry) || (cells.floats[entry + ENDPOINT.usualMs] as number) >= POLL_MIN_MS
  );
}

/** The count has 30 bits, because a larger integer would be allocated. */
const STARTS_MASK = 2 ** 30 - 1;
/** The usual gap covers at least this many requests and this time, so that the first waits barely change it. */
const GAP_SAMPLES = 32;
const GAP_WINDOW_MS = 5_000;
/** The ordinary variation of work rarely exceeds this multiple of the usual latency, plus the minimum. */
const WAIT_RATIO = 4;
const WAIT_MIN_MS = 50;
/** Few pages usually take this long. */
const POLL_MIN_MS = 1_000;
/** Outlasts the immediate responses to a burst of events. A real overload uses it up quickly. */
const CREDIT = 32;
