/**
 * Drives the state machine in `core/freshness/`, which detects that this edge's data is out of
 * date. Supplies its direct messages and timer, and reports its results as logs and metrics.
 */
import { clearCondition, raiseCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import {
  Freshness,
  type FreshnessConfig,
  type FreshnessInput,
  type FreshnessOutput,
} from "../../core/freshness/freshness.ts";
import { decodeHeartbeat, encodeHeartbeat } from "../../core/freshness/heartbeat.ts";
import type { ReplicaCore } from "../../core/replica-core.ts";
import type { Staleness } from "../../types.ts";
import type { ReplicaDriver } from "../replica-driver.ts";

export interface FreshnessOptions extends FreshnessConfig {
  /** Returns whether the edge has current routes without its peers. It then stays ready if it loses them. */
  readonly hasOwnRoutes?: () => boolean;
  /** Called when the edge's staleness changes, and with null once it is fresh again. */
  readonly onChange: (staleness: Staleness | null) => void;
}

interface Parts {
  readonly core: ReplicaCore;
  readonly driver: ReplicaDriver;
  readonly log: Logger;
  readonly metrics: MetricWriter;
}

export class FreshnessWatch {
  readonly #options: FreshnessOptions;
  readonly #parts: Parts;
  readonly #freshness: Freshness;
  readonly #stopListening: () => void;
  #timer: NodeJS.Timeout | undefined;
  #staleness: Staleness | null = null;
  /** The state that was last logged. */
  #logged: Staleness | null = null;
  #hasBeenAvailable = false;

  constructor(options: FreshnessOptions, parts: Parts) {
    const { core, driver } = parts;
    this.#options = options;
    this.#parts = parts;
    this.#freshness = new Freshness(options, core, performance.now());
    this.#stopListening = driver.direct.listen(TOPIC, (source, payload) => {
      const heartbeat = decodeHeartbeat(payload);
      if (heartbeat === null) driver.stats.badPackets++;
      else this.#run({ kind: "received", source, heartbeat });
    });
    this.#tick();
  }

  setAvailable(isAvailable: boolean): void {
    this.#hasBeenAvailable ||= isAvailable;
    this.#run({ kind: "available", isAvailable });
  }

  /** Stops the freshness probes. Must be called before the driver stops. */
  stop({ leave }: { readonly leave: boolean }): void {
    clearTimeout(this.#timer);
    this.#stopListening();
    if (leave) this.#run({ kind: "leave" });
  }

  #tick(): void {
    this.#run({ kind: "tick", swimSilentSinceMs: this.#parts.driver.isolation.silentSinceMs });
    const waitMs = Math.max(1, Math.ceil(this.#freshness.deadlineMs() - performance.now()));
    this.#timer = setTimeout(() => this.#tick(), waitMs);
  }

  #run(input: FreshnessInput): void {
    this.#freshness.handle(input, performance.now());
    for (const output of this.#freshness.drain()) this.#perform(output);
  }

  #perform(output: FreshnessOutput): void {
    const { driver } = this.#parts;
    switch (output.kind) {
      case "send":
        return void driver.direct.send(output.target, TOPIC, encodeHeartbeat(output.heartbeat));
      case "sync":
        return driver.run({ kind: "syncClient", input: { kind: "hint" } });
      case "evaluated":
        return this.#report(output.staleness, Math.round(output.lagMs));
    }
  }

  #report(evaluated: Staleness | null, lagMs: number): void {
    const { metrics } = this.#parts;
    // An edge that stays ready cannot violate the floor.
    const stays = evaluated?.cause === "alone" && this.#options.hasOwnRoutes?.() === true;
    const after: Staleness | null = stays
      ? { ...evaluated, isWithdrawn: false, hasOwnRoutes: true }
      : evaluated;
    const before = this.#staleness;
    this.#staleness = after;
    metrics.gauge("patina_readiness_lag_seconds").set(lagMs / 1000);
    metrics.gauge("patina_readiness_stale").set(after === null ? 0 : 1);
    if (after?.isWithdrawn === true && before?.isWithdrawn !== true) {
      metrics.counter("patina_readiness_withdrawals_total").add(1);
    }
    // An edge that is still waiting for its first data can neither stay in service nor withdraw.
    if (this.#hasBeenAvailable && differs(after, this.#logged)) this.#log(after, lagMs);
    const isRecount = after?.floor !== before?.floor || after?.othersReady !== before?.othersReady;
    if (differs(after, before) || isRecount || after?.hasOwnRoutes !== before?.hasOwnRoutes)
      this.#options.onChange(after);
  }

  #log(staleness: Staleness | null, lagMs: number): void {
    const { log } = this.#parts;
    this.#logged = staleness;
    clearCondition(log, "edge-stale");
    clearCondition(log, "edge-withdrawn");
    if (staleness === null) {
      return log.info?.("edge-fresh", "this edge has caught up with the cluster", { lagMs });
    }
    const { isWithdrawn, ...fields } = staleness;
    const problem = `this edge has ${PROBLEMS[fields.cause]} for ${Math.round(lagMs / 1000)} s`;
    const [event, result] = isWithdrawn
      ? ["edge-withdrawn", "it has withdrawn from service, and /readyz returns 503"]
      : ["edge-stale", "it stays in service because too few other edges are known to be ready"];
    raiseCondition(
      log,
      isWithdrawn ? "edge-withdrawn" : "edge-stale",
      `this edge has ${PROBLEMS[fields.cause]}: ${result}`,
    );
    log.warn?.(event, `${problem}: ${result}`, { ...fields, lagMs });
  }
}

function differs(one: Staleness | null, other: Staleness | null): boolean {
  return one?.cause !== other?.cause || one?.isWithdrawn !== other?.isWithdrawn;
}

const TOPIC = "heartbeat";
const PROBLEMS = {
  alone: "had no response from a worker host",
  behind: "been missing versions that other replicas have",
} as const;
