/**
 * Outlier ejection. It monitors each service's responses and temporarily excludes a misbehaving
 * service from load balancing on all threads.
 *
 *     healthy ─► ejected ─► slow start ─► healthy
 *                   ▲───────────┘ ejected for twice as long
 *
 * A service is ejected only if a peer has served the endpoint that it fails. If all services fail, the app is
 * the cause, and an ejection would only overload the rest. Latency and load shedding eject nothing.
 *
 * `shortlist.ts` moves new requests away from a failing service sooner, and returns them sooner. An ejection
 * also moves its sticky sessions, so it needs evidence that a visitor cannot produce. Until then,
 * `failing-sessions.ts` moves only the sessions that fail.
 */
import { backoffMs } from "#base/backoff.ts";
import { AVERAGE, HEALTH, type HealthCells, STANDING, TIME } from "../table/cells/health-cells.ts";
import type { TableReader } from "../table/table-reader.ts";
import { FailingSessions } from "./failing-sessions.ts";
import { isEquallyNear } from "./pick.ts";
import { STALE_MS } from "./response-estimate.ts";
import type { AttemptFacts, Evidence } from "./attempt-facts.ts";

/** The `[proxy.outliers]` settings. Setting one of the first two to 0 disables that rule. */
export interface OutlierRules {
  readonly consecutiveFailures: number;
  readonly failureShare: number;
  readonly ejectionMs: number;
  readonly ejectionMaxMs: number;
  readonly slowStartMs: number;
  readonly ejectedShareMax: number;
}

/** The label values of the ejections metric. */
export const OUTLIER_CAUSES = ["consecutive-failures", "failure-share"] as const;

type Cause = (typeof OUTLIER_CAUSES)[number];

export interface OutlierVerdict {
  readonly cause: Cause;
  /**
   * Duration of the ejection. It is 0 if the service was not ejected because too many of the
   * route's services are already ejected.
   */
  readonly ejectedMs: number;
}

/** One thread's outlier detector. All of its state is in the shared `HealthCells`. */
export class OutlierDetector {
  readonly #table: TableReader;
  readonly #health: HealthCells;
  readonly #rules: OutlierRules;
  readonly #sessions: FailingSessions;

  constructor(table: TableReader, rules: OutlierRules) {
    this.#table = table;
    this.#health = table.health;
    this.#rules = rules;
    this.#sessions = new FailingSessions(table);
  }

