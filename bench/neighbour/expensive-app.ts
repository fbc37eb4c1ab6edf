/**
 * Publishes an app at the limits of an app token, and finds its most expensive settings and request by timing
 * the shapes that the two-customer fuzzer knows. The known worst cases are added whatever the timing selects.
 */
import { createPrng } from "#base/prng.ts";
import { TestClient } from "#proxy/testing/test-client.ts";
import { COSTLY_HEADERS, COSTLY_TARGETS } from "#tests/fuzz/tenants/awkward-requests.ts";
import { largestValues } from "#tests/fuzz/tenants/hostile-settings.ts";
import { Vocabulary } from "#tests/fuzz/tenants/vocabulary.ts";
import { type Host, sleep } from "../support/local-cluster.ts";
import { KNOWN_CASES } from "./known-cases.ts";

/** Settings, their most expensive request, and its latency on an idle edge. */
export interface ExpensiveCase {
  readonly name: string;
  readonly settings: object;
  readonly bytes: Buffer;
  readonly latencyMs: number;
}

export class ExpensiveApp {
  readonly cases: ExpensiveCase[] = [];
  readonly #edge: Host;
  readonly #address: string;
  #settings: object = {};
  #revision = 0;

  private constructor(edge: Host, machinePort: number) {
    this.#edge = edge;
    this.#address = `127.0.0.1:${machinePort}`;
  }

  static async publish(edge: Host, machinePort: number): Promise<ExpensiveApp> {
    const app = new ExpensiveApp(edge, machinePort);
    await edge.put(`hostnames/${HOST}`, { app: APP });
    for (let at = 0; at < MACHINES; at += 1) await app.#putMachine(at);
    const words = new Vocabulary(createPrng(1));
    const others = Object.fromEntries(
      AT_LIMIT.map((name) => [
        name,
        [...largestValues(name, words)].at(name === "rate_limits" ? -1 : 0),
      ]),
    );
    const base = { ...others, ...OTHER_SETTINGS };
    const timed: ExpensiveCase[] = [];
    for (const routes of largestValues("routes", words, base))
      timed.push(await app.#timeCase("the fuzzer's slowest rules", { ...base, routes }, REQUESTS));
    app.cases.push(timed.reduce((one, other) => (other.latencyMs > one.latencyMs ? other : one)));
    for (const { name, routesOf, targets, headers } of KNOWN_CASES) {
      const [routes] = largestValues("routes", words, base, [routesOf]);
      const known = await app.#timeCase(name, { ...base, routes }, requestsOf(targets, headers));
      if (routes === undefined || known.latencyMs === 0)
        throw new Error(`the case with ${name} is rejected; adapt it to the current limits`);
      app.cases.push(known);
    }
    return app;
  }

  async useSettings(settings: object): Promise<void> {
    this.#settings = settings;
    await this.changeSettings();
    await sleep(SETTLE_MS);
  }

  /** Publishes the settings with one changed value, so that every thread must process them again. */
  async changeSettings(): Promise<void> {
    this.#revision += 1;
    const settings = { ...this.#settings, body_timeout_ms: 60_000 + (this.#revision % 10_000) };
    await this.#edge.put(`apps/${APP}`, { settings });
  }

  async changeMachine(): Promise<void> {
    this.#revision += 1;
    await this.#putMachine(this.#revision % MACHINES);
  }

  async #putMachine(at: number): Promise<void> {
    const names = Array.from({ length: SERVICES - 1 }, (_, one) => `s${at}-${one}`);
    const limits = { soft_limit: 1_000 + this.#revision };
    const services = ["web", ...names].map((name) => ({ name, address: this.#address, ...limits }));
    // The preferred regions end with `ams`, so that every other one is tried first.
    const machine = { app: APP, region: "ams", state: "started", services };
    await this.#edge.put(`machines/${`${APP}-${at}-`.padStart(128, "x")}`, machine);
  }

  /** Times every request, and returns the slowest. The best of several tries excludes other causes. */
  async #timeCase(
    name: string,
    settings: object,
    requests: readonly Buffer[],
  ): Promise<ExpensiveCase> {
    await this.useSettings(settings);
    let slowest: ExpensiveCase = { name, settings, bytes: Buffer.alloc(0), latencyMs: 0 };
    for (const bytes of requests) {
      const client = await TestClient.connect(this.#edge.httpPort);
      let latencyMs = Infinity;
      for (let tries = 0; tries < 8 && latencyMs > slowest.latencyMs; tries += 1) {
        const startMs = performance.now();
        client.write(bytes);
        const { headers } = await client.response();
        // A request that the edge responds to itself skips the remaining work.
        const isForwarded =
          headers.get("content-type") === "application/json" && !headers.has("patina-error");
        latencyMs = isForwarded ? Math.min(latencyMs, performance.now() - startMs) : 0;
      }
      if (latencyMs > slowest.latencyMs) slowest = { name, settings, bytes, latencyMs };
      client.socket.destroy();
    }
    return slowest;
  }
}

function requestsOf(targets: readonly string[], headers: typeof COSTLY_HEADERS): Buffer[] {
  return targets.flatMap((target) =>
    headers.map((lines) =>
      Buffer.from(
        [`GET ${target} HTTP/1.1`, `host: ${HOST}`, "p0: v", ...lines, "", ""].join("\r\n"),
      ),
    ),
  );
}

const APP = "expensive";
const HOST = "expensive.apps.test";
const SETTLE_MS = 200;
/** The default quotas allow 1,000 machines with 10,000 services. */
const MACHINES = 1_000;
/** Number of services of each machine. All but one have a name that no other machine has. */
const SERVICES = 10;
/** The settings that get their largest value. `routes` gets the remaining space. */
const AT_LIMIT = [
  "rate_limits",
  "cors",
  "request_headers",
  "response_headers",
  "preferred_regions",
  "required_regions",
  "excluded_regions",
];
const OTHER_SETTINGS = { sticky_header: "p0", compression: true, body_timeout_ms: 60_000 };
const REQUESTS = requestsOf(COSTLY_TARGETS, COSTLY_HEADERS);
