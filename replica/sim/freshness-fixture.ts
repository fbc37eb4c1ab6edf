/**
 * Simulated replicas that also run `Freshness`. Hosts are numbered in actor ID order, edges first.
 * Freshness probes are subject to the network's delays and partitions, and have their own loss
 * rate.
 */
import { assert } from "#base/errors.ts";
import { createPrng, type Prng } from "#base/prng.ts";
import { Freshness, type FreshnessInput } from "../core/freshness/freshness.ts";
import type { Heartbeat } from "../core/freshness/heartbeat.ts";
import type { Staleness } from "../types.ts";
import { startStory, writeRow } from "./scenarios.ts";
import type { SimReplica } from "./sim-replica.ts";
import type { World } from "./world.ts";

/** Freshness budget. It is shorter than the default, because the simulator's SWIM is faster. */
export const BUDGET_MS = 10_000;
/**
 * Limit on how long an isolated edge stays withdrawn. Only the test of this limit runs that long.
 */
export const ALONE_LIMIT_MS = 60_000;

interface FleetSetup {
  readonly edges: number;
  readonly workers: number;
  readonly seed?: number;
  readonly minReadyPercent?: number;
  readonly aloneLimitMs?: number;
  readonly heartbeatLoss?: number;
}

interface Host {
  readonly replica: SimReplica;
  readonly freshness: Freshness;
  staleness: Staleness | null;
  group: number;
  isStuck: boolean;
}

export class Fleet {
  /** Highest number of edges that were withdrawn at the same time. */
  mostWithdrawn = 0;
  readonly #setup: FleetSetup;
  readonly #world: World;
  readonly #prng: Prng;
  readonly #hosts: readonly Host[];

  constructor(setup: FleetSetup) {
    const { edges, workers, seed = 1 } = setup;
    this.#setup = setup;
    this.#prng = createPrng([seed, 6]);
    const traits = { storeMs: 50 };
    this.#world = startStory({ seed, replicas: edges + workers, traits, meetingMs: 3_000 });
    this.#hosts = this.#world.replicas.map((replica, at) => this.#start(replica, at < edges));
    this.run(BUDGET_MS / 2);
  }

  /**
   * State of each running edge: `fresh`, `alone` or `behind`, followed by `503` if it has
   * withdrawn.
   */
  get states(): string[] {
    return this.#edges.map(({ staleness }) => {
      if (staleness === null) return "fresh";
      return staleness.isWithdrawn ? `${staleness.cause} 503` : staleness.cause;
    });
  }

  /** Whether each running edge would let its merges pause for requests. */
  get mayPauseMerges(): boolean[] {
    return this.#edges.map(({ replica }) => replica.core?.overload.mayPauseMerges === true);
  }

  /** Advances the simulation while the last host writes one row per second. */
  run(forMs: number): void {
    const { queue } = this.#world;
    for (const endMs = queue.nowMs + forMs; queue.nowMs < endMs;) {
      writeRow(this.#host(-1).replica, 1, String(queue.nowMs));
      queue.runUntil(Math.min(endMs, queue.nowMs + 1_000));
    }
  }

  /** Partitions the network, so that hosts reach only their own group. */
  partition(groupOf: (at: number) => number): void {
    for (const [at, host] of this.#hosts.entries()) host.group = groupOf(at);
    const groups = new Map(this.#hosts.map(({ replica, group }) => [replica.address, group]));
    this.#world.network.partition(groups);
  }

  /** Stops the selected hosts' stores from applying changes, and resumes all others. */
  stallStores(isStuck: (at: number) => boolean): void {
    for (const [at, host] of this.#hosts.entries()) host.isStuck = isStuck(at);
  }

  crash(at: number): void {
    this.#host(at).replica.crash();
  }

  leave(at: number): void {
    this.#handle(this.#host(at), { kind: "leave" });
    this.run(100);
    this.#host(at).replica.leave();
  }

  drain(at: number): void {
    this.#handle(this.#host(at), { kind: "available", isAvailable: false });
  }

  get #edges(): Host[] {
    return this.#hosts.slice(0, this.#setup.edges).filter(({ replica }) => replica.core !== null);
  }

  #host(at: number): Host {
    const host = this.#hosts.at(at);
    assert(host !== undefined, "the fleet has that host");
    return host;
  }

  #start(replica: SimReplica, isEdge: boolean): Host {
    const { queue } = this.#world;
    const { minReadyPercent = 33, aloneLimitMs = ALONE_LIMIT_MS } = this.#setup;
    const config = { isEdge, budgetMs: BUDGET_MS, aloneLimitMs, minReadyPercent };
    assert(replica.core !== null, "the replicas have started");
    const freshness = new Freshness(config, replica.core, queue.nowMs);
    const host: Host = { replica, freshness, staleness: null, group: 0, isStuck: false };
    const apply = replica.store.apply.bind(replica.store);
    replica.store.apply = (changesets) => (host.isStuck ? [] : apply(changesets));
    const tick = (): void => {
      this.#handle(host, { kind: "tick", swimSilentSinceMs: null });
      if (replica.core !== null) queue.at(freshness.deadlineMs(), tick);
    };
    this.#handle(host, { kind: "available", isAvailable: true });
    queue.after(this.#prng.below(1_000), tick);
    return host;
  }

  #handle(host: Host, input: FreshnessInput): void {
    const { core } = host.replica;
    const { nowMs } = this.#world.queue;
    if (core === null) return;
    host.freshness.handle(input, nowMs);
    for (const output of host.freshness.drain()) {
      if (output.kind === "send") this.#send(host, output.target, output.heartbeat);
      else if (output.kind === "sync") core.syncClient.handle({ kind: "hint" }, nowMs);
      else {
        host.staleness = output.staleness;
        const withdrawn = this.#edges.filter(({ staleness }) => staleness?.isWithdrawn === true);
        this.mostWithdrawn = Math.max(this.mostWithdrawn, withdrawn.length);
      }
    }
  }

  #send(from: Host, target: string, heartbeat: Heartbeat): void {
    if (this.#prng.next() < (this.#setup.heartbeatLoss ?? 0)) return;
    const { queue, network } = this.#world;
    const to = this.#hosts.find(({ replica }) => replica.actorId === target);
    assert(to !== undefined, "heartbeats go to hosts of the fleet");
    const { actorId: source, address } = from.replica;
    queue.after(network.delayMs({ source: address, target: to.replica.address }), () => {
      const state = to.replica.core?.swim.memberById(source)?.state ?? "down";
      if (from.group !== to.group || state === "down") return;
      this.#handle(to, { kind: "received", source, heartbeat });
    });
  }
}