  /** Counts a result that `ResponseRecorder` has weighed. Returns a verdict if the service is an outlier. */
  record(
    at: number,
    evidence: Evidence,
    facts: Readonly<AttemptFacts>,
    nowMs: number,
  ): OutlierVerdict | null {
    if (evidence === "none" || evidence === "unavailable") return null;
    const health = this.#health;
    const { words, floats } = health;
    const { isPinned } = facts;
    if (!isPinned) {
      const responses = Math.min((words[at + HEALTH.responses] as number) + 1, RATE_RESPONSES);
      const rate = health.average(at, AVERAGE.lastingFailures);
      words[at + HEALTH.responses] = responses;
      floats[at + AVERAGE.lastingFailures] =
        rate + (Number(evidence === "failure") - rate) / responses;
    }
    if (evidence === "success" || evidence === "rejection") {
      words[at + HEALTH.consecutiveFailures] = 0;
      if (isPinned) this.#sessions.recordSuccess(at);
      return null;
    }
    const cause = isPinned
      ? this.#countSessionFailure(at, facts, nowMs)
      : this.#countFailure(at, facts, nowMs);
    return cause === null ? null : { cause, ejectedMs: this.#eject(at, facts.host, nowMs) };
  }

  #countSessionFailure(at: number, facts: Readonly<AttemptFacts>, nowMs: number): Cause | null {
    const { consecutiveFailures } = this.#rules;
    if (consecutiveFailures === 0) return null;
    if (!this.#sessions.recordFailure(at, facts, consecutiveFailures, nowMs)) return null;
    return this.#isAnyServing(at, facts, nowMs) ? "consecutive-failures" : null;
  }

  #countFailure(at: number, facts: Readonly<AttemptFacts>, nowMs: number): Cause | null {
    const health = this.#health;
    const { words } = health;
    const { host, endpoint, variant } = facts;
    const failures = (words[at + HEALTH.consecutiveFailures] as number) + 1;
    words[at + HEALTH.consecutiveFailures] = Math.min(failures, this.#rules.consecutiveFailures);
    if (failures === 1) health.setTime(at, TIME.failingSince, nowMs);
    const isSameTarget = failures === 1 || words[at + HEALTH.failedTarget] === (endpoint ^ variant);
    words[at + HEALTH.failedTarget] = isSameTarget ? endpoint ^ variant : -1;
    if (failures === this.#rules.consecutiveFailures - 1) this.#giveNextRequest(at);
    if (this.#failsAlways(at, nowMs)) {
      const isOutlier = !this.#isReloading(at) && this.#isAnyServing(at, facts, nowMs);
      return isOutlier ? "consecutive-failures" : null;
    }
    const appHash = words[at + HEALTH.appHash] as number;
    if (!this.#table.served.hasSucceeded(appHash, endpoint, nowMs - STALE_MS)) return null;
    return this.#failsMoreOften(at, host, nowMs) ? "failure-share" : null;
  }

  /**
   * Machines take turns, so a client that alternates between a working and a broken URL sends all failures to
   * one of them. Two requests in a row end such a run before it counts.
   */
  #giveNextRequest(at: number): void {
    this.#health.setTime(at, TIME.turn, 0);
    this.#health.setTime(at, TIME.retest, 0);
  }

  /** A service that was responding must fail for a while, so that other visitors' requests can clear it. */
  #failsAlways(at: number, nowMs: number): boolean {
    const health = this.#health;
    const { consecutiveFailures } = this.#rules;
    const failures = health.words[at + HEALTH.consecutiveFailures] as number;
    if (consecutiveFailures === 0 || failures < consecutiveFailures) return false;
    if (health.time(at, TIME.responded) === 0) return true;
    return nowMs - health.time(at, TIME.failingSince) >= RUN_MS;
  }

  /** Returns whether the failures may be those of a visitor who reloads one page that has never worked. */
  #isReloading(at: number): boolean {
    const health = this.#health;
    const target = health.words[at + HEALTH.failedTarget] as number;
    if (target < 0 || health.time(at, TIME.responded) === 0) return false;
    return !this.#table.served.hasSucceeded(health.words[at + HEALTH.appHash] as number, target, 0);
  }

