/** Runs a scenario in virtual time, against any balancer. */
import { createPrng, type Prng } from "#base/prng.ts";
import { EventQueue } from "#replica/sim/event-queue.ts";
import { type Arrival, drawArrivals } from "../arrivals.ts";
import { type Clock, MachineModel } from "../machine-model.ts";
import {
  durationMsOf,
  eventMsOf,
  type MachineSpec,
  type Scenario,
  type Status,
} from "../scenario.ts";

/** One edge's load balancer. */
export interface Balancer {
  add(machine: MachineSpec): void;
  /** Picks a machine for a request to an endpoint, or for a WebSocket if `arrival` is null. */
  send(arrival: Arrival | null): Attempt;
}

export interface Attempt {
  readonly machine: string;
  /** Reports the end of an upload. */
  sent?(): void;
  /** Reports a response head that a stream follows. By default, the body begins with it. */
  open(hasBodyBytes?: boolean): void;
  /** Reports bytes of a stream. */
  body?(): void;
  end(status: Status | "abandoned"): void;
}

export type Platform = Pick<Scenario, "hasClusterPerRegion">;
export type BalancerFactory = (platform: Platform, clock: Clock, random: Prng) => Balancer;

export interface VirtualResult {
  readonly arrival: Arrival;
  readonly machine: MachineSpec;
  readonly isSuccess: boolean;
  readonly latencyMs: number;
}

/** Returns the results of the requests after the warm-up. */
export function runVirtually(
  scenario: Scenario,
  createBalancer: BalancerFactory,
  seed: number,
): VirtualResult[] {
  const clock = new EventQueue();
  const random = createPrng(seed);
  const arrivals = drawArrivals(scenario, random);
  const edges = Array.from({ length: scenario.edges }, () =>
    createBalancer(scenario, clock, random),
  );
  const machines = new Map<string, readonly [MachineSpec, MachineModel]>();
  for (const spec of scenario.machines) {
    machines.set(spec.name, [spec, new MachineModel(spec, scenario, clock)]);
    const atMs = spec.isAddedAtEvent ? eventMsOf(scenario) : 0;
    for (const edge of edges) clock.at(atMs, () => edge.add(spec));
  }
  for (let count = 0; count < scenario.idleWebSockets; count += 1)
    clock.at(0, () => edges[count % edges.length]!.send(null).open());
  const results: VirtualResult[] = [];
  const send = (arrival: Arrival): void => {
    const attempt = edges[arrival.edge]!.send(arrival);
    const [machine, model] = machines.get(attempt.machine)!;
    const cross = (run: () => void): void => clock.after(machine.rttMs / 2, run);
    let status: Status = 200;
    let isFinished = false;
    const finish = (outcome: Status | "abandoned"): void => {
      if (isFinished) return;
      isFinished = true;
      attempt.end(outcome);
      const latencyMs = clock.nowMs - arrival.atMs;
      if (arrival.isMeasured)
        results.push({ arrival, machine, isSuccess: outcome === 200, latencyMs });
    };
    const head = (sent: Status): void => {
      status = sent;
      if (arrival.endpoint.streamMs !== undefined) cross(() => isFinished || attempt.open());
    };
    clock.after(scenario.clientTimeoutMs, () => finish("abandoned"));
    cross(() => model.receive(arrival, { head, end: () => cross(() => finish(status)) }));
  };
  for (const arrival of arrivals) {
    clock.runUntil(arrival.atMs);
    send(arrival);
  }
  clock.runUntil(durationMsOf(scenario) + scenario.clientTimeoutMs);
  return results;
}

/** Models least connections among the machines that `isUsed` selects, with round-robin ties. */
export function leastConnections(isUsed: (machine: MachineSpec) => boolean): BalancerFactory {
  return () => {
    const servers: { readonly name: string; load: number }[] = [];
    return {
      add(machine) {
        if (isUsed(machine)) servers.push({ name: machine.name, load: 0 });
      },
      send() {
        const best = servers.reduce((one, other) => (other.load < one.load ? other : one));
        servers.push(...servers.splice(servers.indexOf(best), 1));
        best.load += 1;
        return { machine: best.name, open: () => undefined, end: () => (best.load -= 1) };
      },
    };
  };
}
