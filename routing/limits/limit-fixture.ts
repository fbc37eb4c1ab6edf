/**
 * Simulates edges that share one machine's hard limit (maximum concurrent requests) in virtual
 * time, using the production counters, state machine and codec.
 */
import { createPrng, type Prng } from "#base/prng.ts";
import { ServiceCells } from "../table/cells/service-cells.ts";
import { SLOTS_TAKEN, type LimitedService } from "./limit-cells.ts";
import { LimitSharing } from "./limit-sharing.ts";

export class SimEdge {
  readonly name: string;
  readonly cells = new ServiceCells(ServiceCells.allocate(8));
  service: LimitedService = { cell: 1, generation: 0, key: "machine/web" };
  /** Null while the edge's replica thread is stalled. */
  core: LimitSharing | null = null;
  /** Number of closed-loop clients. Each sends its next request when the previous one finishes. */
  clients = 0;
  /** Whether requests go to another machine, instead of waiting, when this one is full. */
  canSpill = false;
  requestMs = 30;
  /** Finish time of each in-flight request. */
  requests: number[] = [];
  served = 0;
  /** Longest period during which the edge had clients but no in-flight request. */
  starvedMs = 0;
  busyAtMs = 0;
  slotsTaken = 0;

  constructor(name: string) {
    this.name = name;
  }
}

export class SimEdges {
  readonly edges: SimEdge[];
  readonly prng: Prng;
  limit: number;
  loss = 0;
  /**
   * Maximum one-way delay. Each message gets a random delay up to this value, so messages can be
   * reordered.
   */
  delayMs = 20;
  isCut: (from: SimEdge, to: SimEdge) => boolean = () => false;
  sent = 0;
  nowMs = 1_000;
  #network: { atMs: number; sender: string; to: SimEdge; payload: Uint8Array }[] = [];

  constructor(options: { edges: number; limit: number; seed?: number }) {
    this.prng = createPrng(options.seed ?? 1);
    this.limit = options.limit;
    this.edges = Array.from({ length: options.edges }, (_, index) => new SimEdge(`edge-${index}`));
    for (const edge of this.edges) this.startReplica(edge);
  }

  startReplica(edge: SimEdge): void {
    const others = this.edges.filter((other) => other !== edge).map(({ name }) => name);
    const members = (): string[] => [...others, "worker"];
    edge.core = new LimitSharing({
      self: edge.name,
      cells: edge.cells,
      members,
      firstSequence: this.nowMs,
    });
  }

  /**
   * Resets the edges' statistics and runs the simulation. Returns the peak and mean number of
   * in-flight requests at the machine.
   */
  run(durationMs: number): { peak: number; mean: number } {
    let peak = 0;
    let sum = 0;
    for (const edge of this.edges) {
      edge.served = 0;
      edge.starvedMs = 0;
      edge.busyAtMs = this.nowMs;
    }
    for (const endMs = this.nowMs + durationMs; this.nowMs < endMs; this.nowMs += STEP_MS) {
      for (const { atMs, sender, to, payload } of this.#network) {
        if (atMs <= this.nowMs) to.core?.handle({ kind: "received", sender, payload }, this.nowMs);
      }
      this.#network = this.#network.filter(({ atMs }) => atMs > this.nowMs);
      let inFlight = 0;
      for (const edge of this.edges) {
        this.#stepDataPlane(edge);
        this.#stepReplica(edge);
        inFlight += edge.requests.length;
      }
      peak = Math.max(peak, inFlight);
      sum += inFlight;
    }
    return { peak, mean: (sum * STEP_MS) / durationMs };
  }

  /**
   * Steps an edge's clients. As in the real request queue, they retry when a request finishes and
   * every 100 ms.
   */
  #stepDataPlane(edge: SimEdge): void {
    const { nowMs, limit } = this;
    const { cells, service } = edge;
    const before = edge.requests.length;
    edge.requests = edge.requests.filter((endMs) => endMs > nowMs);
    const ended = before - edge.requests.length;
    for (let count = 0; count < ended; count += 1) cells.finish(service);
    edge.served += ended;
    if (before > 0 || edge.clients === 0) edge.busyAtMs = nowMs;
    edge.starvedMs = Math.max(edge.starvedMs, nowMs - edge.busyAtMs);
    if (ended === 0 && nowMs % 100 !== 0) return;
    while (edge.requests.length < edge.clients) {
      if (cells.isFull(service.cell, limit)) {
        if (!edge.canSpill) cells.limits.noteWaiting(service.cell, nowMs);
        return;
      }
      if (!cells.start(service, limit)) continue;
      edge.requests.push(nowMs + edge.requestMs * (0.5 + this.prng.next()));
    }
  }

  #stepReplica(edge: SimEdge): void {
    const { core, name: sender } = edge;
    const { nowMs, prng } = this;
    if (core === null) return;
    const taken = edge.cells.limits.words[SLOTS_TAKEN] as number;
    if (taken !== edge.slotsTaken) core.handle({ kind: "slotTaken" }, nowMs);
    edge.slotsTaken = taken;
    if (nowMs >= core.deadlineMs()) core.handle({ kind: "tick" }, nowMs);
    for (const { target, payload } of core.drain()) {
      this.sent += 1;
      const to = this.edges.find(({ name }) => name === target);
      if (to === undefined || this.isCut(edge, to) || prng.next() < this.loss) continue;
      this.#network.push({ atMs: nowMs + prng.below(this.delayMs), sender, to, payload });
    }
  }
}

const STEP_MS = 10;
