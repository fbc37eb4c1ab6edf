/** Runs a generated scenario in virtual time. Every balancer receives the same requests for a seed. */
import { createPrng } from "#base/prng.ts";
import { EventQueue } from "#replica/sim/event-queue.ts";
import type { Status } from "../scenario.ts";
import {
  drawOwnRequests,
  drawRequests,
  type RandomArrival,
  type RandomMachine,
  type RandomScenario,
} from "./random-scenario.ts";
import type { Attempt, BalancerFactory } from "./virtual-run.ts";

export interface RandomResult {
  readonly arrival: RandomArrival;
  readonly machine: RandomMachine;
  /** Time from the end of the request to the first byte of the body, or `FAILED_MS`. */
  readonly latencyMs: number;
}

export interface RandomResults {
  /** The measured requests that the edges received. */
  readonly visitors: RandomResult[];
  /** The measured requests that remote machines received from their own region. */
  readonly remoteVisitors: RandomResult[];
}

/** The latency that a failed request counts as. */
const FAILED_MS = 10_000;

export function runRandom(
  scenario: RandomScenario,
  createBalancer: BalancerFactory,
  seed: number,
): RandomResults {
  const clock = new EventQueue();
  const random = createPrng([seed, 2]);
  const results: RandomResults = { visitors: [], remoteVisitors: [] };
  const edgeRandom = createPrng([seed, 3]);
  const edges = Array.from({ length: scenario.edges }, () =>
    createBalancer(scenario, clock, edgeRandom),
  );
  const servers = new Map<string, Server>();
  const requests = drawRequests(scenario, random);
  let waiting: Exchange[] = [];
  const play = (arrivals: readonly RandomArrival[], own: Server | null): void => {
    let next = 0;
    const send = (): void => {
      const arrival = arrivals[next++]!;
      const attempt = own ? null : edges[arrival.edge]!.send(arrival);
      const server = own ?? servers.get(attempt!.machine)!;
      const list = own ? results.remoteVisitors : results.visitors;
      const exchange = new Exchange(arrival, attempt, server, list);
      exchange.start();
      waiting.push(exchange);
      if (next < arrivals.length) clock.at(arrivals[next]!.atMs, send);
    };
    if (arrivals.length > 0) clock.at(arrivals[0]!.atMs, send);
  };
  for (const machine of scenario.machines) {
    const server = new Server(machine, scenario, clock, random.next());
    servers.set(machine.name, server);
    for (const edge of edges)
      clock.at(machine.isAddedAtEvent ? scenario.eventMs : 0, () => edge.add(machine));
    play(drawOwnRequests(scenario, machine, random), server);
  }
  play(requests, null);
  while (clock.size > 0) {
    clock.runUntil(clock.nowMs + TIMEOUT_STEP_MS);
    waiting = waiting.filter((exchange) => exchange.keepsWaiting());
  }
  return results;
}

/** One request between its client and its machine. A remote region's own request has no `attempt`. */
class Exchange {
  readonly arrival: RandomArrival;
  readonly #attempt: Attempt | null;
  readonly #server: Server;
  readonly #results: RandomResult[];
  readonly #oneWayMs: number;
  #sentMs = 0;
  #hasResult = false;
  #isFinished = false;

  constructor(
    arrival: RandomArrival,
    attempt: Attempt | null,
    server: Server,
    results: RandomResult[],
  ) {
    this.arrival = arrival;
    this.#attempt = attempt;
    this.#server = server;
    this.#results = results;
    this.#oneWayMs = attempt === null ? 0 : server.machine.rttMs / 2;
  }

