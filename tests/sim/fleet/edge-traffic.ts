/**
 * Requests at the edges of a fleet, and the direct messages that they cause. The counters, state
 * machines and codecs are those of production. The timers of their drivers are replaced by virtual
 * ones. Each `start` function returns a function that stops the activity.
 */
import {
  type EdgeReport,
  FLEET_TOPIC,
  splitReport,
} from "#proxy/control/monitoring/dashboard/fleet/edge-report.ts";
import { SLOTS_TAKEN } from "#routing/limits/limit-cells.ts";
import { LimitSharing, type LimitInput } from "#routing/limits/limit-sharing.ts";
import { chargeOf } from "#routing/rates/rate-fixture.ts";
import { type RateOutput, RateSharing, ROUND_MS } from "#routing/rates/rate-sharing.ts";
import { RateTable } from "#routing/rates/rate-table.ts";
import { ServiceCells } from "#routing/table/cells/service-cells.ts";
import { REGIONS } from "../wide-area.ts";
import type { DirectLinks } from "./direct-links.ts";
import type { Fleet, FleetHost } from "./fleet.ts";

export type Activity = (fleet: Fleet, links: DirectLinks) => () => void;

/**
 * Every edge sends requests to one common service, which is on average at half of its hard limit,
 * and to four services that no other edge uses.
 */
export const startHardLimits: Activity = (fleet, links) => {
  const { queue, prng, edges } = fleet;
  const timers = new Timers(fleet);
  const limit = (2 * edges.length * REQUEST_MS) / REQUEST_GAP_MS;
  for (const edge of edges) {
    const cells = new ServiceCells(ServiceCells.allocate(8));
    const run = shareLimits(edge, { cells, links, timers });
    for (let cell = 1; cell <= 1 + OWN_SERVICES; cell += 1) {
      const key = cell === 1 ? "common/web" : `${edge.driver.address}-${cell}/web`;
      const service = { cell, generation: 0, key };
      timers.atRandom(REQUEST_GAP_MS, () => {
        const slotsTaken = cells.limits.words[SLOTS_TAKEN];
        // A request that finds the edge's share used up goes to another machine.
        if (!cells.isFull(cell, limit) && cells.start(service, limit)) {
          queue.after(2 * REQUEST_MS * prng.next(), () => cells.finish(service));
        }
        if (cells.limits.words[SLOTS_TAKEN] !== slotsTaken) run({ kind: "slotTaken" });
      });
    }
  }
  return () => timers.stop();
};

/** Does the work of `routing/limits/limit-driver.ts`. Returns a function that passes an input. */
function shareLimits(
  edge: FleetHost,
  { cells, links, timers }: { cells: ServiceCells; links: DirectLinks; timers: Timers },
): (input: LimitInput) => void {
  const direct = links.of(edge);
  const members = (): string[] => direct.members();
  const sharing = new LimitSharing({ self: edge.store.actorId, cells, members, firstSequence: 1 });
  let timerAtMs = Infinity;
  const run = (input: LimitInput): void => {
    sharing.handle(input, timers.nowMs);
    for (const { target, payload } of sharing.drain()) direct.send(target, "limits", payload);
    const deadlineMs = sharing.deadlineMs();
    if (deadlineMs >= timerAtMs) return;
    timerAtMs = deadlineMs;
    timers.after(deadlineMs - timers.nowMs, () => {
      if (timerAtMs !== deadlineMs) return;
      timerAtMs = Infinity;
      run({ kind: "tick" });
    });
  };
  timers.onStop(
    direct.listen("limits", (sender, payload) => run({ kind: "received", sender, payload })),
  );
  return run;
}

