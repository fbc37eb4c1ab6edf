/**
 * Decides whether one app responds much more slowly than it usually does.
 *
 * Each response is compared with the usual latency of its endpoint, so a shift from fast pages to slow ones is
 * not a slowdown. The latest responses form a window, and are learned only when they leave it. A slowdown is
 * therefore noticed before it can change the usual latency, which then stays fixed until the slowdown ends.
 * Averages are of logarithms, so that a cold start or an outlier barely moves them.
 */
import type { LatencySample } from "../../../data-plane/latency-sampler.ts";

export interface Slowdown {
  readonly latencyMs: number;
  readonly usualMs: number;
}

export class AppLatency {
  /** Null unless the app is slow. The figures change only by large steps. */
  slowdown: Slowdown | null = null;
  /** The fields in `USUAL` of each endpoint. Endpoints that collide have a wider spread. */
  readonly #usual = new Float32Array(ENDPOINTS * USUAL.fields);
  readonly #window: LatencySample[] = [];
  /** Set while a large share of the window is slow. */
  #run: { readonly startMs: number; lastMs: number; responses: number } | null = null;

  add(sample: LatencySample, nowMs: number): void {
    this.expire(nowMs);
    const window = this.#window;
    const oldest = window.push(sample) > WINDOW ? window.shift() : undefined;
    if (oldest !== undefined && this.#run === null) this.#learn(oldest);
    const isSlow = this.#isSlow(sample);
    if (!isSlow && this.#run === null) return;
    const slow = window.filter((one) => this.#isSlow(one));
    const share = slow.length < SLOW_MIN ? 0 : this.#weightOf(slow) / this.#weightOf(window);
    if (share < END_SHARE) return this.#end();
    if (share < START_SHARE || !isSlow) return;
    const run = (this.#run ??= { startMs: nowMs, lastMs: nowMs, responses: slow.length - 1 });
    run.lastMs = nowMs;
    run.responses += 1;
    if (run.responses >= RESPONSES_MIN && nowMs - run.startMs >= CONFIRM_MS) this.#describe(slow);
  }

  /** Ends a slowdown for which there is no recent evidence, or which has become the app's usual latency. */
  expire(nowMs: number): void {
    const run = this.#run;
    if (run === null) return;
    const isUsual = nowMs - run.startMs >= LASTING_MS;
    if (isUsual) this.#usual.fill(0);
    if (isUsual || nowMs - run.lastMs >= IDLE_MS) this.#end();
  }

  #end(): void {
    // The remaining responses of a slowdown must not be learned.
    if (this.slowdown !== null) this.#window.length = 0;
    this.slowdown = null;
    this.#run = null;
  }

  #describe(slow: readonly LatencySample[]): void {
    const sorted = slow.toSorted((one, other) => one.latencyMs - other.latencyMs);
    const median = sorted[sorted.length >> 1] as LatencySample;
    const change = median.latencyMs / (this.slowdown?.latencyMs ?? 0);
    if (change > 2 || change < 1 / 2)
      this.slowdown = { latencyMs: median.latencyMs, usualMs: this.#usualMsOf(median) };
  }

  #learn(sample: LatencySample): void {
    const usual = this.#usual;
    const at = offsetOf(sample);
    const count = Math.min(this.#read(sample, USUAL.count) + 1, LEARNED_MAX);
    const mean = this.#read(sample, USUAL.mean);
    const step = Math.log(Math.max(sample.latencyMs, RESOLUTION_MS)) - mean;
    const variance = this.#read(sample, USUAL.variance) + step ** 2 / count;
    usual[at + USUAL.count] = count;
    usual[at + USUAL.mean] = mean + step / count;
    usual[at + USUAL.variance] = variance * (1 - 1 / count);
  }

  #isSlow(sample: LatencySample): boolean {
    const usualMs = this.#usualMsOf(sample);
    if (usualMs === 0 || sample.latencyMs < usualMs + NOTICEABLE_MS) return false;
    // An endpoint that mixes fast and slow work, such as hits and misses of a cache, needs a larger ratio.
    const spread = Math.exp(DEVIATIONS * Math.sqrt(this.#read(sample, USUAL.variance)));
    return sample.latencyMs >= usualMs * Math.max(RATIO_MIN, spread);
  }

  /** Weights responses by their usual work, so that many static files cannot hide slow pages. */
  #weightOf(samples: readonly LatencySample[]): number {
    return samples.reduce((sum, one) => sum + Math.min(this.#usualMsOf(one), WEIGHT_MAX_MS), 0);
  }

  /** Returns 0 if the endpoint has had too few responses. */
  #usualMsOf(sample: LatencySample): number {
    const isKnown = this.#read(sample, USUAL.count) >= LEARNED_MIN;
    return isKnown ? Math.exp(this.#read(sample, USUAL.mean)) : 0;
  }

  #read(sample: LatencySample, field: number): number {
    return this.#usual[offsetOf(sample) + field] as number;
  }
}

function offsetOf({ endpoint }: LatencySample): number {
  return (endpoint & (ENDPOINTS - 1)) * USUAL.fields;
}

const USUAL = { count: 0, mean: 1, variance: 2, fields: 3 } as const;
/** The lowest six bits of `endpointOf` are meant to select an entry. */
const ENDPOINTS = 64;
const WINDOW = 24;
const LEARNED_MIN = 5;
/** At the highest rate of one thread's samples, the usual latency covers about ten minutes. */
const LEARNED_MAX = 8_000;
/** Smaller latencies differ mostly by chance. */
const RESOLUTION_MS = 1;
/** Most responses of an app that has become ten times slower exceed this ratio, even if they vary widely. */
const RATIO_MIN = 4;
const DEVIATIONS = 1.5;
const NOTICEABLE_MS = 40;
const WEIGHT_MAX_MS = 250;
const START_SHARE = 2 / 3;
const END_SHARE = 1 / 3;
/** Number of slow responses in the window below which their share means nothing. */
const SLOW_MIN = 4;
/** A slowdown needs this many slow responses, and must outlast a pause or a deploy. */
const RESPONSES_MIN = 20;
const CONFIRM_MS = 8_000;
const IDLE_MS = 60_000;
const LASTING_MS = 30 * 60_000;
