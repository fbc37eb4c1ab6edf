/** The data that the order schedule has for one hostname. */
import type { Prng } from "#base/prng.ts";
import { Attempts } from "./attempts.ts";
import { defaultRenewalMs, orderDelayMs, outageDelayMs } from "./delays.ts";
import { type FindingsState, hasFailedLookup, INSPECTION_RETRIES } from "./dns-findings.ts";
import { newWatchState, type WatchState } from "./dns-watch.ts";
import { type EntryState, IDLE, type LookupStep, type Renewal } from "./entry-state.ts";
import { StatusReporter } from "./status-reporter.ts";
import type { HostnameFacts } from "./types.ts";

export interface Entry {
  facts: HostnameFacts;
  /** The candidates that rank above this edge, or null if it is not a candidate. */
  ahead: readonly string[] | null;
  state: EntryState;
  attempts: Attempts;
  renewal: Renewal;
  watch: WatchState;
  readonly findings: FindingsState;
  /** The step that the next lookup must use, or null if the last one was quick and succeeded. */
  nextLookupStep: LookupStep | null;
  /** A random number from 0 to 1, which spreads out the renewals and retries of hostnames. */
  readonly position: number;
  readonly reporter: StatusReporter;
  /** Entries with a lower value get free slots first. */
  order: number;
}

/** Longest wait for a failing hostname that this edge has just taken on, in multiples of `retryMs`. */
export const RESUME_RETRIES_MAX = 15;
/** Minimum age of a certificate before it is renewed, in multiples of `retryMs`. */
export const RENEWAL_GAP_RETRIES = 10;

export function createEntry(
  facts: HostnameFacts,
  { prng, retryMs }: { readonly prng: Prng; readonly retryMs: number },
  nowMs: number,
  wallMs: number,
): Entry {
  const { status } = facts;
  const position = prng.next();
  const attempts = new Attempts();
  const entry: Entry = {
    facts,
    ahead: null,
    state: IDLE,
    attempts,
    renewal: planRenewal(facts, retryMs, nowMs, wallMs),
    watch: newWatchState(null),
    findings: {
      inspectedAtMs: nowMs - position * INSPECTION_RETRIES * retryMs,
      isUnresolved: false,
      written: null,
    },
    nextLookupStep: hasFailedLookup(status?.problems) ? "rechecking" : null,
    position,
    reporter: new StatusReporter(),
    order: 0,
  };
  const sinceMs = monotonicTimeOf(status?.at ?? 0, nowMs, wallMs);
  if (status?.state === "waiting-for-dns") attempts.sinceMs.dns = sinceMs;
  if (status?.state !== "failed" && status?.state !== "rate-limited") return entry;
  // Continue the backoff, or every restart of an edge would retry all failing hostnames.
  const isTransient = status.isTransient === true;
  if (!isTransient) attempts.sinceMs.failure = sinceMs;
  const delayMs = (isTransient ? outageDelayMs : orderDelayMs)(nowMs - sinceMs, retryMs);
  const waitMs = Math.min(delayMs, RESUME_RETRIES_MAX * retryMs) * (0.5 + position / 2);
  const isRequested = (facts.renewalRequestedAtMs ?? 0) > status.at;
  if (!isRequested) attempts.retryAtMs = nowMs + waitMs;
  return entry;
}

/** Resets an entry whose certificate has changed. A running task continues. */
export function startOver(entry: Entry, retryMs: number, nowMs: number, wallMs: number): void {
  entry.attempts = new Attempts();
  entry.renewal = planRenewal(entry.facts, retryMs, nowMs, wallMs);
  entry.watch = newWatchState(entry.watch.records);
  entry.findings.written = null;
  entry.reporter.reset();
  if (entry.state.name === "ready") entry.state = IDLE;
}

function planRenewal(
  { certificate }: HostnameFacts,
  retryMs: number,
  nowMs: number,
  wallMs: number,
): Renewal {
  const storedAtMs = monotonicTimeOf(certificate?.at ?? 0, nowMs, wallMs);
  const earliestAtMs = storedAtMs + RENEWAL_GAP_RETRIES * retryMs;
  return { earliestAtMs, suggestedAtMs: null, fetchAtMs: 0, mayReplace: true };
}

/** Converts the time of a write. If a wrong clock has put it in the future, it is treated as now. */
function monotonicTimeOf(storedMs: number, nowMs: number, wallMs: number): number {
  return nowMs - Math.max(wallMs - storedMs, 0);
}

/** Returns whether a hostname needs an order. */
export function isDue({ facts, renewal }: Entry, nowMs: number, wallMs: number): boolean {
  const { certificate } = facts;
  if (certificate === null || certificate.isStaging || isRenewalRequested(facts)) return true;
  return (
    nowMs >= renewal.earliestAtMs &&
    wallMs >= (renewal.suggestedAtMs ?? defaultRenewalMs(certificate))
  );
}

/** Returns the monotonic times at which an idle entry may get work without any other event. */
export function deadlinesOf(entry: Entry, nowMs: number, wallMs: number): number[] {
  const { attempts, renewal } = entry;
  const { certificate } = entry.facts;
  const wallTimes =
    certificate === null
      ? []
      : [renewal.suggestedAtMs ?? defaultRenewalMs(certificate), certificate.notAfterMs];
  return [
    attempts.retryAtMs,
    attempts.watchAtMs,
    attempts.takeoverAtMs ?? 0,
    renewal.earliestAtMs,
    renewal.fetchAtMs,
    ...wallTimes.map((atMs) => nowMs + (atMs - wallMs)),
  ];
}

/** Returns whether a CA's limit on new orders applies. Let's Encrypt exempts renewals from it. */
export function isNewOrder({ facts: { certificate }, attempts }: Entry, ca: number): boolean {
  return (certificate === null || certificate.isStaging === true) && !attempts.isResumable(ca);
}

/** Returns whether an attempt counts towards the app's budget. A timely renewal never does. */
export function needsBudget(entry: Entry, ca: number, wallMs: number): boolean {
  return !hasUsableCertificate(entry, wallMs) && !entry.attempts.isResumable(ca);
}

export function hasUsableCertificate({ facts: { certificate } }: Entry, wallMs: number): boolean {
  return certificate !== null && certificate.notAfterMs > wallMs && certificate.isStaging !== true;
}

export function isRenewalRequested({ renewalRequestedAtMs, certificate }: HostnameFacts): boolean {
  return renewalRequestedAtMs !== null && renewalRequestedAtMs > (certificate?.at ?? 0);
}