  /** Returns whether a peer has mostly succeeded since `own` began to fail, also on the failing endpoint. */
  #isAnyServing(
    own: number,
    { host, endpoint, evidence, isPinned }: Readonly<AttemptFacts>,
    nowMs: number,
  ): boolean {
    const health = this.#health;
    const failingMs = health.time(own, isPinned ? TIME.sessionsFailingSince : TIME.failingSince);
    const sinceMs = Math.max(failingMs, nowMs - STALE_MS, 1);
    const appHash = health.words[own + HEALTH.appHash] as number;
    if (!this.#table.served.hasSucceeded(appHash, endpoint, sinceMs)) return false;
    // A region whose clients time out may be overloaded, and its ejection would overload the next.
    return this.#peersOf(own, host, evidence === "abandoned").some(
      (at) =>
        health.time(at, TIME.responded) >= sinceMs &&
        !this.#sessions.isFailing(at, nowMs) &&
        health.average(at, AVERAGE.failures) < SERVING_FAILURES_MAX,
    );
  }

  #failsMoreOften(own: number, host: string, nowMs: number): boolean {
    const health = this.#health;
    const { failureShare } = this.#rules;
    const rate = health.average(own, AVERAGE.lastingFailures);
    if (failureShare === 0 || health.words[own + HEALTH.responses] !== RATE_RESPONSES) return false;
    if (Math.min(rate, health.average(own, AVERAGE.failures)) < failureShare) return false;
    const rates = this.#peersOf(own, host, true)
      .filter((at) => at !== 0 && nowMs - health.time(at, TIME.reported) < STALE_MS)
      .map((at) => health.average(at, AVERAGE.lastingFailures))
      .toSorted((left, right) => left - right);
    const median = rates[rates.length >> 1] ?? 1;
    return rate > median * FAILURE_FACTOR && rate - median >= failureShare;
  }

  /** Returns the records of a sample of the route's other services, with 0 for those without history. */
  #peersOf(own: number, host: string, isNearOnly: boolean): number[] {
    const peers: number[] = [];
    let nearestMs: number | undefined;
    const visit = (cell: number, generation: number, rttMs: number): void => {
      const at = this.#health.find(cell, generation);
      nearestMs ??= rttMs;
      if (at !== own && (!isNearOnly || isEquallyNear(nearestMs, rttMs))) peers.push(at);
    };
    this.#table.eachService(host, visit, PEERS_MAX);
    return peers;
  }

  /** Ejects a service and returns the duration, or 0 if the route's ejection limit is reached. */
  #eject(at: number, host: string, nowMs: number): number {
    const health = this.#health;
    const { consecutiveFailures, ejectionMs, ejectionMaxMs, slowStartMs } = this.#rules;
    health.words[at + HEALTH.consecutiveFailures] = 0;
    if (this.#ejectionsLeft(host, nowMs) < 1) return 0;
    const untilMs = health.time(at, TIME.ejectedUntil);
    const isForgotten = nowMs - untilMs > ejectionMaxMs;
    const count = isForgotten ? 0 : (health.words[at + HEALTH.ejections] as number);
    const ejectedMs = backoffMs(count, { firstMs: ejectionMs, maxMs: ejectionMaxMs });
    health.setEjection(at, {
      untilMs: nowMs + ejectedMs,
      slowStartMs,
      count: Math.min(count + 1, EJECTIONS_COUNTED_MAX),
    });
    // If two threads take the last allowed ejection concurrently, at least one detects it here and
    // rolls back.
    if (this.#ejectionsLeft(host, nowMs) < 0) {
      health.setEjection(at, { untilMs, slowStartMs, count });
      return 0;
    }
    health.words[at + HEALTH.responses] = 0;
    health.words[at + HEALTH.standing] = STANDING.equal;
    health.floats[at + AVERAGE.unsuccessful] = health.floats[at + AVERAGE.failures] = 0;
    // A single failure right after the ejection ends ejects the service again, if a peer is serving.
    health.words[at + HEALTH.consecutiveFailures] = Math.max(0, consecutiveFailures - 1);
    return ejectedMs;
  }

  /** Returns how many more of a route's services may be ejected. */
  #ejectionsLeft(host: string, nowMs: number): number {
    let all = 0;
    let ejected = 0;
    this.#table.eachService(host, (cell, generation) => {
      all += 1;
      if (this.#health.weight(cell, generation, nowMs) === 0) ejected += 1;
    });
    return Math.floor(all * this.#rules.ejectedShareMax) - ejected;
  }
}

/** Number of responses that a failure rate covers. A true rate of 5% then practically never shows as 30%. */
const RATE_RESPONSES = 50;
/** An outlier's failure rate must exceed this multiple of the other services' median. */
const FAILURE_FACTOR = 2;
const SERVING_FAILURES_MAX = 0.3;
/** Minimum duration of a run of failures. It spans the first two retests. */
const RUN_MS = 1_000;
const PEERS_MAX = 64;
/** The count is a 32-bit word. This many doublings reach any `ejectionMaxMs`. */
const EJECTIONS_COUNTED_MAX = 32;
