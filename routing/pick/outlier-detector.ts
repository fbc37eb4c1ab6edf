/**
 * Outlier ejection. It monitors each service's responses and temporarily excludes a misbehaving
 * service from load balancing on all threads.
 *
 *     healthy ─► ejected ─► slow start ─► healthy
 *                   ▲───────────┘ ejected for twice as long
 *
 * Consecutive failures eject a service immediately. Failure rate and latency are evaluated after
 * each window of responses, relative to the route's other services. If all of them fail or are
 * slow, the app is the cause, and an ejection would only overload the rest. Windows are measured in
 * responses rather than time, so idle services cost nothing.
 *
 * A window can take minutes under light traffic. Two very slow responses in a row therefore mark their
 * service as slow, which ejects nothing and only breaks ties in `pick.ts`. If the second response is fast,
 * the first request was the cause, and the service is exempt from marks for a while. An app's slow
 * endpoints would otherwise concentrate its load on the machines that are not marked.
 */
import { backoffMs } from "#base/backoff.ts";
import { type HealthCells, HEALTH } from "../table/cells/health-cells.ts";
import type { CountedService } from "../table/cells/service-cells.ts";
import type { TableReader } from "../table/table-reader.ts";

/** The `[proxy.outliers]` settings. Setting one of the first three to 0 disables that rule. */
export interface OutlierRules {
  readonly consecutiveFailures: number;
  readonly failureShare: number;
  readonly latencyFactor: number;
  readonly ejectionMs: number;
  readonly ejectionMaxMs: number;
  readonly slowStartMs: number;
  readonly ejectedShareMax: number;
}

interface ObservedResponse {
  /** The request's host, which identifies the other services to compare with. */
  readonly host: string;
  readonly isFailure: boolean;
  /** The machine's response time, or a negative value if it is unknown. */
  readonly latencyMs: number;
}

export const OUTLIER_CAUSES = ["consecutive-failures", "failure-share", "latency"] as const;

export interface OutlierVerdict {
  readonly cause: (typeof OUTLIER_CAUSES)[number];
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

  constructor(table: TableReader, rules: OutlierRules) {
    this.#table = table;
    this.#health = table.health;
    this.#rules = rules;
  }

