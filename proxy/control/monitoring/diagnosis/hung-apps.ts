/**
 * Finds apps that accept requests but do not respond. Their clients disconnect long before the response timeout,
 * so no request fails with a server error.
 */
import { evictOldest } from "#base/bounded-map.ts";
import type { SamplesByApp, Unanswered } from "../../../data-plane/latency-sampler.ts";

/** A series of unanswered requests without a response in between. */
interface Run {
  readonly startMs: number;
  readonly lastMs: number;
  readonly count: number;
}

export class HungApps {
  readonly #runByApp = new Map<string, Run>();

  /** Returns the unanswered requests of the apps whose hang is confirmed. */
  add(samplesByApp: SamplesByApp, nowMs: number): Map<string, Unanswered> {
    const confirmed = new Map<string, Unanswered>();
    for (const [app, { samples, unanswered }] of samplesByApp) {
      const before = this.#runByApp.get(app);
      this.#runByApp.delete(app);
      if (unanswered === undefined || samples.length > 0) continue;
      const { startMs = nowMs, count = 0 } = before && nowMs - before.lastMs < GAP_MS ? before : {};
      const run = { startMs, lastMs: nowMs, count: count + unanswered.count };
      this.#runByApp.set(app, run);
      if (run.count >= REQUESTS_MIN && nowMs - startMs >= CONFIRM_MS)
        confirmed.set(app, unanswered);
    }
    evictOldest(this.#runByApp, APPS_MAX);
    return confirmed;
  }
}

const REQUESTS_MIN = 5;
/** A hang must outlast a pause or a deploy. */
const CONFIRM_MS = 8_000;
/** Longer than the usual timeouts of clients. */
const GAP_MS = 120_000;
const APPS_MAX = 4_000;
