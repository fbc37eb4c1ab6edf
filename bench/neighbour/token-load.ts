/**
 * Measures how much the API calls of one app's token delay another app's deploys. Both tokens have the
 * default quotas. A deploy publishes a machine, waits until the edge routes to it, and removes it.
 */
import { Pool } from "undici";
import { get, send, until, untilTrue } from "#tests/support/request-fixture.ts";
import { ADMIN_TOKEN } from "../support/admin-token.ts";
import { type Host, type LocalCluster, machineOn, sleep } from "../support/local-cluster.ts";
import { type BenchContext, percentile, type Sample } from "../support/measure.ts";
import { EXPENSIVE_WRITES, manyRules } from "./known-cases.ts";

export const TOKEN_FIGURES = {
  idle: { name: "median deploy next to an idle token", unit: "ms" },
  idleMax: { name: "slowest deploy next to an idle token", unit: "ms" },
  polled: { name: "median deploy next to eight polling clients", unit: "ms" },
  polledMax: {
    name: "slowest deploy next to eight polling clients",
    unit: "ms",
    target: { atMost: 100 },
  },
  writeMax: {
    name: "slowest deploy during an expensive settings write",
    unit: "ms",
    target: { atMost: 100 },
  },
  compileMax: {
    name: "slowest deploy while a request compiles the largest settings",
    unit: "ms",
    target: { atMost: 100 },
  },
} as const;

export class TokenLoad {
  readonly #context: BenchContext;
  readonly #edge: Host;
  readonly #machinePort: number;
  readonly #api: Pool;
  readonly #tokens = { admin: ADMIN_TOKEN, quiet: "", large: "" };
  #revision = 0;

