/** Generates the visitors' requests, and sends each one when it is due, whatever happened to earlier ones. */
import { Agent, request } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { createPrng } from "#base/prng.ts";
import { PORTS } from "#tests/network/lab/host.ts";
import { createZipf, hostnameOf } from "../platform/workload.ts";
import type { Testbed } from "./testbed.ts";
import { type Region, REGIONS, regionsOf } from "./topology.ts";

export interface Visit {
  /** Time relative to the fault. It is negative before the fault. */
  readonly dueMs: number;
  /** Region of the edge that receives the request. */
  readonly from: Region;
  readonly app: number;
  readonly method: "GET" | "POST";
}

/** The machine that served a request, or the reason why none did. */
export type Reply =
  | { readonly failure: null; readonly machine: string; readonly region: string }
  | { readonly failure: string };

export type Outcome = Visit & Reply & { readonly latencyMs: number };

/** Requests per second that each region's edge receives. */
export const REQUESTS_PER_SECOND = 100;
/** Time after which a visitor abandons a request. */
export const CLIENT_TIMEOUT_MS = 10_000;

/** Returns the requests between two times. The same arguments give the same requests. */
export function planVisits(plan: {
  readonly seed: number;
  readonly apps: number;
  readonly fromMs: number;
  readonly untilMs: number;
}): Visit[] {
  const prng = createPrng(plan.seed);
  const zipf = createZipf(plan.apps);
  const visits: Visit[] = [];
  const stepMs = 1_000 / (REQUESTS_PER_SECOND * REGIONS.length);
  for (let index = 0; plan.fromMs + index * stepMs < plan.untilMs; index++) {
    const from = REGIONS[index % REGIONS.length]!;
    let app = zipf(prng.next());
    while (regionsOf(app, from)[0] !== from && prng.next() >= REMOTE_WEIGHT)
      app = zipf(prng.next());
    const method = prng.next() < POST_SHARE ? "POST" : "GET";
    visits.push({ dueMs: plan.fromMs + index * stepMs, from, app, method });
  }
  return visits;
}

/** The visitors' keep-alive connections to the edges. */
export class Visitors implements Disposable {
  readonly #testbed: Testbed;
  readonly #agent = new Agent({ keepAlive: true });
  #isClosed = false;

  constructor(testbed: Testbed) {
    this.#testbed = testbed;
  }

  /** Sends the requests relative to `faultAtMs`. Resolves with their pending outcomes after the last. */
  async play(visits: readonly Visit[], faultAtMs: number): Promise<Promise<Outcome>[]> {
    const outcomes: Promise<Outcome>[] = [];
    for (const visit of visits) {
      const dueAtMs = faultAtMs + visit.dueMs;
      const waitMs = dueAtMs - performance.now();
      if (waitMs > 0) await sleep(Math.ceil(waitMs));
      outcomes.push(
        this.send(visit).then((reply) => ({
          ...visit,
          ...reply,
          latencyMs: performance.now() - dueAtMs,
        })),
      );
    }
    return outcomes;
  }

  /** Sends a request. As in a browser, a GET is retried if a reused connection closes without a response. */
  async send(visit: Omit<Visit, "dueMs">, timeoutMs = CLIENT_TIMEOUT_MS): Promise<Reply> {
    const deadlineMs = performance.now() + timeoutMs;
    const reply = await this.#attempt(visit, timeoutMs);
    if (reply.failure !== CLOSED || visit.method !== "GET" || this.#isClosed) return reply;
    return await this.#attempt(visit, Math.max(1, deadlineMs - performance.now()));
  }

  [Symbol.dispose](): void {
    this.#isClosed = true;
    this.#agent.destroy();
  }

  #attempt({ from, app, method }: Omit<Visit, "dueMs">, timeoutMs: number): Promise<Reply> {
    const { promise, resolve } = Promise.withResolvers<Reply>();
    const outgoing = request({
      agent: this.#agent,
      host: this.#testbed.edge(from).managementIp,
      port: PORTS.http,
      method,
      headers: { host: hostnameOf(app) },
    });
    const timer = setTimeout(() => {
      resolve({ failure: "timeout" });
      outgoing.destroy();
    }, timeoutMs);
    outgoing.on("error", ({ code = "error" }: NodeJS.ErrnoException) =>
      resolve({ failure: outgoing.reusedSocket && code === "ECONNRESET" ? CLOSED : code }),
    );
    outgoing.on("response", (response) => {
      const { statusCode, headers } = response;
      response.on("error", () => resolve({ failure: "truncated response" }));
      response.resume().on("end", () => {
        const [machine, region] = [String(headers["x-machine"]), String(headers["x-region"])];
        if (statusCode !== 200) resolve({ failure: `status ${statusCode}` });
        else if (headers["x-app"] !== String(app))
          resolve({ failure: "status 200 not from the app" });
        else resolve({ failure: null, machine, region });
      });
    });
    outgoing.end(method === "POST" ? BODY : undefined);
    return promise.finally(() => clearTimeout(timer));
  }
}

/** Popularity of an app in a region that does not run it, relative to a region that does. */
const REMOTE_WEIGHT = 0.25;
const POST_SHARE = 0.1;
const BODY = "x".repeat(200);
const CLOSED = "connection closed";
