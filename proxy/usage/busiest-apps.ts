/**
 * Chooses the apps that get their own metric series, and sums the rest.
 *
 * The sum of the rest would fall whenever an app left it, and Prometheus would mistake that for a
 * restart. So the reported value is an accumulator: each scrape adds the traffic since the previous
 * scrape that no app's own series shows.
 */
import { setImmediate as nextIteration } from "node:timers/promises";
import { serialQueue } from "#base/serial-task.ts";
import { UNATTRIBUTED } from "./usage-layout.ts";
import type { UsageReader } from "./usage-reader.ts";
import { APP, requestsOf } from "./usage-counters.ts";

/** Counters at their offsets in `APP`. */
interface BusiestSample {
  readonly countersByApp: ReadonlyMap<string, Float64Array>;
  readonly other: Float64Array;
}

export class BusiestApps {
  readonly #reader: UsageReader;
  readonly #appsMax: number;
  readonly #other: Float64Array;
  /** For each of the reader's rows, the app's activity at the last sample and its recent activity. */
  #activities = new Float64Array(0);
  #scores = new Float64Array(0);
  #sampledAtMs = 0;
  /** The last sample's counters of the chosen apps. */
  #chosen: ReadonlyMap<string, Float64Array> = new Map();
  /** The last sample's sum over all other apps, or null before the first sample. */
  #rest: Float64Array | null = null;
  readonly #enqueue = serialQueue();

  /** `other` holds the accumulator, so that an instance on a new thread can continue with it. */
  constructor(reader: UsageReader, appsMax: number, other: SharedArrayBuffer) {
    this.#reader = reader;
    this.#appsMax = appsMax;
    this.#other = new Float64Array(other);
  }

  sample(nowMs: number): Promise<BusiestSample> {
    return this.#enqueue(async () => {
      const apps = [...this.#reader.apps().keys()];
      const knownBefore = this.#scores.length;
      await this.#score(apps, nowMs);
      return await this.#read(apps, this.#choose(apps), knownBefore);
    });
  }

  async #score(apps: readonly string[], nowMs: number): Promise<void> {
    const decay = 0.5 ** (Math.max(0, nowMs - this.#sampledAtMs) / HALF_LIFE_MS);
    const activities = new Float64Array(apps.length);
    const scores = new Float64Array(apps.length);
    const counters = new Float64Array(APP.fields);
    for (const [row, app] of apps.entries()) {
      const activity = (activities[row] = activityOf(this.#reader.read(app, counters)));
      const recent = activity - (this.#activities[row] ?? 0) + (counters[APP.inFlight] as number);
      scores[row] = app === UNATTRIBUTED ? -1 : (this.#scores[row] ?? 0) * decay + recent;
      if (row % APPS_PER_SLICE === APPS_PER_SLICE - 1) await nextIteration();
    }
    this.#activities = activities;
    this.#scores = scores;
    this.#sampledAtMs = nowMs;
  }

  #choose(apps: readonly string[]): ReadonlySet<string> {
    const ranks = this.#scores.map((score, row) =>
      this.#chosen.has(apps[row] as string) ? score * INCUMBENT_FACTOR + 1 : score,
    );
    if (this.#appsMax === 0) return new Set();
    const cutoff = Math.max(0, ranks.toSorted().at(-this.#appsMax) ?? 0);
    const above = apps.filter((_app, row) => (ranks[row] as number) > cutoff);
    const tied = apps.filter((_app, row) => ranks[row] === cutoff);
    return new Set([...above, ...tied.slice(0, this.#appsMax - above.length)]);
  }

  async #read(
    apps: readonly string[],
    chosen: ReadonlySet<string>,
    knownBefore: number,
  ): Promise<BusiestSample> {
    const countersByApp = new Map<string, Float64Array>();
    const rest = new Float64Array(APP.fields);
    const counters = new Float64Array(APP.fields);
    /** Corrects the increase of `rest` for the apps that have joined or left it. */
    const moved = new Float64Array(APP.fields);
    for (const [row, app] of apps.entries()) {
      this.#reader.read(app, counters);
      const before = this.#chosen.get(app);
      if (chosen.has(app)) {
        countersByApp.set(app, counters.slice());
        if (before === undefined && row < knownBefore) add(moved, counters, 1);
      } else {
        add(rest, counters, 1);
        if (before !== undefined) add(moved, before, -1);
      }
      if (row % APPS_PER_SLICE === APPS_PER_SLICE - 1) await nextIteration();
    }
    const other = this.#other;
    const restBefore = this.#rest ?? other.slice();
    for (const [at, sum] of rest.entries()) {
      const increase = sum + (moved[at] as number) - (restBefore[at] as number);
      (other[at] as number) += Math.max(0, increase);
    }
    other[APP.inFlight] = rest[APP.inFlight] as number;
    this.#chosen = countersByApp;
    this.#rest = rest;
    return { countersByApp, other: other.slice() };
  }
}

/** Returns the app's traffic as a number of requests, so that apps of all kinds can be ranked. */
function activityOf(counters: Float64Array): number {
  const at = (offset: number) => counters[offset] as number;
  const transfers = (at(APP.receivedBytes) + at(APP.sentBytes)) / BYTES_PER_REQUEST;
  return requestsOf(counters) + at(APP.indirectRequests) + at(APP.tcpConnections) + transfers;
}

function add(sum: Float64Array, counters: Float64Array, sign: 1 | -1): void {
  for (let at = 0; at < APP.fields; at++) (sum[at] as number) += sign * (counters[at] as number);
}

const HALF_LIFE_MS = 5 * 60_000;
/** An app replaces a chosen one only if it is this much busier, so that series do not come and go. */
const INCUMBENT_FACTOR = 1.5;
const BYTES_PER_REQUEST = 65_536;
const APPS_PER_SLICE = 10_000;
