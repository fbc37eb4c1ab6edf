/** Computes a scenario's figures from the outcomes of its requests. */
import { percentile } from "../support/measure.ts";
import {
  type Machine,
  type Placement,
  placementsOf,
  type Region,
  roundTripMs,
} from "./topology.ts";
import { CLIENT_TIMEOUT_MS, type Outcome, type Visit } from "./traffic.ts";

/** The state of the fleet after a scenario's fault. */
export interface Situation {
  /** Machines that the fault or the deploy concerns. Their apps are the affected apps. */
  readonly affected: readonly Machine[];
  /** Machines that a deploy replaces. */
  readonly outdated?: readonly Machine[];
  /** Returns whether a machine can still serve an edge's requests. Default: always. */
  readonly canServe?: (machine: Placement, from: Region) => boolean;
}

export interface Recovery {
  /** Time from the fault to the end of the last request that failed, was slow or reached an old machine. */
  readonly recoveryMs: number;
  /** False if such requests continued until the end of the window. */
  readonly hasRecovered: boolean;
}

/** The recovery covers all requests of the affected apps. */
export interface Score extends Recovery {
  /** Failed requests of all apps, apart from those that no machine could have served. */
  readonly failed: number;
  /** Number of failed requests by method and reason. */
  readonly failures: Readonly<Record<string, number>>;
  /** Number of the affected apps' requests that were slow. */
  readonly slow: number;
  /** Latency of the affected apps' requests that ended after the fault. A failure counts as a timeout. */
  readonly p99Ms: number;
  /** Share of those requests that the nearest region with a working machine served. */
  readonly nearestPercent: number;
  /** Recovery of the GET requests, which a stack may retry. */
  readonly reads: Recovery;
  /** Recovery of the POST requests. */
  readonly writes: Recovery;
}

export interface WindowResult extends Score {
  /** CPU time of all processes of the stack, in percent of one core. */
  readonly cpuPercent: number;
  /** Their proportional set size at the end of the window. */
  readonly memoryMiB: number;
  /** The result of `timeToFairShareMs`, if the scenario heals its machines. */
  readonly fairShareMs?: number;
}

/** Longest time to a fair share that is measured. */
export const FAIR_SHARE_LIMIT_MS = 30_000;

/** Time beyond two round trips from which a request is slow. One round trip is for a new connection. */
export const SLOW_MARGIN_MS = 500;

/** Returns the nearest region that can serve a request, or undefined if none can. */
export function nearestHealthyRegion(
  { app, from }: Pick<Visit, "app" | "from">,
  { canServe }: Situation,
): Region | undefined {
  return placementsOf(app)
    .filter((machine) => canServe?.(machine, from) ?? true)
    .map(({ region }) => region)
    .toSorted((one, other) => roundTripMs(from, one) - roundTripMs(from, other))[0];
}

/** Scores the requests that were due before `windowMs`. Later ones count only if they failed. */
export function score(outcomes: readonly Outcome[], situation: Situation, windowMs: number): Score {
  const affectedApps = new Set(situation.affected.map(({ app }) => app));
  const outdatedIds = new Set(situation.outdated?.map(({ id }) => id));
  const failures: Record<string, number> = {};
  const latenciesMs: number[] = [];
  const impaired: Outcome[] = [];
  let failed = 0;
  let slow = 0;
  let nearestCount = 0;
  for (const outcome of outcomes) {
    const nearest = nearestHealthyRegion(outcome, situation);
    if (nearest === undefined) continue;
    if (outcome.failure !== null) {
      const kind = `${outcome.method} ${outcome.failure}`;
      failures[kind] = (failures[kind] ?? 0) + 1;
      failed += 1;
    }
    const endMs = outcome.dueMs + outcome.latencyMs;
    if (endMs < 0 || outcome.dueMs >= windowMs || !affectedApps.has(outcome.app)) continue;
    latenciesMs.push(outcome.failure === null ? outcome.latencyMs : CLIENT_TIMEOUT_MS);
    if (outcome.failure === null && outcome.region === nearest) nearestCount += 1;
    const isSlow = outcome.latencyMs > 2 * roundTripMs(outcome.from, nearest) + SLOW_MARGIN_MS;
    if (isSlow) slow += 1;
    if (outcome.failure !== null || isSlow || outdatedIds.has(outcome.machine))
      impaired.push(outcome);
  }
  const reads = impaired.filter(({ method }) => method === "GET");
  const writes = impaired.filter(({ method }) => method !== "GET");
  return {
    failed,
    failures,
    slow,
    p99Ms: percentile(latenciesMs, 0.99),
    nearestPercent: (100 * nearestCount) / latenciesMs.length,
    ...recoveryOf(impaired, windowMs),
    reads: recoveryOf(reads, windowMs),
    writes: recoveryOf(writes, windowMs),
  };
}

/**
 * Returns the time from `healedMs` until each machine has a fair share of its app's requests, at most
 * `FAIR_SHARE_LIMIT_MS`. The share starts with a request that the machine serves. `outcomes` is ordered by time.
 */
export function timeToFairShareMs(
  outcomes: readonly Outcome[],
  machines: readonly Machine[],
  healedMs: number,
): number {
  const timesMs = machines.map(({ id, app }) => {
    const requests = outcomes.filter((one) => one.app === app && one.dueMs >= healedMs);
    const isServed = (one: Outcome): boolean => one.failure === null && one.machine === id;
    const first = requests.find(
      (one, at) =>
        isServed(one) &&
        requests.slice(at, at + FAIR_SHARE.of).filter(isServed).length >= FAIR_SHARE.served,
    );
    return (first?.dueMs ?? Infinity) - healedMs;
  });
  return Math.min(FAIR_SHARE_LIMIT_MS, Math.max(...timesMs));
}

function recoveryOf(impaired: readonly Outcome[], windowMs: number): Recovery {
  return {
    recoveryMs: Math.max(0, ...impaired.map(({ dueMs, latencyMs }) => dueMs + latencyMs)),
    hasRecovered: impaired.every(({ dueMs }) => dueMs < windowMs * (1 - QUIET_SHARE)),
  };
}

/** Final part of a window that must have no such request for a stack to have recovered. */
const QUIET_SHARE = 0.1;
/** An app has two machines. A random choice between them usually reaches this share, and retests do not. */
const FAIR_SHARE = { served: 8, of: 20 };
