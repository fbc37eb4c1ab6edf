/**
 * Measures how much one customer's app delays another on an edge with one proxy thread.
 *
 *     npm run bench -- neighbour [--parts requests,reads,writes] [--seconds 5]
 *
 * `token-load.ts` has the parts `reads` and `writes`, whose edge can run another checkout (`--code DIRECTORY`).
 *
 * In `requests`, the quiet app receives small requests and changes a setting five times per second. Each run has three
 * phases: the expensive app is idle, it receives its most expensive request, and it also changes. A run
 * repeats them for each expensive case, and reports the worst value of each figure.
 */
import { TestClient, type TestResponse } from "#proxy/testing/test-client.ts";
import { send, until } from "#tests/support/request-fixture.ts";
import { ADMIN_HEADERS, ADMIN_JSON_HEADERS } from "../support/admin-token.ts";
import {
  type Host,
  LocalCluster,
  machineOn,
  sleep,
  startMachine,
} from "../support/local-cluster.ts";
import { type Bench, type BenchContext, percentile, type Sample } from "../support/measure.ts";
import { ExpensiveApp, type ExpensiveCase } from "./expensive-app.ts";
import { TOKEN_FIGURES, TokenLoad } from "./token-load.ts";

const PARTS = ["requests", "reads", "writes"];

const FIGURES = {
  idle: { name: "p99 latency next to the idle app", unit: "ms" },
  rise: { name: "rise in p99 latency", unit: "ms", target: { atMost: 10 } },
  change: { name: "slowest change", unit: "ms", target: { atMost: 100 } },
  changingRise: { name: "rise in p99 latency while the expensive app changes", unit: "ms" },
  changingChange: {
    name: "slowest change while the expensive app changes",
    unit: "ms",
    target: { atMost: 100 },
  },
  expensive: { name: "median latency of the expensive request", unit: "ms" },
} as const;

export const bench: Bench = {
  about: "a quiet app next to one with the most expensive settings, requests and API calls",
  figures: [...Object.values(FIGURES), ...Object.values(TOKEN_FIGURES)],
  defaultRuns: 3,
  canRepeatRuns: true,
  run,
};

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const phaseMs = Number(context.flags.get("seconds") ?? 5) * 1_000;
  const parts = context.flags.get("parts")?.split(",") ?? PARTS;
  if (parts.some((part) => !PARTS.includes(part)))
    throw new Error(`--parts accepts ${PARTS.join(", ")}`);
  const cluster = await LocalCluster.create(context);
  const measureRequests = parts.includes("requests")
    ? await prepareRequests(context, cluster, phaseMs)
    : null;
  const tokens = parts.some((part) => part !== "requests")
    ? await TokenLoad.start(context, cluster, await startMachine(context.stack))
    : null;
  for (;;) {
    yield {
      ...(await measureRequests?.()),
      ...(await tokens?.measureIdle(phaseMs)),
      ...(parts.includes("reads") && (await tokens?.measureReads(phaseMs))),
      ...(parts.includes("writes") && (await tokens?.measureWrites())),
    };
  }
}

/** Starts an edge with both apps, and returns a function that measures one run. */
async function prepareRequests(
  context: BenchContext,
  cluster: LocalCluster,
  phaseMs: number,
): Promise<() => Promise<Sample>> {
  const edge = await cluster.start({ name: "edge", kind: "edge", bootstrap: [] });
  await edge.ready();
  await until(
    "the API listens",
    async () => (await send(edge.apiPort, "/v1/status", { headers: ADMIN_HEADERS })).status === 200,
  );
  await edge.put("hostnames/quiet.test", { app: "quiet" });
  await edge.put("machines/quiet-1", machineOn(await startMachine(context.stack), "quiet"));
  const app = await ExpensiveApp.publish(edge, await startMachine(context.stack));
  for (const { name, settings, bytes, latencyMs } of app.cases) {
    context.note(
      `The case with ${name} has ${JSON.stringify(settings).length} characters of settings. Its request` +
        ` has ${bytes.length} bytes, and takes ${latencyMs.toFixed(1)} ms on the idle edge.`,
    );
  }
  const quiet = new QuietApp(edge);
  const clients = new Clients(edge);
  const measure = async ({ settings, bytes }: ExpensiveCase) => {
    await app.useSettings(settings);
    const load = () => repeat(phaseMs, 100, () => clients.time(bytes));
    await Promise.all([
      quiet.measure(WARM_UP_MS),
      repeat(WARM_UP_MS, 100, () => clients.time(bytes)),
    ]);
    const idle = await quiet.measure(phaseMs);
    const [loaded, expensiveMs] = await Promise.all([quiet.measure(phaseMs), load()]);
    const [changing] = await Promise.all([
      quiet.measure(phaseMs),
      load(),
      // The default write quota allows this rate for the largest settings.
      repeat(phaseMs, 0.2, () => app.changeSettings()),
      repeat(phaseMs, 10, () => app.changeMachine()),
    ]);
    return {
      [FIGURES.idle.name]: idle.p99Ms,
      [FIGURES.rise.name]: loaded.p99Ms - idle.p99Ms,
      [FIGURES.change.name]: loaded.slowestChangeMs,
      [FIGURES.changingRise.name]: changing.p99Ms - idle.p99Ms,
      [FIGURES.changingChange.name]: changing.slowestChangeMs,
      [FIGURES.expensive.name]: percentile(expensiveMs, 0.5),
    };
  };
  return async () => {
    const worst: Record<string, number> = {};
    for (const one of app.cases) {
      const sample = await measure(one);
      const values = Object.values(sample).map((ms) => ms.toFixed(1));
      context.progress(`${one.name}: ${values.join(", ")} ms`);
      for (const [name, value] of Object.entries(sample))
        worst[name] = Math.max(worst[name] ?? value, value);
    }
    return worst;
  };
}