  private constructor(context: BenchContext, edge: Host, machinePort: number) {
    this.#context = context;
    this.#edge = edge;
    this.#machinePort = machinePort;
    this.#api = new Pool(`http://127.0.0.1:${edge.apiPort}`);
    context.stack.defer(() => this.#api.destroy());
  }

  static async start(context: BenchContext, cluster: LocalCluster, machinePort: number) {
    const edge = await cluster.start({
      name: "tokens",
      kind: "edge",
      bootstrap: [],
      code: context.flags.get("code"),
    });
    await edge.ready();
    await until(
      "the API listens",
      async () => (await get(edge.apiPort, "/v1/status")).status === 401,
    );
    const load = new TokenLoad(context, edge, machinePort);
    for (const app of ["quiet", "large"])
      await load.#call("admin", `PUT hostnames/${app}.test`, { app });
    for (let at = 0; at < MACHINES; at += 1) {
      const services = Array.from({ length: SERVICES }, (_, one) => ({
        name: `s${one}`,
        address: `127.0.0.1:${machinePort}`,
      }));
      const machine = { app: "large", region: "lo", state: "started", services };
      await load.#call("admin", `PUT machines/large-${at}`, machine);
    }
    // A token can use another app's address only if an admin has published its app there.
    await load.#call("admin", "PUT machines/quiet-0", machineOn(machinePort, "quiet"));
    await load.#renewToken("quiet");
    await load.#deployDuring(sleep(WARM_UP_MS));
    return load;
  }

  async measureIdle(durationMs: number): Promise<Sample> {
    const timesMs = await this.#deployDuring(sleep(durationMs));
    return {
      [TOKEN_FIGURES.idle.name]: percentile(timesMs, 0.5),
      [TOKEN_FIGURES.idleMax.name]: Math.max(...timesMs),
    };
  }

  /** The clients poll the app's machines, and then its settings. The result is the worse of the two. */
  async measureReads(durationMs: number): Promise<Sample> {
    await this.#renewToken("large");
    await this.#call("large", "PUT apps/large", { settings: { routes: manyRules(0) } });
    const phases: number[][] = [];
    for (const route of ["GET machines?app=large", "GET apps/large"]) {
      const endMs = performance.now() + durationMs;
      const clients = Array.from({ length: POLLING_CLIENTS }, async () => {
        while (performance.now() < endMs) await this.#call("large", route);
      });
      phases.push(await this.#deployDuring(Promise.all(clients), route));
    }
    return {
      [TOKEN_FIGURES.polled.name]: Math.max(...phases.map((one) => percentile(one, 0.5))),
      [TOKEN_FIGURES.polledMax.name]: Math.max(...phases.flat()),
    };
  }

  async measureWrites(): Promise<Sample> {
    // A new token has its full write quota.
    await this.#renewToken("large");
    const timesMs: number[] = [];
    for (const { name, method, bodyOf, status } of EXPENSIVE_WRITES) {
      const write = this.#call("large", `${method} apps/large`, bodyOf(++this.#revision), status);
      const settled = write.then(() => sleep(SETTLE_MS));
      timesMs.push(...(await this.#deployDuring(settled, name)));
    }
    return {
      [TOKEN_FIGURES.writeMax.name]: Math.max(...timesMs),
      [TOKEN_FIGURES.compileMax.name]: await this.#measureFirstRequest(),
    };
  }

  /** A proxy thread compiles an app's settings for the first request after they have changed. */
  async #measureFirstRequest(): Promise<number> {
    await this.#call("large", "PUT apps/large", {
      settings: { routes: manyRules(++this.#revision) },
    });
    await sleep(SETTLE_MS);
    const response = send(this.#edge.httpPort, "/", { headers: { host: "large.test" } });
    const timesMs = await this.#deployDuring(response, "the first request");
    const { status, text } = await response;
    if (status !== 200) throw new Error(`the large app's request got ${status}: ${text}`);
    return Math.max(...timesMs);
  }

  /** Deploys repeatedly until `work` has finished, and returns the duration of each deploy. */
  async #deployDuring(work: Promise<unknown>, name = "idle"): Promise<number[]> {
    const timesMs: number[] = [];
    const finished = new AbortController();
    const deploy = async (): Promise<void> => {
      while (!finished.signal.aborted) {
        timesMs.push(await this.#timeDeploy());
        await sleep(PAUSE_MS);
      }
    };
    await Promise.all([work.finally(() => finished.abort()), deploy()]);
    const median = percentile(timesMs, 0.5);
    const slowest = Math.max(...timesMs);
    this.#context.progress(`${name}: ${median.toFixed(1)}, at most ${slowest.toFixed(1)} ms`);
    return timesMs;
  }

  async #timeDeploy(): Promise<number> {
    const id = `quiet-${++this.#revision}`;
    const headers = { host: "quiet.test", "fly-force-instance-id": id };
    const startMs = performance.now();
    await this.#call("quiet", `PUT machines/${id}`, machineOn(this.#machinePort, "quiet"));
    await untilTrue(
      async () => (await send(this.#edge.httpPort, "/", { headers })).status === 200,
      { pauseMs: 1, limitMs: 10_000 },
    );
    await this.#call("quiet", `DELETE machines/${id}`);
    return performance.now() - startMs;
  }

  async #renewToken(app: "quiet" | "large"): Promise<void> {
    const grant = {
      name: `t${++this.#revision}`,
      scope: "app",
      app,
      networks: ["127.0.0.1"],
      loopback_ports: [String(this.#machinePort)],
    };
    const text = await this.#call("admin", "POST tokens", { ...grant, settings_bytes_max: null });
    this.#tokens[app] = (JSON.parse(text) as { token: string }).token;
  }

  async #call(user: "admin" | "quiet" | "large", route: string, body?: unknown, status = 200) {
    const [method = "", path = ""] = route.split(" ");
    const response = await this.#api.request({
      method,
      path: `/v1/${path}`,
      headers: {
        authorization: `Bearer ${this.#tokens[user]}`,
        "content-type": "application/json",
      },
      body: body === undefined ? null : JSON.stringify(body),
    });
    const text = await response.body.text();
    if (response.statusCode === status) return text;
    throw new Error(`${route} got ${response.statusCode} instead of ${status}: ${text}`);
  }
}

/** The default quotas allow 1,000 machines with 10,000 services. */
const MACHINES = 1_000;
const SERVICES = 10;
const POLLING_CLIENTS = 8;
/** Keeps the deploys within the token's write quota. */
const PAUSE_MS = 5;
/** Includes the work that follows a write's response, such as that of the table thread. */
const SETTLE_MS = 500;
const WARM_UP_MS = 1_000;
