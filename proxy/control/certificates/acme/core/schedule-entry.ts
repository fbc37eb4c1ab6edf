/** The state that the order schedule has for one hostname. */
import type { Prng } from "#base/prng.ts";
import type { Block } from "./ca-blocks.ts";
import { defaultRenewalMs, orderDelayMs, outageDelayMs } from "./delays.ts";
import { type FindingsState, hasFailedLookup, INSPECTION_RETRIES } from "./dns-findings.ts";
import type { WatchState } from "./dns-watch.ts";
import { StatusReporter } from "./status-reporter.ts";
import type { DnsTask, FailureOrigin, HostnameFacts } from "./types.ts";

/** The steps that query DNS. The last two follow a slow lookup and a failed lookup. */
export type LookupStep = "checking" | "importing" | "watching" | "checking-slowly" | "rechecking";
export type RunningStep = LookupStep | "asking" | "ordering" | "retrying" | "fetching";

export interface Entry extends CertificateState, WatchState, FindingsState {
  facts: HostnameFacts;
  /** The candidates that rank above this edge, or null if it is not a candidate. */
  ahead: readonly string[] | null;
  /** `unclaimed` follows the question to other edges, and `ready` follows the DNS check. */
  step: RunningStep | "idle" | "unclaimed" | "ready";
  /** The app whose slot the running step uses. The hostname can move to another app meanwhile. */
  runningApp: string;
  /** Whether the running order has spent a credit of that app. */
  isCharged: boolean;
  /** The latest DNS task. */
  lookup: {
    readonly purpose: DnsTask["purpose"];
    readonly step: LookupStep;
    readonly atMs: number;
  };
  /** The step that the next lookup must use, or null if the last one was quick and succeeded. */
  nextLookupStep: LookupStep | null;
  /** A random number from 0 to 1, which spreads out the renewals and retries of hostnames. */
  readonly position: number;
  readonly reporter: StatusReporter;
  /** The `at` of the certificate that was current when the last order started. */
  replacesAt?: number | undefined;
}

/** State that starts over with each new certificate. */
interface CertificateState
  extends Omit<WatchState, "records">, Pick<FindingsState, "writtenFindings"> {
  /** A CA whose certificates are due on arrival must not cause a loop of orders. */
  renewableAtMs: number;
  retryAtMs: number;
  /** Time of the next lookup during a backoff. */
  watchAtMs: number;
  requestAtMs: number | null;
  waitingSinceMs: number | null;
  /** Time of the first failure that was not an outage. */
  failingSinceMs: number | null;
  outageSinceMs: number | null;
  failureOrigin: FailureOrigin | null;
  failedValidations: number;
  /** The last failure at each CA that concerns only this hostname. */
  blocks: (Block | undefined)[];
  /** For each CA that has a resumable order, the time of that order's first failure. */
  interruptedAtMs: (number | undefined)[];
  mayReplace: boolean;
  infoAtMs: number;
  /** The renewal time that the CA suggests, on the wall clock. */
  suggestedAtMs: number | null;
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
  const entry: Entry = {
    facts,
    ahead: null,
    step: "idle",
    runningApp: "",
    isCharged: false,
    lookup: { purpose: "check", step: "checking", atMs: 0 },
    nextLookupStep: hasFailedLookup(status?.problems) ? "rechecking" : null,
    inspectedAtMs: nowMs - position * INSPECTION_RETRIES * retryMs,
    isUnresolved: false,
    records: null,
    position,
    reporter: new StatusReporter(),
    ...newCertificateState(facts, retryMs, nowMs, wallMs),
  };
  const sinceMs = monotonicTimeOf(status?.at ?? 0, nowMs, wallMs);
  if (status?.state === "waiting-for-dns") entry.waitingSinceMs = sinceMs;
  if (status?.state !== "failed" && status?.state !== "rate-limited") return entry;
  // Continue the backoff, or every restart of an edge would retry all failing hostnames.
  const isTransient = status.isTransient === true;
  if (!isTransient) entry.failingSinceMs = sinceMs;
  const delayMs = (isTransient ? outageDelayMs : orderDelayMs)(nowMs - sinceMs, retryMs);
  const waitMs = Math.min(delayMs, RESUME_RETRIES_MAX * retryMs) * (0.5 + entry.position / 2);
  const isRequested = (facts.renewalRequestedAtMs ?? 0) > status.at;
  if (!isRequested) entry.retryAtMs = nowMs + waitMs;
  return entry;
}

export function newCertificateState(
  { certificate }: HostnameFacts,
  retryMs: number,
  nowMs: number,
  wallMs: number,
): CertificateState {
  return {
    renewableAtMs:
      monotonicTimeOf(certificate?.at ?? 0, nowMs, wallMs) + RENEWAL_GAP_RETRIES * retryMs,
    retryAtMs: 0,
    watchAtMs: 0,
    writtenFindings: null,
    rejected: null,
    lastCause: null,
    isPrompted: false,
    requestAtMs: null,
    waitingSinceMs: null,
    failingSinceMs: null,
    outageSinceMs: null,
    failureOrigin: null,
    failedValidations: 0,
    blocks: [],
    interruptedAtMs: [],
    mayReplace: true,
    infoAtMs: 0,
    suggestedAtMs: null,
  };
}

/** Converts the time of a write. If a wrong clock has put it in the future, it is treated as now. */
function monotonicTimeOf(storedMs: number, nowMs: number, wallMs: number): number {
  return nowMs - Math.max(wallMs - storedMs, 0);
}

/** Returns whether a hostname needs an order. */
export function isDue(
  { facts, suggestedAtMs, renewableAtMs }: Entry,
  nowMs: number,
  wallMs: number,
): boolean {
  const { certificate } = facts;
  if (certificate === null || certificate.isStaging || isRenewalRequested(facts)) return true;
  return nowMs >= renewableAtMs && wallMs >= (suggestedAtMs ?? defaultRenewalMs(certificate));
}

/** Ends the edge's own backoff, but not a wait that the CA has asked for. */
export function endBackoff(entry: Entry): void {
  entry.retryAtMs = 0;
  entry.blocks = entry.blocks.map((block) => (block?.failure.retryAfterMs ? block : undefined));
}

/** Returns whether a CA's limit on new orders applies. Let's Encrypt exempts renewals from it. */
export function isNewOrder(
  { facts: { certificate }, interruptedAtMs }: Entry,
  ca: number,
): boolean {
  return (
    (certificate === null || certificate.isStaging === true) && interruptedAtMs[ca] === undefined
  );
}

/** Returns whether an attempt counts towards the app's budget. A timely renewal never does. */
export function needsBudget(entry: Entry, ca: number, wallMs: number): boolean {
  return !hasUsableCertificate(entry, wallMs) && entry.interruptedAtMs[ca] === undefined;
}

export function hasUsableCertificate({ facts: { certificate } }: Entry, wallMs: number): boolean {
  return certificate !== null && certificate.notAfterMs > wallMs && certificate.isStaging !== true;
}

/** Returns whether an order has failed since the hostname's last certificate. */
export function hasFailed({ failingSinceMs, outageSinceMs }: Entry): boolean {
  return (failingSinceMs ?? outageSinceMs) !== null;
}

export function isRunning(entry: Entry | undefined): boolean {
  const step = entry?.step ?? "idle";
  return step !== "idle" && step !== "unclaimed" && step !== "ready";
}

export function isRenewalRequested({ renewalRequestedAtMs, certificate }: HostnameFacts): boolean {
  return renewalRequestedAtMs !== null && renewalRequestedAtMs > (certificate?.at ?? 0);
}
