/** Logs a replica's progress while it catches up with its cluster, and when it has finished. */
import { setCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import { type PeriodicTask, repeat } from "#base/periodic-task.ts";
import type { ReplicaCore } from "../../core/replica-core.ts";
import { lackingVersions } from "../monitors/replica-metrics.ts";
import { completenessOf } from "../replica-status.ts";

/** Tracks one replica's catch-up. Versions that are missing only briefly are not logged. */
export class CatchUpLog {
  readonly #log: Logger;
  #sinceMs: number | null = null;
  #loggedMs = -Infinity;
  #most = 0;
  #warnMs: number | null = null;

  constructor(log: Logger) {
    this.#log = log;
  }

  /** Records the number of missing versions at the monotonic time `nowMs`. */
  record(missing: number, nowMs: number): void {
    if (missing === 0) {
      if (this.#loggedMs > (this.#sinceMs ?? nowMs)) {
        const tookMs = Math.round(nowMs - (this.#sinceMs ?? nowMs));
        this.#log.info?.("caught-up", "this replica has caught up with the cluster", { tookMs });
      }
      this.#sinceMs = null;
      this.#most = 0;
      return;
    }
    this.#sinceMs ??= nowMs;
    this.#most = Math.max(this.#most, missing);
    if (nowMs - Math.max(this.#sinceMs, this.#loggedMs) < PERIOD_MS) return;
    this.#loggedMs = nowMs;
    const text = `catching up with the cluster: ${missing} versions are missing (peak ${this.#most})`;
    this.#log.info?.("catching-up", text, { missing, most: this.#most });
  }

  /** Records what an incomplete replica is waiting for, or null if it is complete or is fetching versions. */
  recordWait(waitsFor: string | null, nowMs: number): void {
    this.#warnMs = waitsFor === null ? null : (this.#warnMs ?? nowMs + FIRST_WARNING_MS);
    if (this.#warnMs === null || nowMs < this.#warnMs) return;
    this.#warnMs = nowMs + WARNING_PERIOD_MS;
    this.#log.warn?.(
      "replica-incomplete",
      `this replica may lack the cluster's data, and is waiting for ${waitsFor}; a new edge is not ready` +
        " until then; if that data is gone for good, run patina sync accept-loss",
    );
  }
}

/** Samples the number of missing versions every second until the returned task is stopped. */
export function logCatchUp(core: ReplicaCore, log: Logger): PeriodicTask {
  const lines = new CatchUpLog(log);
  listIncomplete(core, log);
  return repeat(SAMPLE_MS, () => {
    listIncomplete(core, log);
    const missing = lackingVersions(core);
    const nowMs = performance.now();
    lines.record(missing, nowMs);
    lines.recordWait(missing === 0 ? completenessOf(core).waitsFor : null, nowMs);
  });
}

function listIncomplete(core: ReplicaCore, log: Logger): void {
  const { cause, waitsFor } = completenessOf(core);
  const origin =
    cause === "copy" ? "is an old copy" : cause === "restored" ? "was restored" : "started empty";
  setCondition(
    log,
    "replica-incomplete",
    waitsFor && `the database ${origin}, and is waiting for ${waitsFor}`,
  );
}

const SAMPLE_MS = 1_000;
const PERIOD_MS = 10_000;
const FIRST_WARNING_MS = 20_000;
const WARNING_PERIOD_MS = 600_000;
