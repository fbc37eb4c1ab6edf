/**
 * Runs `LimitSharing` on the replica thread, connecting it to the cluster's direct messages and a
 * timer.
 */
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import type { ActorId, DirectMessages } from "#replica/types.ts";
import { SLOTS_TAKEN } from "./limit-cells.ts";
import { LimitSharing, type LimitInput } from "./limit-sharing.ts";
import { ServiceCells, type ServiceCellsPlan } from "../table/cells/service-cells.ts";

interface LimitDriverOptions {
  readonly self: ActorId;
  readonly direct: DirectMessages;
  readonly cells: ServiceCellsPlan;
  /** Must be the same clock that the proxy threads use for load balancing. */
  readonly nowMs: () => number;
  readonly metrics: MetricWriter;
}

export class LimitDriver {
  readonly #options: LimitDriverOptions;
  readonly #core: LimitSharing;
  readonly #words: Int32Array;
  readonly #stopListening: () => void;
  readonly #export: (stats: LimitSharing["stats"]) => void;
  #timer: NodeJS.Timeout | undefined;
  #timerAtMs = Infinity;
  #isStopped = false;

  constructor(options: LimitDriverOptions) {
    const { self, direct } = options;
    const cells = new ServiceCells(options.cells);
    const members = (): ActorId[] => direct.members();
    this.#options = options;
    this.#words = cells.limits.words;
    // The sequence number grows by less than 1 per millisecond, so the clock exceeds any number
    // used before a restart.
    this.#core = new LimitSharing({ self, cells, members, firstSequence: Date.now() });
    this.#export = createExporter(options.metrics);
    this.#stopListening = direct.listen(TOPIC, (sender, payload) =>
      this.#run({ kind: "received", sender, payload }),
    );
    void this.#watchSlots();
  }

  /**
   * Stops the driver. Unless `leave` is set, this edge's shares of hard limits stay in shared
   * memory for the next replica thread.
   */
  stop({ leave }: { readonly leave: boolean }): void {
    if (leave) this.#run({ kind: "leave" });
    this.#isStopped = true;
    this.#stopListening();
    clearTimeout(this.#timer);
    Atomics.notify(this.#words, SLOTS_TAKEN);
  }

  async #watchSlots(): Promise<void> {
    while (!this.#isStopped) {
      const taken = Atomics.load(this.#words, SLOTS_TAKEN);
      this.#run({ kind: "slotTaken" });
      await Atomics.waitAsync(this.#words, SLOTS_TAKEN, taken).value;
    }
  }

  #run(input: LimitInput): void {
    const { direct, nowMs } = this.#options;
    this.#core.handle(input, nowMs());
    for (const { target, payload } of this.#core.drain()) direct.send(target, TOPIC, payload);
    this.#export(this.#core.stats);
    const deadlineMs = this.#core.deadlineMs();
    if (deadlineMs >= this.#timerAtMs) return;
    clearTimeout(this.#timer);
    this.#timerAtMs = deadlineMs;
    this.#timer = setTimeout(() => this.#onTimer(), Math.max(0, Math.ceil(deadlineMs - nowMs())));
  }

  #onTimer(): void {
    this.#timerAtMs = Infinity;
    this.#run({ kind: "tick" });
  }
}

function createExporter(metrics: MetricWriter): (stats: LimitSharing["stats"]) => void {
  const services = metrics.gauge("patina_limit_services");
  const remoteServices = metrics.gauge("patina_limit_remote_services");
  const edges = metrics.gauge("patina_limit_peers");
  const dropped = metrics.counter("patina_limit_dropped_total");
  let droppedBefore = 0;
  return (stats) => {
    services.set(stats.services);
    remoteServices.set(stats.remoteServices);
    edges.set(stats.edges);
    dropped.add(stats.dropped - droppedBefore);
    droppedBefore = stats.dropped;
  };
}

const TOPIC = "limits";
