/**
 * Builds an edge's responses to the polls of `machine-drains.ts`.
 *
 * A standby process and a restarted edge route by the saved table. The edge therefore saves its table before it
 * confirms, because the operator then stops the process to which the earlier table leads.
 */
import { PatinaError } from "#base/errors.ts";
import { LruCache } from "#base/lru-cache.ts";
import { withinLimit } from "#base/time-limit.ts";
import type { Replica } from "#replica/replica.ts";
import type { ControlContext } from "../../../service.ts";
import { type Poll, type Report, SAVING } from "./drain-message.ts";

export interface EdgeReportsOptions extends Pick<ControlContext, "queryEdge"> {
  readonly countInFlight: NonNullable<ControlContext["countInFlight"]>;
  readonly store: Pick<Replica["store"], "getObject">;
  readonly versions: Pick<Replica["versions"], "wait">;
}

export class EdgeReports {
  readonly #options: EdgeReportsOptions;
  /** Repeated polls share one save. Otherwise, an edge whose table keeps changing might never confirm. */
  readonly #saves = new LruCache<string, { result: Promise<boolean>; polledMs: number }>(SAVES_MAX);

  constructor(options: EdgeReportsOptions) {
    this.#options = options;
  }

  /** Rejects with a `PatinaError` if the store or the routing table does not respond. */
  async report(poll: Poll): Promise<Report> {
    const report = { ...poll, ...(await this.#inspect(poll)) };
    if (report.inFlight !== 0 && report.hasOnlyStreams !== true) return report;
    const isSaved = await withinLimit(this.#save(poll), RESPONSE_MS, null);
    if (isSaved !== null) return { ...report, isUnsaved: !isSaved };
    return { ...poll, inFlight: null, reason: SAVING };
  }

  async #inspect({ machineId, cordonedAtMs, goal }: Poll): Promise<Omit<Report, keyof Poll>> {
    const { store, versions, countInFlight, queryEdge } = this.#options;
    if (goal === "applied") {
      const [actorId = "", version] = machineId.split(":");
      await versions.wait({ actorId, version: Number(version) }, AbortSignal.timeout(SAVE_MS));
      return { inFlight: 0 };
    }
    if (goal === "routed") {
      // The table is usually just behind the database, and a negative report would cost a further poll.
      // The query's own limit does not cover a stalled store.
      await withinLimit(queryEdge({ kind: "omissions", limitMs: RESPONSE_MS }), RESPONSE_MS, null);
      const obstacle = await queryEdge({ kind: "obstacle", machineId });
      return { ...obstacle, inFlight: obstacle && obstacle.reason === undefined ? 0 : null };
    }
    const isRemoved = goal === "removed";
    if (!isRemoved && (await store.getObject("machines", machineId))?.cordonedAtMs !== cordonedAtMs)
      return { inFlight: null };
    const { inFlight = null, streams = 0 } = (await countInFlight(machineId, isRemoved)) ?? {};
    return { inFlight, hasOnlyStreams: streams > 0 && streams === inFlight };
  }

  /** Resolves with false if the table was not saved within the limit. */
  #save({ machineId, cordonedAtMs, goal }: Poll): Promise<boolean> {
    const key = `${goal ?? cordonedAtMs} ${machineId}`;
    const polledMs = performance.now();
    const earlier = this.#saves.get(key);
    const result =
      earlier && polledMs - earlier.polledMs < SAME_WAIT_MS
        ? earlier.result
        : this.#options.queryEdge({ kind: "save", limitMs: SAVE_MS }).then(
            (isSaved) => isSaved === true,
            (error: unknown) => (error instanceof PatinaError ? false : Promise.reject(error)),
          );
    this.#saves.set(key, { result, polledMs });
    return result;
  }
}

/** A query to the edge fails after two seconds. */
const SAVE_MS = 1_900;
/** Maximum wait for a save or the table within one poll. It is shorter than the interval between polls. */
const RESPONSE_MS = 200;
/** A poll after a longer pause belongs to a later wait, which needs another save. */
const SAME_WAIT_MS = 3_000;
const SAVES_MAX = 1_024;