  start(): void {
    const { clock } = this.#server;
    const { endpoint, transferMs, atMs } = this.arrival;
    const isUpload = endpoint.kind === "upload";
    this.#sentMs = atMs + (isUpload ? transferMs : 0);
    if (isUpload) clock.at(this.#sentMs, () => this.#attempt?.sent?.());
    clock.at(this.#sentMs + this.#oneWayMs, () => this.#server.receive(this));
  }

  /** Abandons the request if it is overdue. Returns whether it can still time out. */
  keepsWaiting(): boolean {
    if (this.#hasResult || this.arrival.endpoint.kind === "poll") return false;
    const { clock, scenario } = this.#server;
    if (clock.nowMs < this.#sentMs + scenario.clientTimeoutMs) return true;
    this.#finish("abandoned");
    return false;
  }

  sendHead(): void {
    this.#deliver(() => this.#attempt?.open(false));
  }

  sendChunk(): void {
    this.#deliver(() => {
      if (this.#hasResult || this.arrival.endpoint.kind === "early-stream") this.#attempt?.body?.();
      else this.#attempt?.open();
      this.#record(true);
    });
  }

  sendEnd(status: Status): void {
    this.#deliver(() => this.#finish(status));
  }

  #deliver(run: () => void): void {
    this.#server.clock.after(this.#oneWayMs, () => this.#isFinished || run());
  }

  #finish(status: Status | "abandoned"): void {
    this.#isFinished = true;
    this.#attempt?.end(status);
    this.#record(status === 200);
  }

  #record(isSuccess: boolean): void {
    if (this.#hasResult) return;
    this.#hasResult = true;
    const { clock, machine } = this.#server;
    const latencyMs = isSuccess ? clock.nowMs - this.#sentMs : FAILED_MS;
    if (this.arrival.isMeasured) this.#results.push({ arrival: this.arrival, machine, latencyMs });
  }
}

/** A machine with workers and one queue. It also processes requests whose clients have disconnected. */
class Server {
  readonly machine: RandomMachine;
  readonly scenario: RandomScenario;
  readonly clock: EventQueue;
  /** Position of the machine's pauses in their period, from 0 to 1. */
  readonly #phase: number;
  readonly #queue: Exchange[] = [];
  #started = 0;
  #busyWorkers = 0;

  constructor(machine: RandomMachine, scenario: RandomScenario, clock: EventQueue, phase: number) {
    this.machine = machine;
    this.scenario = scenario;
    this.clock = clock;
    this.#phase = phase;
  }

  receive(exchange: Exchange): void {
    const { endpoint, serviceMs } = exchange.arrival;
    const { event } = this.scenario;
    if (endpoint.kind === "poll") return this.#after(serviceMs, () => exchange.sendEnd(200));
    if (endpoint.kind === "broken" && event.kind === "broken-path")
      return exchange.sendEnd(event.status);
    if (endpoint.kind === "early-stream") exchange.sendHead();
    this.#queue.push(exchange);
    this.#startNext();
  }

  #startNext(): void {
    if (this.#busyWorkers === this.machine.workers || this.#started === this.#queue.length) return;
    const exchange = this.#queue[this.#started++]!;
    const { serviceMs, transferMs, endpoint } = exchange.arrival;
    let leftMs = endpoint.streamMs === undefined ? 0 : transferMs;
    const proceed = (): void => {
      if (leftMs === 0) {
        exchange.sendEnd(200);
        this.#busyWorkers -= 1;
        return this.#startNext();
      }
      const stepMs = Math.min(leftMs, CHUNK_GAP_MS);
      leftMs -= stepMs;
      exchange.sendChunk();
      this.#after(stepMs, proceed);
    };
    this.#busyWorkers += 1;
    this.#after(serviceMs * this.#slowdown(), proceed);
  }

  #slowdown(): number {
    const { event, eventMs, machines } = this.scenario;
    if (this.clock.nowMs < eventMs) return 1;
    if (event.kind === "release") return event.factor;
    if (this.machine !== machines[0]) return 1;
    if (event.kind === "slow" || event.kind === "fast") return event.factor;
    if (event.kind === "slowdown")
      return this.clock.nowMs < eventMs + event.durationMs ? event.factor : 1;
    if (event.kind !== "cold") return 1;
    return 1 + (event.factor - 1) * Math.max(0, 1 - this.#started / event.requests);
  }

  /** Schedules `run`, and postpones it if the machine is paused at that time. */
  #after(delayMs: number, run: () => void): void {
    const { event, eventMs } = this.scenario;
    let atMs = this.clock.nowMs + delayMs;
    if (event.kind === "pauses" && this.machine.region === "local" && atMs >= eventMs)
      atMs += Math.max(0, event.pauseMs - ((atMs + this.#phase * event.periodMs) % event.periodMs));
    this.clock.at(atMs, run);
  }
}

/** Precision of the clients' timeouts. A timer for each request would double the cost of a run. */
const TIMEOUT_STEP_MS = 100;
/** Real streams send more often, which would only make the simulation slower. */
const CHUNK_GAP_MS = 1_000;
