/** The exceptions to the promises and their time limits, as `docs/concepts/promises.md` states them. */
import type { Fault, Span } from "./history.ts";

/** Each exception that the oracle allows, with the sentence of the manual that states it. */
export const EXCEPTIONS = {
  "earlier route": "Until a recent change reaches an edge, its earlier routes apply.",
  "rule in transit": "applies on each edge when it arrives there.",
  "backend before its rule": "An edge that has such a backend but lacks the rule",
  "retry after a failure": "An app can receive an idempotent request or an auth check twice",
  "in flight": "A request fails only if it was in flight on something that failed",
  "no healthy machine": "This holds while a healthy edge can reach a healthy machine.",
  "late relay": "A request waits for at most 5 seconds for a [crashed relay's]",
  "isolated edge": "An isolated edge keeps its old routes, and may reach none of their machines.",
  "late first sync": "So does a restarted edge whose",
  "refused connection": "A new, returning or stopping edge refuses connections",
  "outlasted a drain": "A connection that outlasts a",
} as const;
export type Exception = keyof typeof EXCEPTIONS;

/** The manual's exceptions to promise 4 that the oracle never allows. */
export const UNUSED_EXCEPTIONS = [
  // No step drops the packets of visitors, and no host has sockets from systemd.
  "A silent edge",
  // No host runs in a container.
  "Docker's userland proxy",
  // The visitors use Node's client, which retries a stream that a GOAWAY has refused.
  "Chromium can fail a request at a GOAWAY",
  // The load is far below every default limit.
  "Configured limits and timeouts reject requests",
  // No step gives a restricted host's site an access rule.
  "closes the app until you approve it",
  // A seed that meets a known bug should fail.
  "Known bugs",
] as const;

/** An exception that applies to a request, and the fault or change that justifies it. */
export interface Excuse {
  readonly exception: Exception;
  readonly cause: Span;
}

export const LIMITS = {
  /** From a change until every edge applies it. */
  spreadMs: 5_000,
  /** From an edge's first use of a change until its other processes and its saved table have it. */
  saveMs: 2_000,
  /** From a host's start, its relay's crash or the repair of its line, until it works normally. */
  recoveryMs: 15_000,
  /** From the end of a process until no request is sent to it. */
  closeMs: 1_000,
  /** From the start of a network outage until no request is sent into it. */
  silenceMs: 10_000,
  /** The longest drain. */
  drainMs: 30_000,
} as const;
export type Limits = Readonly<Record<keyof typeof LIMITS, number>>;

/** A shorter network outage fails no request that was in flight. */
export const TOLERATED_OUTAGE_MS = 4_000;

/** Time for which requests wait for a crashed relay's replacement. */
export const RELAY_WAIT_MS = 5_000;

/** Shortest time for which a restarted edge holds requests while it has not synced. */
export const SYNC_WAIT_MS = 3_000;

export function multiplyLimits(factor: number): Limits {
  return Object.fromEntries(
    Object.entries(LIMITS).map(([name, limitMs]) => [name, factor * limitMs]),
  ) as Limits;
}

/** Returns when a fault had taken effect. A slow stop or upgrade does not extend its own exceptions. */
export function appliedBy(fault: Fault, limits: Limits): number {
  return Math.min(fault.appliedMs, fault.startMs + limits.drainMs);
}

/** Returns the span from a fault's start until its host must work normally again. */
export function untilRecovered(fault: Fault, limits: Limits): Span {
  const repairedMs = fault.endMs - (fault.appliedMs - appliedBy(fault, limits));
  return {
    startMs: fault.startMs,
    endMs: Math.min(repairedMs + limits.recoveryMs, fault.settledMs),
  };
}
