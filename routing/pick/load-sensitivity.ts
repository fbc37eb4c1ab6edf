/**
 * Learns how a candidate's latency depends on its load, and predicts a request's wait from that.
 *
 * A small machine has short queues long before it is overloaded. They are part of its usual latency, so its
 * delay does not show them. However, the requests that meet more load take longer. The sensitivity is the
 * slope of a least-squares line through the logarithms of load and latency. It is 0 for a machine with spare
 * workers, and about 1 for a machine with a single worker. Logarithms keep rare slow requests from dominating.
 */
import { ENDPOINT } from "../table/cells/endpoint-cells.ts";
import { AVERAGE, FIT, HEALTH, type HealthCells } from "../table/cells/health-cells.ts";
import type { AttemptFacts } from "./attempt-facts.ts";
import { NOTICEABLE_MS } from "./response-estimate.ts";

/** Adds a response to the line. `entry` is the offset of its endpoint in `endpoints`. */
export function learnSensitivity(
  health: HealthCells,
  at: number,
  facts: Readonly<AttemptFacts>,
  endpoints: Float32Array,
  entry: number,
): void {
  const { floats, words } = health;
  const count = Math.min((floats[at + FIT.count] as number) + 1, MEAN_SAMPLES);
  const logUsual = Math.log((endpoints[entry + ENDPOINT.usualMs] as number) + NOTICEABLE_MS);
  const logRatio = Math.log(facts.latencyMs + NOTICEABLE_MS) - logUsual;
  const loadStep = Math.log(facts.load + 1) - (floats[at + FIT.logLoad] as number);
  const ratioStep = logRatio - (floats[at + FIT.logRatio] as number);
  floats[at + FIT.count] = count;
  (floats[at + FIT.logLoad] as number) += loadStep / count;
  (floats[at + FIT.logRatio] as number) += ratioStep / count;
  (floats[at + FIT.logUsual] as number) +=
    (logUsual - (floats[at + FIT.logUsual] as number)) / count;
  const weighted = loadStep * (1 - 1 / count);
  const squares = (floats[at + FIT.squares] as number) + weighted * loadStep;
  const products = (floats[at + FIT.products] as number) + weighted * ratioStep;
  // Only new evidence replaces old evidence, because overflow removes the high loads that it came from.
  const keep = Math.min(1, SQUARES_MAX / squares);
  floats[at + FIT.squares] = squares * keep;
  floats[at + FIT.products] = products * keep;
  // The slope starts at 1, and about eight requests that have met different loads outweigh that.
  const slope = Math.max(0, (products + 1) / (squares + 1));
  floats[at + FIT.slope] = slope;
  words[at + HEALTH.busyLoad] = 0;
  if (slope === 0) return;
  const noticeable = Math.log1p(NOTICEABLE_MS * Math.exp(-(floats[at + FIT.logUsual] as number)));
  const busyLoad = Math.exp((floats[at + FIT.logLoad] as number) + noticeable / slope);
  words[at + HEALTH.busyLoad] = Math.min(busyLoad, 2 ** 30);
}

/** Returns whether a request that meets `load` others is predicted to wait noticeably. */
export function isBusy({ words }: HealthCells, at: number, load: number): boolean {
  const busyLoad = words[at + HEALTH.busyLoad] as number;
  return busyLoad > 0 && load >= busyLoad;
}

/** Returns by how much a request that meets `load` others is predicted to exceed the average latency. */
export function predictedWaitMs(health: HealthCells, at: number, load: number): number {
  // The line is trusted up to about twice the loads that it is based on.
  const excessMax = Math.LN2 + Math.sqrt(health.average(at, FIT.squares));
  const logLoad = health.average(at, FIT.logLoad);
  const excess = Math.min(excessMax, Math.max(0, Math.log(load + 1) - logLoad));
  // The usual latency remains too high for a while after a cold start or a faster release.
  const usualMs = health.average(at, AVERAGE.usualMs) + NOTICEABLE_MS;
  const share = Math.min(1, 1 + health.average(at, AVERAGE.delayMs) / usualMs);
  return share * typicalLatencyMs(health, at) * Math.expm1(health.average(at, FIT.slope) * excess);
}

/** Returns the slope that the responses alone have shown. It is 0 until they have met different loads. */
export function measuredSlope(health: HealthCells, at: number): number {
  return health.average(at, FIT.products) / (health.average(at, FIT.squares) + 1);
}

/** Returns the geometric mean of the usual latencies of the candidate's requests. */
export function typicalLatencyMs(health: HealthCells, at: number): number {
  return Math.exp(health.average(at, FIT.logUsual));
}

/** Returns the fraction of requests that must meet a predicted wait, so that a wrong line is corrected. */
export function trialShare(health: HealthCells, at: number): number {
  return 0.25 / (2 + health.average(at, FIT.squares));
}

/** Number of responses that the line's center covers. */
const MEAN_SAMPLES = 64;
/** Limits the evidence to a few hundred responses at varying loads, so that the line follows a changed app. */
const SQUARES_MAX = 32;
