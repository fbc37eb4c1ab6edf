/** Runs the real edges of the two-customer fuzzer, and calls their APIs. */
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { TestStack } from "#proxy/testing/test-stack.ts";
import { Cluster, type HostOptions, type TestHost } from "../../support/cluster-fixture.ts";
import { globalListeners } from "../../support/global-fixture.ts";
import { send, type TestResponse, until } from "../../support/request-fixture.ts";
import {
  countingEnvironment,
  takeStepsOf,
  type SharedThread,
  type Steps,
} from "../step-counter.ts";

/** The first region has the protected apps. With two regions, each has its own cluster. */
export const REGIONS = ["ams", "syd"] as const;
export const ADMIN = "the-token-of-the-operator";

/** With two regions, changes take longer to cross than requests, and each edge has several threads. */
const GOSSIP_RTT_MS = 120;
const THREADS = 3;

export interface ApiCall {
  readonly method: "GET" | "PUT" | "PATCH" | "POST" | "DELETE";
  /** The path below `/v1/`. */
  readonly path: string;
  readonly body?: unknown;
}

export class Platform {
  readonly edges: readonly TestHost[];
  /** The number of proxy threads of each edge. */
  readonly threads: number;
  readonly #stepsDirectory: string;

  private constructor(edges: readonly TestHost[], threads: number, stepsDirectory: string) {
    this.edges = edges;
    this.threads = threads;
    this.#stepsDirectory = stepsDirectory;
  }

  static async start(stack: TestStack, regions: 1 | 2): Promise<Platform> {
    const directory = mkdtempSync(join(tmpdir(), "patina-steps-"));
    stack.defer(() => rmSync(directory, { recursive: true, force: true }));
    const threads = regions === 1 ? 1 : THREADS;
    const globals = regions === 1 ? [] : await globalListeners(regions);
    const gossipDelays = Object.fromEntries(
      globals.map(({ gossipPort }) => [`127.0.0.1:${gossipPort}`, GOSSIP_RTT_MS]),
    );
    const hosts = REGIONS.slice(0, regions).map((region, at): HostOptions => {
      const global = globals[at]?.section;
      const config = {
        replica: { region },
        api: { authz: { "bearer-token": ADMIN } },
        // Load shedding depends on the host's load, and would make the responses unpredictable.
        proxy: { overload: { loop_delay_ms: 0 }, drain_wait_ms: 0, threads },
        ...(global && { global, fault: { enabled: true, udp_rtt_ms: gossipDelays } }),
      };
      const env = countingEnvironment(directory);
      return { name: region, kind: "edge", config, env };
    });
    const cluster = await Cluster.create(hosts);
    stack.defer(() => cluster.close());
    await cluster.start(...hosts.map(({ name }) => name));
    const edges = hosts.map(({ name }) => cluster.host(name));
    for (const edge of edges) {
      const status = () => callApi(edge, ADMIN, { method: "GET", path: "status" });
      await until("the API listens", async () => (await status()).status === 200);
      // On Node's sockets, a run would pass without testing the addon.
      if (edge.log.some(({ event }) => event === "sockets-addon-unusable")) {
        throw new Error(`an edge cannot load the sockets addon:\n${edge.tail()}`);
      }
    }
    return new Platform(edges, threads, directory);
  }

  /** The edge of the region that has the protected apps. */
  get home(): TestHost {
    return this.edges[0] as TestHost;
  }

  takeSteps(thread: SharedThread): Promise<Steps> {
    return takeStepsOf(this.#stepsDirectory, thread);
  }
}

export function callApi(edge: TestHost, token: string, call: ApiCall): Promise<TestResponse> {
  const { method, path, body } = call;
  const headers = { authorization: `Bearer ${token}` };
  const json = body === undefined ? {} : { body: JSON.stringify(body) };
  return send(edge.ports.api, `/v1/${path}`, { method, headers, ...json });
}

/** Calls the API with the admin token, and throws unless the call succeeds. */
export async function asOperator(edge: TestHost, call: ApiCall): Promise<TestResponse> {
  const response = await callApi(edge, ADMIN, call);
  if (response.status < 300) return response;
  throw new Error(`${call.method} ${call.path}: ${response.status} ${response.text}`);
}

/** Waits until the edge's routing table has every write to its own API. */
export async function settle(edge: TestHost): Promise<void> {
  // Even a write that changes nothing reports the replica's latest version.
  const { headers } = await callApi(edge, ADMIN, { method: "DELETE", path: "hostnames/none.test" });
  const path = `wait?timeout=120&version=${String(headers["patina-version"])}`;
  await asOperator(edge, { method: "GET", path });
}

/** Starts a server that accepts the largest request heads, and returns its address. */
export async function serve(
  stack: TestStack,
  ip: string,
  listener: RequestListener,
): Promise<string> {
  const server = createServer({ maxHeaderSize: 2 ** 17, keepAliveTimeout: 0 }, listener);
  stack.defer(() => server.close().closeAllConnections());
  await once(server.listen(0, ip), "listening");
  return `${ip}:${(server.address() as AddressInfo).port}`;
}
