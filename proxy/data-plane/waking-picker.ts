/**
 * Picks machines for apps with `auto_start_machines`. It returns the router's pick unless the
 * request should wait for a machine to start. The thread watches the routing table for changes only
 * after a request has had to wait.
 */
import type { WakeRequest } from "#routing/autostart/autostart-client.ts";
import type { TableReader } from "#routing/table/table-reader.ts";
import type { Candidate, DormantMachine } from "#routing/types.ts";
import { chooseToWake, isFirstChoice, weighAgainst } from "#routing/autostart/wake-choice.ts";
import { ALL_FULL } from "../upstream/pick-upstream.ts";
import type { Pick, PickRequest, Router, Upstream, Waker } from "../upstream/types.ts";

export interface WakingPickerOptions {
  readonly router: Router;
  readonly table: TableReader;
  readonly nowMs: () => number;
  readonly onWake: (request: WakeRequest) => void;
  /** Called when waiting requests should pick again. */
  readonly onChange: () => void;
}

export class WakingPicker implements Waker {
  readonly #options: WakingPickerOptions;
  /**
   * Routing table slots of the machines whose start has been requested in the current rate-limit
   * period.
   */
  readonly #wokenCells = new Set<number>();
  readonly #weighedKeys = new Set<string>();
  #periodEndMs = 0;
  #isStopped = false;
  /**
   * The value of the routing table's change signal that is being waited on, or null if no wait is
   * active.
   */
  #watched: number | null = null;

  constructor(options: WakingPickerOptions) {
    this.#options = options;
  }

  /**
   * Stops starting machines. The routing table is not updated while the edge stops, so waiting
   * for a machine would only delay the drain.
   */
  stop(): void {
    this.#isStopped = true;
  }

  pick(request: PickRequest): Pick {
    if (this.#isStopped) return this.#options.router.pick(request);
    const { signal } = this.#options.table.cells.autostart;
    const seen = Atomics.load(signal, 0);
    const pick = this.#pick(request);
    if (pick === WAKING) this.#watch(seen);
    return pick;
  }

  /** Returns the machine that a request would wait for instead of using `pick`, without starting it. */
  findAwaited(request: PickRequest, pick: Pick): Candidate | null {
    if (this.#isStopped) return null;
    const { nowMs, table } = this.#options;
    const machine = chooseToWake(table.dormantMachines(request.route, nowMs()), request);
    return machine && verdictOn(machine, pick, request) === "wait" ? machine.candidate : null;
  }

  pickBehind(request: PickRequest): Pick {
    if (this.pick(request) === WAKING) return WAKING;
    // The machine may have started during this event-loop iteration, in which hundreds of requests
    // can arrive.
    const signal = Atomics.load(this.#options.table.cells.autostart.signal, 0);
    return this.#watched !== null && this.#watched !== signal ? WAKING : ALL_FULL;
  }

  closedWithoutResponse({ route }: PickRequest, upstream: Upstream): void {
    if (this.#isStopped) return;
    const { router, table } = this.#options;
    router.connectFailed(upstream, "ECONNRESET");
    const machines = table.dormantMachines(route, this.#updatePeriod());
    const machine = machines.find(({ candidate }) => candidate.key === upstream.key);
    if (machine !== undefined) this.#requestWake(machine);
  }

  /**
   * Starts a new rate-limit period for start requests if the current one has expired, and returns
   * the current time.
   */
  #updatePeriod(): number {
    const nowMs = this.#options.nowMs();
    if (nowMs >= this.#periodEndMs) {
      this.#periodEndMs = nowMs + PERIOD_MS;
      this.#wokenCells.clear();
      this.#weighedKeys.clear();
    }
    return nowMs;
  }

  #pick(request: PickRequest): Pick {
    const { router, table } = this.#options;
    const nowMs = this.#updatePeriod();
    const first = router.pick(request);
    // Only limits start a machine. A visitor could otherwise raise the bill with slow requests.
    if (first.kind === "upstream" && first.reason === "overflow") return first;
    // Fast path: if a suitable running machine was picked, check only once per period whether a
    // stopped machine would be better.
    const hasRoom =
      first.kind === "upstream" && (first.reason === "nearest" || first.reason === "spill");
    if (hasRoom && isFirstChoice(first.upstream, request.steering)) {
      if (this.#weighedKeys.has(first.upstream.key)) return first;
      this.#weighedKeys.add(first.upstream.key);
    }
    const machine = chooseToWake(table.dormantMachines(request.route, nowMs), request);
    // Pick again, because a machine that started after the first pick was neither available to that
    // pick nor listed as stopped.
    const pick = first.kind === "none" ? router.pick(request) : first;
    if (machine === null) return pick;
    const verdict = verdictOn(machine, pick, request);
    if (verdict !== "ignore") this.#requestWake(machine);
    if (verdict !== "wait") return pick;
    // The row of a machine that has exited may still say `started`, and the request must not use up
    // its attempts on a closed port.
    table.cells.keepAvoided(machine.candidate.cell, nowMs);
    return WAKING;
  }

  #requestWake({ candidate: { machineId, appId, cell }, host }: DormantMachine): void {
    if (this.#wokenCells.has(cell)) return;
    this.#wokenCells.add(cell);
    const generation = this.#options.table.cells.generationOf(cell);
    this.#options.onWake({ kind: "wake", machineId, appId, host, cell, generation });
  }

  #watch(seen: number): void {
    if (this.#watched !== null) return;
    this.#watched = seen;
    const { table, onChange } = this.#options;
    void Promise.resolve(Atomics.waitAsync(table.cells.autostart.signal, 0, seen).value).then(
      () => {
        this.#watched = null;
        return onChange();
      },
    );
  }
}

function verdictOn({ candidate }: DormantMachine, pick: Pick, { steering }: PickRequest) {
  return pick.kind === "none" ? "wait" : weighAgainst(candidate, pick, steering);
}

const WAKING: Pick = { kind: "none", code: "ROUTE_WAKING" };
/**
 * Minimum interval between wake requests for a machine. It is shorter than any machine start.
 * Waiting requests pick again on each engine tick.
 */
const PERIOD_MS = 25;