  /**
   * Records a response. Returns the ejection decision if it makes the service an outlier, otherwise
   * null.
   */
  recordResponse(
    service: CountedService,
    answer: ObservedResponse,
    nowMs: number,
  ): OutlierVerdict | null {
    const { cell, generation } = service;
    const isUncounted = cell === 0 && generation === 0;
    if (isUncounted || !this.#table.cells.isCurrent(cell, generation)) return null;
    const at = this.#health.need(service);
    // Ignore responses to requests that were already in flight when the service was ejected.
    if (nowMs < this.#health.ejectedUntilMs(at)) return null;
    if (!answer.isFailure && answer.latencyMs >= 0) this.#updateSlowMark(at, answer, nowMs);
    this.#count(at, answer);
    const { words } = this.#health;
    const { consecutiveFailures } = this.#rules;
    let cause: OutlierVerdict["cause"] | null = null;
    if (
      consecutiveFailures > 0 &&
      (words[at + HEALTH.consecutiveFailures] as number) >= consecutiveFailures
    ) {
      cause = "consecutive-failures";
    } else if ((words[at + HEALTH.answers] as number) >= WINDOW_RESPONSES) {
      cause = this.#endWindow(at, answer.host, nowMs);
    }
    return cause === null ? null : { cause, ejectedMs: this.#eject(at, answer.host, nowMs) };
  }

  #updateSlowMark(at: number, answer: ObservedResponse, nowMs: number): void {
    const health = this.#health;
    if (health.isExemptFromSlow(at, nowMs)) return;
    const untilMs = health.slowUntilMs(at);
    const wasSlow = untilMs > 0;
    // A request that overlapped a slow one or a mark confirms nothing, because it may have been queued.
    if (wasSlow && answer.latencyMs > Math.max(SLOW_MARGIN_MS, nowMs - untilMs)) return;
    // The first slow response sets a mark that has already ended, so the next request tests the service.
    if (this.#isUnusuallySlow(at, answer, wasSlow))
      health.setSlowUntil(at, wasSlow ? nowMs + MARK_MS : nowMs);
    else if (wasSlow) health.exemptFromSlow(at, nowMs + EXEMPT_MS);
  }

  /**
   * Compares a response with the service's usual latency. That of its peers applies if the service is new,
   * or if it was slow, because its own may then include the slow responses.
   */
  #isUnusuallySlow(at: number, { host, latencyMs }: ObservedResponse, wasSlow: boolean): boolean {
    const { latencyFactor } = this.#rules;
    if (latencyMs <= SLOW_MARGIN_MS || latencyFactor === 0) return false;
    let usualMs = this.#usualLatencyMs(at) || Infinity;
    if (wasSlow || usualMs === Infinity) {
      const latencies = this.#peersOf(at, host).map((peer) => this.#usualLatencyMs(peer));
      usualMs = Math.min(usualMs, medianLatencyMs(latencies));
    }
    return latencyMs > Math.max(usualMs * latencyFactor, usualMs + SLOW_MARGIN_MS);
  }

  /** Returns the mean of the last complete window, or else of the current one. 0 if it is unknown. */
  #usualLatencyMs(at: number): number {
    return (this.#health.floats[at + HEALTH.latencyMs] as number) || this.#windowLatencyMs(at);
  }

  /** Returns the health records of the route's other services. */
  #peersOf(own: number, host: string): number[] {
    const peers: number[] = [];
    this.#table.eachService(host, (cell, generation) => {
      const at = this.#health.find(cell, generation);
      if (at !== 0 && at !== own) peers.push(at);
    });
    return peers;
  }

  /** Returns the geometric mean of the current window, or 0 if too few responses were timed. */
  #windowLatencyMs(at: number): number {
    const timed = this.#health.words[at + HEALTH.timedAnswers] as number;
    const logSum = this.#health.floats[at + HEALTH.logLatencySum] as number;
    return timed < SAMPLES_MIN ? 0 : Math.exp(logSum / timed);
  }

  #count(at: number, { isFailure, latencyMs }: ObservedResponse): void {
    const { words, floats } = this.#health;
    (words[at + HEALTH.answers] as number) += 1;
    if (isFailure) {
      (words[at + HEALTH.failures] as number) += 1;
      (words[at + HEALTH.consecutiveFailures] as number) += 1;
      return;
    }
    words[at + HEALTH.consecutiveFailures] = 0;
    if (latencyMs < 0) return;
    (words[at + HEALTH.timedAnswers] as number) += 1;
    // Use the geometric mean, so that a few long polls among fast responses do not make a machine
    // look slow.
    if (latencyMs > 1) (floats[at + HEALTH.logLatencySum] as number) += Math.log(latencyMs);
  }

  #endWindow(at: number, host: string, nowMs: number): OutlierVerdict["cause"] | null {
    const { words, floats } = this.#health;
    const { failureShare, latencyFactor } = this.#rules;
    const share = (words[at + HEALTH.failures] as number) / WINDOW_RESPONSES;
    const latencyMs = this.#windowLatencyMs(at);
    floats[at + HEALTH.failureShare] = share;
    floats[at + HEALTH.latencyMs] = latencyMs;
    this.#health.clearWindow(at, nowMs + COMPARABLE_MS);
    const isFailing = failureShare > 0 && share >= failureShare;
    const maybeSlow = latencyFactor > 0 && latencyMs > LATENCY_MARGIN_MS;
    if (!isFailing && !maybeSlow) return null;
    const usual = this.#peerMedians(at, host, nowMs);
    if (isFailing && share > usual.failureShare * FAILURE_FACTOR) return "failure-share";
    const limitMs = Math.max(usual.latencyMs * latencyFactor, usual.latencyMs + LATENCY_MARGIN_MS);
    return maybeSlow && latencyMs > limitMs ? "latency" : null;
  }

  /**
   * Returns the median failure rate and latency of the route's other services. If none has recent
   * traffic, they are assumed to be healthy with unknown latency.
   */
  #peerMedians(
    own: number,
    host: string,
    nowMs: number,
  ): { failureShare: number; latencyMs: number } {
    const health = this.#health;
    const shares: number[] = [];
    const latencies: number[] = [];
    for (const at of this.#peersOf(own, host)) {
      const answers = health.words[at + HEALTH.answers] as number;
      if (nowMs < health.comparableUntilMs(at)) {
        shares.push(health.floats[at + HEALTH.failureShare] as number);
        latencies.push(health.floats[at + HEALTH.latencyMs] as number);
      }
      // Include incomplete windows too. When a whole app starts failing, no other service has a
      // complete window that shows it yet.
      if (answers >= SAMPLES_MIN) {
        shares.push((health.words[at + HEALTH.failures] as number) / answers);
      }
    }
    return { failureShare: median(shares) ?? 0, latencyMs: medianLatencyMs(latencies) };
  }

  /** Ejects a service and returns the duration, or 0 if the route's ejection limit is reached. */
  #eject(at: number, host: string, nowMs: number): number {
    const health = this.#health;
    const { consecutiveFailures, ejectionMs, ejectionMaxMs, slowStartMs } = this.#rules;
    health.words[at + HEALTH.consecutiveFailures] = 0;
    if (this.#ejectionsLeft(host, nowMs) < 1) return 0;
    const untilMs = health.ejectedUntilMs(at);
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
    health.clearWindow(at, 0);
    // A single failure right after the ejection ends ejects the service again.
    health.words[at + HEALTH.consecutiveFailures] = consecutiveFailures - 1;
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

/** Returns the median of the latencies that are known, which 0 is not, or Infinity if none is. */
function medianLatencyMs(latenciesMs: readonly number[]): number {
  return median(latenciesMs.filter((ms) => ms > 0)) ?? Infinity;
}

/** Returns the median, using the larger middle value if the count is even. */
function median(values: readonly number[]): number | undefined {
  return values.toSorted((left, right) => left - right)[values.length >> 1];
}

/**
 * Number of responses in each sampling window of outlier detection. With this size, a machine with
 * a 5% failure rate shows 30% in fewer than one in a million windows.
 */
const WINDOW_RESPONSES = 50;
/** Minimum number of responses for a latency or an incomplete window to be used. */
const SAMPLES_MIN = 10;
/** An outlier's failure rate must exceed this multiple of the other services' median. */
const FAILURE_FACTOR = 2;
/**
 * An outlier's latency must exceed the median by at least this much. Users do not notice smaller
 * differences, whatever the ratio.
 */
const LATENCY_MARGIN_MS = 100;
/** The margin for a single response, which is weaker evidence than a window. */
const SLOW_MARGIN_MS = 500;
/** Time after which a slow service gets a request again, although the other services are idle. */
const MARK_MS = 30_000;
const EXEMPT_MS = 300_000;
/**
 * Maximum age of a sampling window that is used to compare services. Older windows may reflect
 * different traffic.
 */
const COMPARABLE_MS = 60_000;
/** The count is a 32-bit word. This many doublings reach any `ejectionMaxMs`. */
const EJECTIONS_COUNTED_MAX = 32;
