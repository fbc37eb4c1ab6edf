/** Raises `app-slow`, and counts the apps that are responding. An app without traffic costs no work. */
import { evictOldest } from "#base/bounded-map.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricGauge } from "#base/shared-memory/metric-slots.ts";
import { setCondition } from "#model/conditions/conditions.ts";
import type { SamplesByApp } from "../../../data-plane/latency-sampler.ts";
import { AppLatency, type Slowdown } from "./app-latency.ts";

export class SlowApps {
  readonly #log: Logger;
  readonly #responding: Pick<MetricGauge, "set">;
  /** In both maps, the app that has responded last comes last. */
  readonly #latencyByApp = new Map<string, AppLatency>();
  readonly #respondedMsByApp = new Map<string, number>();
  readonly #slowdownByApp = new Map<string, Slowdown>();

  /** `responding` receives the number of apps that have responded in the last five minutes. */
  constructor(log: Logger, responding: Pick<MetricGauge, "set">) {
    this.#log = log;
    this.#responding = responding;
    responding.set(0);
  }

  get isIdle(): boolean {
    return this.#respondedMsByApp.size === 0;
  }

  add(samplesByApp: SamplesByApp, nowMs: number): void {
    for (const [app, { samples, unanswered }] of samplesByApp) {
      if (unanswered !== undefined && samples.length === 0) continue;
      const latency = this.#latencyByApp.get(app) ?? new AppLatency();
      this.#latencyByApp.delete(app);
      this.#latencyByApp.set(app, latency);
      this.#respondedMsByApp.delete(app);
      this.#respondedMsByApp.set(app, nowMs);
      for (const sample of samples) latency.add(sample, nowMs);
      this.#list(app, latency.slowdown);
    }
    evictOldest(this.#latencyByApp, APPS_MAX);
    evictOldest(this.#respondedMsByApp, APPS_MAX);
    this.#responding.set(this.#respondedMsByApp.size);
  }

  /** Call it every few seconds, unless `isIdle` is true. */
  update(nowMs: number): void {
    for (const app of this.#slowdownByApp.keys()) {
      const latency = this.#latencyByApp.get(app);
      latency?.expire(nowMs);
      this.#list(app, latency?.slowdown ?? null);
    }
    for (const [app, respondedMs] of this.#respondedMsByApp) {
      if (nowMs - respondedMs < RESPONDING_MS) break;
      this.#respondedMsByApp.delete(app);
    }
    this.#responding.set(this.#respondedMsByApp.size);
  }

  #list(app: string, slowdown: Slowdown | null): void {
    if (slowdown === (this.#slowdownByApp.get(app) ?? null)) return;
    if (slowdown === null) this.#slowdownByApp.delete(app);
    else this.#slowdownByApp.set(app, slowdown);
    const text =
      slowdown &&
      `the app ${app} is slow: it responds in about ${Math.round(slowdown.latencyMs)} ms` +
        ` instead of its usual ${Math.round(slowdown.usualMs)} ms`;
    setCondition(this.#log, "app-slow", text, { app });
  }
}

/** Each app uses about 2.5 KiB. */
const APPS_MAX = 4_000;
/** Equals the time for which a failing app stays listed, because `PatinaHighErrorRate` compares the two counts. */
const RESPONDING_MS = 5 * 60_000;