class QuietApp {
  readonly #edge: Host;
  readonly #clients: Clients;
  #revision = 0;

  constructor(edge: Host) {
    this.#edge = edge;
    this.#clients = new Clients(edge);
  }

  async measure(durationMs: number): Promise<{ p99Ms: number; slowestChangeMs: number }> {
    const [latenciesMs, changesMs] = await Promise.all([
      repeat(durationMs, 200, () => this.#clients.time(QUIET_REQUEST)),
      repeat(durationMs, 5, () => this.#timeChange()),
    ]);
    return { p99Ms: percentile(latenciesMs, 0.99), slowestChangeMs: Math.max(...changesMs) };
  }

  /** Returns the time from the start of an API call until a response shows its effect. */
  async #timeChange(): Promise<number> {
    const revision = (this.#revision += 1);
    const startMs = performance.now();
    const body = JSON.stringify({ settings: { response_headers: { "x-revision": revision } } });
    // The expensive app uses the host's one API connection, in which this call must not queue.
    const url = `http://127.0.0.1:${this.#edge.apiPort}/v1/apps/quiet`;
    const response = await fetch(url, { method: "PUT", headers: ADMIN_JSON_HEADERS, body });
    const text = await response.text();
    if (!response.ok) throw new Error(`the quiet app's change got ${response.status}: ${text}`);
    const current = async () =>
      Number((await this.#clients.send(QUIET_REQUEST)).headers.get("x-revision"));
    while (!((await current()) >= revision)) await sleep(1);
    return performance.now() - startMs;
  }
}

/** Keep-alive connections to the edge. A request never waits for a free one. */
class Clients {
  readonly #port: number;
  readonly #idle: TestClient[] = [];

  constructor({ httpPort }: Host) {
    this.#port = httpPort;
  }

  /** Throws unless the request reaches a machine, because a rejected request would cost less. */
  async send(request: Buffer): Promise<TestResponse> {
    const client = this.#idle.shift() ?? (await TestClient.connect(this.#port));
    client.write(request);
    const response = await client.response();
    if (response.status !== 200)
      throw new Error(`a request got ${response.status}: ${response.body}`);
    this.#idle.push(client);
    return response;
  }

  async time(request: Buffer): Promise<number> {
    const startMs = performance.now();
    await this.send(request);
    return performance.now() - startMs;
  }
}

/**
 * Starts `work` at random times, without waiting for earlier calls, and returns all results. A fixed
 * interval could keep the two apps' requests from ever meeting.
 */
async function repeat<Result>(
  durationMs: number,
  perSecond: number,
  work: () => Promise<Result>,
): Promise<Result[]> {
  const startMs = performance.now();
  const intervalMs = 1_000 / perSecond;
  const calls = Array.from({ length: Math.ceil(durationMs / intervalMs) }, async (_, at) => {
    await sleep(startMs + (at + Math.random()) * intervalMs - performance.now());
    return await work();
  });
  return await Promise.all(calls);
}

const QUIET_REQUEST = Buffer.from("GET / HTTP/1.1\r\nhost: quiet.test\r\n\r\n");
const WARM_UP_MS = 2_000;
