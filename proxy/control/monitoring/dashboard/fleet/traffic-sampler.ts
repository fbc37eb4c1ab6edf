/** Keeps the last five minutes of this edge's traffic, as differences of its metrics. */
import type { MetricSlots } from "#base/shared-memory/metric-slots.ts";

/** The traffic in one step of the clock. */
export interface TrafficPoint {
  /** The Unix time at which the step ended, divided by `STEP_MS`. */
  readonly step: number;
  readonly durationMs: number;
  readonly errors: number;
  /** Requests by the bucket of their duration, without trailing zeros. */
  readonly counts: readonly number[];
}

/** Milliseconds per point of a series. */
export const STEP_MS = 5_000;
/** Number of points in a series. */
export const STEPS = 60;
/** Number of the latest points over which current rates are averaged. */
export const CURRENT_STEPS = 2;
export const DURATION_METRIC = "patina_http_request_duration_seconds";

export class TrafficSampler {
  readonly #metrics: MetricSlots;
  #points: TrafficPoint[] = [];
  #last: { readonly timeMs: number; readonly errors: number; readonly counts: readonly number[] };
  /** Requests by upstream region in the current step, and in the steps of the latest points. */
  #flows = new Map<string, number>();
  #recentFlows: ReadonlyMap<string, number>[] = [];

  constructor(metrics: MetricSlots, nowMs: number) {
    this.#metrics = metrics;
    this.#last = this.#read(nowMs);
  }

  /** Oldest first. */
  get points(): readonly TrafficPoint[] {
    return this.#points;
  }

  /** Current requests per second by the region of their upstream, the highest first. */
  get flows(): [string, number][] {
    const points = this.#points.slice(-CURRENT_STEPS);
    const seconds = points.reduce((sum, { durationMs }) => sum + durationMs, 0) / 1_000;
    const total = new Map<string, number>();
    for (const counts of this.#recentFlows) addCounts(total, counts);
    return [...total]
      .map(([region, count]): [string, number] => [region, count / seconds])
      .toSorted(([, one], [, other]) => other - one);
  }

  countFlows(counts: ReadonlyMap<string, number>): void {
    addCounts(this.#flows, counts);
  }

  /** Ends a step. Call it when the clock reaches a multiple of `STEP_MS`. */
  sample(nowMs: number): void {
    const before = this.#last;
    const now = this.#read(nowMs);
    const step = Math.round(nowMs / STEP_MS);
    if (step === this.#points.at(-1)?.step) return;
    this.#last = now;
    const durationMs = Math.round(nowMs - before.timeMs);
    // The clock was set back.
    if (durationMs <= 0) return;
    const all = now.counts.map((count, at) => count - (before.counts[at] ?? 0));
    const counts = all.slice(0, all.findLastIndex((count) => count > 0) + 1);
    const earlier = this.#points.filter((one) => one.step < step && one.step > step - STEPS);
    this.#points = [...earlier, { step, durationMs, errors: now.errors - before.errors, counts }];
    this.#recentFlows = [...this.#recentFlows, this.#flows].slice(-CURRENT_STEPS);
    this.#flows = new Map();
  }

  #read(timeMs: number) {
    const { series } = this.#metrics.read("patina_http_requests_total");
    const errors = series.find(({ labels }) => labels["code_class"] === "5xx")?.value ?? 0;
    const counts = this.#metrics.read(DURATION_METRIC).series[0]?.histogram?.counts ?? [];
    return { timeMs, errors, counts };
  }
}

function addCounts(total: Map<string, number>, counts: ReadonlyMap<string, number>): void {
  for (const [name, count] of counts) {
    const region = name.toLowerCase();
    total.set(region, (total.get(region) ?? 0) + count);
  }
}
