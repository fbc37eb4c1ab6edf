/** Runs the edges of the scale benchmark at one size, and counts their stalls and wrong responses. */
import { mkdirSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { createEdgeKeyFile } from "#proxy/certificates/edge-keys.ts";
import { restoreDatabase } from "#replica/database/backup.ts";
import { globalListeners } from "#tests/support/global-fixture.ts";
import type { ConfigSections } from "#tests/support/host-files.ts";
import { send, until, untilTrue } from "#tests/support/request-fixture.ts";
import type { Host, HostSpec, LocalCluster } from "../support/local-cluster.ts";
import type { BenchContext } from "../support/measure.ts";
import { childrenOf } from "../support/process-figures.ts";
import type { Region } from "./platform-data.ts";

export interface Edge extends Host {
  readonly spec: HostSpec;
  readonly globalGossip: string;
}

interface TestbedOptions {
  readonly cluster: LocalCluster;
  readonly context: BenchContext;
  /** Number of apps in each region. */
  readonly apps: number;
  readonly machinePort: number;
}

/** The longest wait for anything, which includes loading a large database on a busy computer. */
export const WAIT_MS = 1_200_000;

export class Testbed {
  readonly options: TestbedOptions;
  readonly faults = { stalls: 0, "outdated responses": 0 };
  readonly #keyFile: string;
  readonly #startMs = performance.now();
  #deploys = 0;

  constructor(options: TestbedOptions) {
    this.options = options;
    this.#keyFile = join(options.cluster.folder, "edge.key");
    createEdgeKeyFile(this.#keyFile);
  }

  progress(text: string): void {
    const seconds = Math.round((performance.now() - this.#startMs) / 1_000);
    this.options.context.progress(`${this.options.apps} apps, ${seconds} s: ${text}`);
  }

  databaseOf(name: string, cluster: "regional" | "global"): string {
    const directory = join(this.options.cluster.folder, name);
    mkdirSync(directory, { recursive: true });
    return join(directory, `${cluster}.db`);
  }

  /** Copies one edge's database to another, with a new actor ID. */
  async copyDatabase(from: string, to: string, cluster: "regional" | "global"): Promise<void> {
    const source = { kind: "file", path: this.databaseOf(from, cluster) } as const;
    await restoreDatabase({
      source,
      target: this.databaseOf(to, cluster),
      identity: { kind: "new" },
    });
  }

  /** Starts an edge that joins the global cluster of `peers`, and those in its region. */
  async start(name: string, region: Region, peers: readonly Edge[]): Promise<Edge> {
    const [{ section, gossipPort } = { section: {}, gossipPort: 0 }] = await globalListeners(1);
    const bootstrap = peers.map(({ globalGossip }) => globalGossip);
    const gossip = { ...(Reflect.get(section, "gossip") as object), bootstrap };
    const spec = {
      ...this.specOf(name, region, {
        global: { ...section, gossip, db: { path: this.databaseOf(name, "global") } },
        certificates: { edge_key_file: this.#keyFile },
      }),
      bootstrap: peers.filter((peer) => peer.spec.config?.["replica"]?.["region"] === region),
    };
    return {
      ...(await this.options.cluster.start(spec)),
      spec,
      globalGossip: `127.0.0.1:${gossipPort}`,
    };
  }

  /** Describes an edge without peers. It has the default watchdog limits and write rate limit. */
  specOf(name: string, region: Region, config: ConfigSections = {}): HostSpec {
    const onLog = (line: string): void => {
      if (!/"event":"(?:loop-stalled|loop-crashed|edge-bounced)"/.test(line)) return;
      this.faults.stalls += 1;
      this.progress(`${name}: ${line.slice(0, 2_000)}`);
    };
    const db = { path: this.databaseOf(name, "regional") };
    const replica = { region, brake: { enabled: true } };
    return { name, kind: "edge", bootstrap: [], onLog, config: { db, replica, ...config } };
  }

  /** Publishes a new app with a setting, a machine and a hostname, and returns its ID. */
  async deploy(edge: Host): Promise<string> {
    const app = `new-${++this.#deploys}`;
    const services = [{ name: "web", address: `127.0.0.1:${this.options.machinePort}` }];
    await edge.put(`apps/${app}`, { settings: { response_headers: { "x-app": app } } });
    await edge.put(`machines/${app}`, { app, state: "started", services });
    await edge.put(`hostnames/${app}.test`, { app });
    return app;
  }

  /** Counts an outdated response unless an app's first response has this status. */
  async expectStatus(edge: Host, app: string, expected: number): Promise<void> {
    const status = await statusOf(edge, app);
    if (status === expected) return;
    this.faults["outdated responses"] += 1;
    this.progress(`${edge.name} responded to ${app} with ${status} instead of ${expected}`);
  }
}

export async function statusOf(edge: Host, app: string): Promise<number> {
  return (await send(edge.httpPort, "/", { headers: { host: `${app}.test` } })).status;
}

export function untilStatus(edge: Host, app: string, status = 200): Promise<void> {
  const pace = { limitMs: WAIT_MS, pauseMs: 5, pauseMaxMs: 20 };
  return untilTrue(async () => (await statusOf(edge, app)) === status, pace);
}

export function untilReady({ name, metricsPort }: Host): Promise<void> {
  const isReady = async () =>
    (await send(metricsPort, "/readyz", { limitMs: WAIT_MS })).status === 200;
  return until(`${name} is ready`, isReady, WAIT_MS);
}

/** Returns the CPU time in ms that the edges' threads use during `work`. `names` selects threads. */
export async function cpuDuring(
  edges: readonly Host[],
  work: () => Promise<unknown>,
  names = /./,
): Promise<number> {
  const before = threadTimes(edges, names);
  await work();
  return threadTimes(edges, names)
    .entries()
    .reduce((sum, [thread, ms]) => sum + ms - (before.get(thread) ?? 0), 0);
}

/** Reads the scheduler's figures, because the process's own have a resolution of 10 ms. */
function threadTimes(edges: readonly Host[], names: RegExp): Map<string, number> {
  const times = new Map<string, number>();
  for (const pid of edges.flatMap((edge) => childrenOf(edge.pid).slice(0, 1))) {
    for (const thread of readdirSync(`/proc/${pid}/task`)) {
      const read = (file: string) => readFileSync(`/proc/${pid}/task/${thread}/${file}`, "utf8");
      try {
        if (names.test(read("comm"))) times.set(thread, Number.parseInt(read("schedstat")) / 1e6);
      } catch (error) {
        // A query thread exits when it has been idle.
        if (!["ENOENT", "ESRCH"].includes((error as NodeJS.ErrnoException).code ?? "")) throw error;
      }
    }
  }
  return times;
}