/** Every edge receives 100 requests per second, from 50 clients with a cluster-wide rate limit. */
export const startRateLimits: Activity = (fleet, links) => {
  const timers = new Timers(fleet);
  const charges = Array.from({ length: 50 }, (_, at) => chargeOf("app", `${at}`, 1_000, true));
  for (const edge of fleet.edges) {
    const direct = links.of(edge);
    const table = new RateTable(RateTable.allocate([1, 2], 256));
    const sharing = new RateSharing(table);
    const send = (outputs: readonly RateOutput[]): void => {
      for (const { target, payload } of outputs) direct.send(target, "rates", payload);
    };
    timers.onStop(
      direct.listen("rates", (sender, payload) => {
        send(sharing.receive(sender, payload, timers.nowMs)!);
      }),
    );
    timers.atRandom(10, () => table.take(fleet.prng.pick(charges)!, timers.nowMs));
    timers.every(ROUND_MS, () => send(sharing.round(direct.members(), timers.nowMs)));
  }
  return () => timers.stop();
};

/**
 * The dashboard is open on the first edge. Only the messages are those of production, because
 * `ReportExchange` needs real timers. Like it, this requests each edge's report every 3 seconds.
 */
export const startDashboard: Activity = (fleet, links) => {
  const timers = new Timers(fleet);
  const [viewer, ...others] = fleet.edges.map((edge) => ({ edge, direct: links.of(edge) }));
  for (const { direct } of others) {
    timers.onStop(
      direct.listen("fleet", (sender, payload) => {
        const { id } = FLEET_TOPIC.request.decode(payload)!;
        for (const body of splitReport(drawReport(fleet)))
          direct.send(sender, "fleet", FLEET_TOPIC.response.encode({ id, body }));
      }),
    );
  }
  timers.every(DASHBOARD_PERIOD_MS, () => {
    for (const { edge } of others) {
      const request = FLEET_TOPIC.request.encode({ id: 1, body: Uint8Array.of(REPORT_POINTS) });
      viewer!.direct.send(edge.store.actorId, "fleet", request);
    }
  });
  return () => timers.stop();
};

/** Returns the report of a healthy edge that has traffic to every region. */
function drawReport({ prng, queue }: Fleet): EdgeReport {
  const byRegion = (): [string, number][] => REGIONS.map(({ name }) => [name, prng.below(300)]);
  const points = Array.from({ length: REPORT_POINTS }, (_, step) => {
    const counts = Array.from({ length: 12 }, () => prng.below(10_000));
    return { step, durationMs: 5_000, errors: 0, counts };
  });
  const lists = { problems: [], flows: byRegion(), rtts: byRegion(), points };
  return { timeMs: Math.floor(queue.nowMs), isStale: false, connections: 1_000, ...lists };
}

/** The timers and listeners of one activity, which stop together. */
class Timers {
  readonly #fleet: Fleet;
  readonly #cleanups: (() => void)[] = [];
  #isStopped = false;

  constructor(fleet: Fleet) {
    this.#fleet = fleet;
  }

  get nowMs(): number {
    return this.#fleet.queue.nowMs;
  }

  after(delayMs: number, run: () => void): void {
    this.#fleet.queue.after(delayMs, () => {
      if (!this.#isStopped) run();
    });
  }

  /** Repeats `run` with a fixed period and a random phase. */
  every(periodMs: number, run: () => void): void {
    this.#repeat(this.#fleet.prng.next() * periodMs, () => periodMs, run);
  }

  /** Repeats `run` as a Poisson process. */
  atRandom(meanMs: number, run: () => void): void {
    const drawMs = (): number => -meanMs * Math.log(1 - this.#fleet.prng.next());
    this.#repeat(drawMs(), drawMs, run);
  }

  onStop(cleanup: () => void): void {
    this.#cleanups.push(cleanup);
  }

  stop(): void {
    this.#isStopped = true;
    for (const cleanup of this.#cleanups) cleanup();
  }

  #repeat(firstMs: number, nextMs: () => number, run: () => void): void {
    this.after(firstMs, () => {
      run();
      this.#repeat(nextMs(), nextMs, run);
    });
  }
}

/** Interval between two collections of an open dashboard. */
export const DASHBOARD_PERIOD_MS = 3_000;
/** Number of points that a dashboard requests from an edge whose previous report it has. */
const REPORT_POINTS = 2;
const OWN_SERVICES = 4;
/** Mean time between an edge's requests to one service. `REQUEST_MS` is their mean duration. */
const REQUEST_GAP_MS = 25;
const REQUEST_MS = 50;
