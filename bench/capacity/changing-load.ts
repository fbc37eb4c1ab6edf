/** Runs the load and a stream of changes against one proxy, for one turn at a time. */
import type { Socket } from "node:net";
import { sleep } from "../support/local-cluster.ts";
import { Client } from "../platform/client.ts";
import { Changes, waitUntil } from "../platform/measurement.ts";
import type { Stage } from "../platform/stage.ts";
import { appOf, type PlatformProxy } from "../platform/workload.ts";
import { startCpuMeter, startThreadMeter } from "../proxy/process-tree.ts";
import { startLoad, type Load } from "./load.ts";

export interface TurnPlan {
  readonly requestsPerSecond: number;
  readonly changesPerSecond: number;
  readonly seconds: number;
}

export interface Turn {
  /** Completed requests, without the probes. */
  readonly requests: number;
  readonly failed: number;
  readonly retried: number;
  /** Requests that were due, but had not been sent when the turn ended. */
  readonly overdue: number;
  readonly elapsedMs: number;
  readonly cpuMs: number;
  readonly cpuMsByThread: ReadonlyMap<string, number>;
  /** Time from when each probed change was due until a request reached the new machine. */
  readonly changeTimesMs: readonly number[];
}

export class ChangingLoad {
  readonly #proxy: PlatformProxy;
  readonly #stage: Stage;
  readonly #load: Load;
  readonly #probeClients: readonly Client[];
  #nextMachine: number;
  #probes = 0;
  #failedProbes = 0;
  #lastProbeFailure = "";

  constructor(proxy: PlatformProxy, stage: Stage) {
    this.#proxy = proxy;
    this.#stage = stage;
    this.#nextMachine = stage.apps;
    this.#load = startLoad(stage, proxy.tlsPort);
    const sockets = new Set<Socket>();
    const options = { port: proxy.port, sockets };
    this.#probeClients = Array.from({ length: PROBE_CLIENTS }, () => new Client(options));
    stage.context.stack.defer(() => {
      for (const client of this.#probeClients) client.stop();
      for (const socket of sockets) socket.destroy();
    });
  }

  /** A turn lasts until its requests and changes are complete, so the proxy pays for any backlog. */
  async run({ requestsPerSecond, changesPerSecond, seconds }: TurnPlan): Promise<Turn> {
    const { apps, context } = this.#stage;
    const probe = (app: number): Promise<number | null> => this.#probe(app);
    const changes = new Changes(this.#proxy, { probe }, changesPerSecond);
    this.#failedProbes = 0;
    const readThreads = startThreadMeter(this.#proxy.pid);
    const readCpuMs = startCpuMeter(this.#proxy.pid);
    const startMs = performance.now();
    const before = await this.#load.setRate(requestsPerSecond);
    for (let index = 0; index < changesPerSecond * seconds; index++) {
      const dueMs = startMs + (index * 1_000) / changesPerSecond;
      if (dueMs > performance.now()) await sleep(Math.ceil(dueMs - performance.now()));
      const machine = this.#nextMachine++;
      changes.start(appOf(machine, apps), machine, dueMs);
    }
    await sleep(Math.max(0, startMs + seconds * 1_000 - performance.now()));
    await waitUntil(() => changes.pending === 0);
    const { completed, retried, overdue, lastFailure, ...report } = await this.#load.pause();
    const cpuMs = readCpuMs();
    const elapsedMs = performance.now() - startMs;
    const lateChanges = changes.abandon();
    if (lateChanges > 0) context.note(`Traffic failed to follow ${lateChanges} changes in time.`);
    const failed = before.failed + report.failed + this.#failedProbes;
    if (failed > 0) context.note(`Requests failed: ${lastFailure || this.#lastProbeFailure}.`);
    const times = { elapsedMs, cpuMs, cpuMsByThread: readThreads() };
    const counts = { requests: completed, failed, retried, overdue };
    return { ...counts, ...times, changeTimesMs: changes.timesMs };
  }

  /** Returns the machine that serves an app, or null if the request fails. */
  async #probe(app: number): Promise<number | null> {
    const client = this.#probeClients[this.#probes++ % PROBE_CLIENTS] as Client;
    const result = await new Promise<number | string>((finish) =>
      client.send({ app, attempts: 0, finish }),
    );
    if (typeof result === "number" && appOf(result, this.#stage.apps) === app) return result;
    this.#failedProbes += 1;
    this.#lastProbeFailure = typeof result === "string" ? result : "another app's response";
    return null;
  }
}

/** A saturated proxy needs tens of milliseconds for a probe, and probes must not wait for each other. */
const PROBE_CLIENTS = 64;
