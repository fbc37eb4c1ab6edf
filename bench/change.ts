/**
 * Measures how long a machine update takes from a worker host into the routing table of every edge.
 * Three edges and one worker run as real processes on loopback, and changes are made one at a time.
 *
 * The clock starts when this process sends the PUT, so the time includes the API and the commit. It
 * stops when an edge's routing table uses the new row (see `table-observer.ts`). Random pauses
 * between changes keep them from synchronizing with any periodic timer.
 */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { rootFolder } from "#scripts/setup/paths.js";
import { percentile, type Bench, type BenchContext, type Sample } from "./support/measure.ts";
import { LocalCluster, sleep, type Host, type HostSpec } from "./support/local-cluster.ts";

/**
 * Measures address changes first, then state changes, which are urgent and take priority over other
 * changes.
 */
export const bench: Bench = {
  about: "latency from a PUT at a worker to the routing tables of 3 edges, 500 sequential changes",
  figures: [
    { name: "last p50", unit: "ms", target: { atMost: 15 } },
    { name: "last p99", unit: "ms", target: { atMost: 40 } },
    { name: "edge-1 p50", unit: "ms" },
    { name: "edge-1 p99", unit: "ms" },
    { name: "edge-2 p50", unit: "ms" },
    { name: "edge-2 p99", unit: "ms" },
    { name: "edge-3 p50", unit: "ms" },
    { name: "edge-3 p99", unit: "ms" },
    { name: "answer p50", unit: "ms" },
    { name: "urgent last p50", unit: "ms" },
    { name: "urgent last p99", unit: "ms" },
  ],
  canRepeatRuns: true,
  run,
};

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const changes = await startEdges(context, EDGES);
  for (let at = 0; at < WARM_UP; at++) await changes.move();
  context.note(
    '"last" is the slowest of the three edges; "answer" is the worker\'s response to the PUT',
  );
  for (;;) yield await sample(changes);
}

/** Starts a worker, and edges that report each update of their routing tables. */
export async function startEdges(
  context: BenchContext,
  edges: readonly string[],
  config: HostSpec["config"] = {},
  { code = rootFolder, env = {} }: Pick<HostSpec, "code" | "env"> = {},
): Promise<Changes> {
  const observer = pathToFileURL(join(code, "bench", "table-observer.ts")).href;
  const cluster = await LocalCluster.create(context);
  const sightings = new TableUpdates();
  const worker = await cluster.start({
    name: "worker",
    kind: "agent",
    bootstrap: [],
    config,
    code,
    env,
  });
  await worker.ready();
  for (const name of edges) {
    const edge = await cluster.start({
      name,
      kind: "edge",
      bootstrap: [worker],
      config,
      code,
      env: { ...env, NODE_OPTIONS: `--import ${observer}` },
      onOutput: (line) => sightings.note(name, line),
    });
    await edge.ready();
  }
  await worker.put("apps/hello", { name: "Hello" });
  await worker.put("hostnames/hello.bench", { app: "hello" });
  return new Changes({ worker, edges, sightings });
}

async function sample(changes: Changes): Promise<Sample> {
  const moves: Change[] = [];
  for (let at = 0; at < CHANGES; at++) moves.push(await changes.move());
  const urgent: Change[] = [];
  for (let at = 0; at < URGENT_CHANGES; at++) urgent.push(await changes.toggleState());
  const figures: Record<string, number> = {};
  const put = (name: string, values: readonly number[]): void => {
    figures[`${name} p50`] = percentile(values, 0.5);
    figures[`${name} p99`] = percentile(values, 0.99);
  };
  put("last", moves.map(last));
  for (const [at, edge] of EDGES.entries()) {
    put(
      edge,
      moves.map((change) => change.edgesMs[at] ?? Number.NaN),
    );
  }
  put(
    "answer",
    moves.map((change) => change.answerMs),
  );
  put("urgent last", urgent.map(last));
  return figures;
}

/** Timings of one change, measured from when its PUT was sent. */
export interface Change {
  readonly answerMs: number;
  /** One entry per edge. */
  readonly edgesMs: readonly number[];
}

/** Returns the time that the change took to reach the slowest edge. */
export function last(change: Change): number {
  return Math.max(...change.edgesMs);
}

/** Updates one machine repeatedly, each time with a different value. */
export class Changes {
  readonly #worker: Host;
  readonly #edges: readonly string[];
  readonly #sightings: TableUpdates;
  /** The machine's ID in the cluster. */
  readonly #machineId: string;
  #port = 10_000;
  #isStarted = true;

  constructor(parts: {
    worker: Host;
    edges: readonly string[];
    sightings: TableUpdates;
    machineId?: string;
  }) {
    this.#machineId = parts.machineId ?? MACHINE;
    this.#worker = parts.worker;
    this.#edges = parts.edges;
    this.#sightings = parts.sightings;
  }

  /** Moves the machine's service to another port. */
  move(): Promise<Change> {
    this.#port = this.#port === 60_000 ? 10_000 : this.#port + 1;
    return this.#put(`127.0.0.1:${this.#port}`);
  }

  /** Toggles the machine between started and stopped. */
  toggleState(): Promise<Change> {
    this.#isStarted = !this.#isStarted;
    return this.#put(this.#isStarted ? "started" : "stopped");
  }

  async #put(value: string): Promise<Change> {
    await sleep(Math.random() * PAUSE_MAX_MS);
    const seen = this.#edges.map((edge) =>
      this.#sightings.next(edge, `${this.#machineId} ${value}`),
    );
    const startNs = process.hrtime.bigint();
    await this.#worker.put(`machines/${MACHINE}`, {
      app: "hello",
      region: "lo",
      state: this.#isStarted ? "started" : "stopped",
      services: [{ name: "web", address: `127.0.0.1:${this.#port}`, protocol: "http" }],
      checks: [],
    });
    const answerMs = Number(process.hrtime.bigint() - startNs) / 1e6;
    const edgesNs = await Promise.all(seen);
    return { answerMs, edgesMs: edgesNs.map((atNs) => Number(atNs - startNs) / 1e6) };
  }
}

/** Tracks the routing table updates that the edges report. */
export class TableUpdates {
  readonly #waiting = new Map<string, (atNs: bigint) => void>();

  /** Handles one line of an edge's output. */
  note(edge: string, line: string): void {
    const [word, atNs = "0", machineId, value] = line.split(" ");
    if (word !== "in-table") return;
    const key = `${edge} ${machineId} ${value}`;
    this.#waiting.get(key)?.(BigInt(atNs));
    this.#waiting.delete(key);
  }

  /**
   * Resolves with the time, in nanoseconds, at which the edge next reports `what`. Rejects after 10
   * s.
   */
  next(edge: string, what: string): Promise<bigint> {
    const { promise, resolve, reject } = Promise.withResolvers<bigint>();
    const timer = setTimeout(
      () => reject(new Error(`${edge} did not receive "${what}" within ${SEEN_LIMIT_MS} ms`)),
      SEEN_LIMIT_MS,
    );
    this.#waiting.set(`${edge} ${what}`, (atNs) => {
      clearTimeout(timer);
      resolve(atNs);
    });
    return promise;
  }
}

const EDGES = ["edge-1", "edge-2", "edge-3"] as const;
export const MACHINE = "machine-1";
const CHANGES = 500;
const URGENT_CHANGES = 100;
/** Number of changes that it takes to compile the code and establish the connections. */
const WARM_UP = 50;
const PAUSE_MAX_MS = 10;
const SEEN_LIMIT_MS = 10_000;
