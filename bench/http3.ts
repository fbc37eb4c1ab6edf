/**
 * Compares HTTP/3 with Caddy's. Both proxies use one thread on the same core, have the same ECDSA
 * certificate, write no access log, and forward to the same upstream over HTTP/1.1. The client is quic-go,
 * which shares another core with the upstream. The proxies alternate in short rounds, and CPU is the
 * time of the whole process tree.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { freePorts } from "#cli/demo/ports.ts";
import { Http3Client, type LoadOptions } from "#tests/peers/http3/clients.ts";
import { findPeerProblem } from "#tests/support/peer-catalog.ts";
import { LocalCluster, sleep } from "./support/local-cluster.ts";
import type { Bench, BenchContext, Sample } from "./support/measure.ts";
import { findRivals } from "./proxy/installed.ts";
import { LOAD_CORE, PROXY_CORE, pinSelf, pinnedTo } from "./proxy/pinning.ts";
import { startCpuMeter, treeMemoryKiB } from "./proxy/process-tree.ts";
import { start, startUntilLine } from "./proxy/programs.ts";

interface Case extends Pick<LoadOptions, "connections" | "streams" | "perConnect"> {
  readonly name: string;
  readonly path: string;
  readonly bodyBytes: number;
  /** Number of requests in one round. */
  readonly requests: number;
  /** Target for Patina's CPU time, as a multiple of Caddy's. */
  readonly ratioMax?: number;
}

interface Proxy {
  readonly name: "Patina" | "Caddy";
  readonly port: number;
  readonly pid: number;
}

const SMALL = { path: "/1k", bodyBytes: 1024 };
const CASES: readonly Case[] = [
  { name: "1 KiB request", ...SMALL, connections: 16, streams: 4, requests: 4000, ratioMax: 0.4 },
  {
    name: "1 MiB response",
    path: "/1m",
    bodyBytes: 2 ** 20,
    connections: 4,
    streams: 1,
    requests: 50,
  },
  {
    name: "new connection",
    ...SMALL,
    connections: 8,
    streams: 1,
    perConnect: 1,
    requests: 200,
  },
];
const MEMORY = "memory per idle connection";

/** Flags, with their defaults: `--rounds 2` for each proxy in each run. */
export const bench: Bench = {
  about: "CPU per HTTP/3 request and connection against Caddy, and memory per idle connection",
  defaultRuns: 3,
  figures: [
    ...CASES.map((one) => ({
      name: cpuOf(one, "Patina / Caddy"),
      unit: "x",
      ...(one.ratioMax !== undefined && { target: { atMost: one.ratioMax } }),
    })),
    { name: `${MEMORY}, Patina`, unit: "KiB", target: { atMost: 64 } },
    { name: `${MEMORY}, Caddy`, unit: "KiB" },
    ...CASES.flatMap((one) =>
      ["Patina", "Caddy"].map((name) => ({ name: cpuOf(one, name), unit: "us" })),
    ),
  ],
  run,
};

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const { stack, runs, flags, steal, note, progress } = context;
  const problem = findPeerProblem("quic-go");
  if (problem !== null) throw new Error(problem);
  const cluster = await LocalCluster.create(context);
  const script = join(import.meta.dirname, "proxy", "upstream.ts");
  const { line } = await startUntilLine([process.execPath, script], { stack, cores: LOAD_CORE });
  const stage = { cluster, stack, upstream: `127.0.0.1:${line}` };
  const proxies = [await startPatina(stage)];
  if (findRivals(["caddy"], note).length > 0) proxies.push(await startCaddy(stage));
  pinSelf();
  const client = stack.use(new Http3Client("quic-go"));
  progress("warming up");
  const rounds = Number(flags.get("rounds") ?? 2);
  for (const proxy of proxies) {
    // V8 needs tens of thousands of requests to finish optimizing. Caddy is compiled in advance.
    for (let left = proxy.name === "Patina" ? WARM_UP_ROUNDS : 1; left > 0; left--) {
      for (const one of CASES) await sendRequests(client, proxy, one);
    }
  }
  const samples: Record<string, number>[] = [];
  for (let index = 0; index < runs; index++) {
    const figures = [];
    for (const one of CASES)
      figures.push(await steal.measure(() => measureCpu({ client, proxies, rounds }, one)));
    samples.push(Object.assign({}, ...figures));
  }
  progress("measuring idle connections");
  const memory = await measureMemory(client, proxies);
  yield* samples.map((sample) => ({ ...sample, ...memory }));
}

async function measureCpu(
  { client, proxies, rounds }: { client: Http3Client; proxies: readonly Proxy[]; rounds: number },
  one: Case,
): Promise<Sample> {
  const totalUs = { Patina: 0, Caddy: 0 };
  for (let round = 0; round < rounds; round++) {
    for (const proxy of round % 2 === 0 ? proxies : proxies.toReversed()) {
      const readCpuMs = startCpuMeter(proxy.pid);
      await sendRequests(client, proxy, one);
      totalUs[proxy.name] += readCpuMs() * 1000;
    }
  }
  const figures = proxies.map(({ name }) => [
    cpuOf(one, name),
    totalUs[name] / rounds / one.requests,
  ]);
  if (proxies.length > 1)
    figures.push([cpuOf(one, "Patina / Caddy"), totalUs.Patina / totalUs.Caddy]);
  return Object.fromEntries(figures) as Sample;
}

/**
 * Measures the growth of resident memory for connections that have each served one request. The first
 * batch is not counted, because it reuses the memory that the earlier load has freed.
 */
async function measureMemory(client: Http3Client, proxies: readonly Proxy[]): Promise<Sample> {
  const figures: Record<string, number> = {};
  for (const proxy of proxies) {
    const openIdle = async (requests: number): Promise<number> => {
      const load = { ...SMALL, connections: 8, streams: 1, perConnect: 1, requests };
      await sendRequests(client, proxy, { ...load, shouldKeepOpen: true });
      return treeMemoryKiB(proxy.pid);
    };
    const beforeKiB = await openIdle(IDLE_CONNECTIONS / 2);
    figures[`${MEMORY}, ${proxy.name}`] =
      ((await openIdle(IDLE_CONNECTIONS)) - beforeKiB) / IDLE_CONNECTIONS;
  }
  return figures;
}

/** Throws unless every request gets its complete response. */
async function sendRequests(
  client: Http3Client,
  { name, port }: Proxy,
  load: Omit<Case, "name" | "ratioMax"> & Pick<LoadOptions, "shouldKeepOpen">,
): Promise<void> {
  const { outcomes } = await (await client.startLoad({ ...load, port, serverName: HOST })).finish();
  if (outcomes[`200 ${load.bodyBytes}`] === load.requests) return;
  throw new Error(`requests to ${name} failed: ${JSON.stringify(outcomes)}`);
}

interface Stage {
  readonly cluster: LocalCluster;
  readonly stack: AsyncDisposableStack;
  readonly upstream: string;
}

async function startPatina({ cluster, upstream }: Stage): Promise<Proxy> {
  const [port = 0] = await freePorts(1);
  const [cert_file, key_file] = certificateFiles(cluster);
  const tls = { addr: `127.0.0.1:${port}`, certificates: [{ cert_file, key_file }] };
  // All clients have the same address, and a closed loop saturates the core on purpose.
  const proxy = {
    http3: true,
    tls,
    connections_per_client_max: 10_000,
    overload: { loop_delay_ms: 0 },
  };
  const launcher = pinnedTo(PROXY_CORE);
  const host = await cluster.start({
    name: "edge",
    kind: "edge",
    bootstrap: [],
    launcher,
    config: { proxy },
  });
  await host.ready();
  const services = [{ name: "web", address: upstream, soft_limit: 1000, hard_limit: 1000 }];
  await host.put("machines/m", { app: "app", region: "lo", state: "started", services });
  await host.put(`hostnames/${HOST}`, { app: "app" });
  await sleep(SETTLE_MS);
  return { name: "Patina", port, pid: host.pid };
}

async function startCaddy({ cluster, stack, upstream }: Stage): Promise<Proxy> {
  const [port = 0] = await freePorts(1);
  const { folder } = cluster;
  const file = join(folder, "Caddyfile");
  const config = `{
    admin off
    auto_https off
    default_bind 127.0.0.1
    default_sni ${HOST}
  }
  https://${HOST}:${port} {
    tls ${certificateFiles(cluster).join(" ")}
    reverse_proxy ${upstream} {
      transport http {
        keepalive_idle_conns_per_host 128
        compression off
      }
    }
  }\n`;
  writeFileSync(file, config);
  const env = { GOMAXPROCS: "1", XDG_DATA_HOME: folder, XDG_CONFIG_HOME: folder };
  const command = ["caddy", "run", "--adapter", "caddyfile", "--config", file];
  const child = start(command, { stack, cores: PROXY_CORE, env, stderr: "ignore" });
  // Caddy's graceful shutdown waits for clients that have already exited.
  stack.defer(() => void child.kill("SIGKILL"));
  await sleep(SETTLE_MS);
  return { name: "Caddy", port, pid: child.pid ?? 0 };
}

function certificateFiles({ folder }: LocalCluster): string[] {
  return [join(folder, "server.pem"), join(folder, "server.key")];
}

function cpuOf({ name }: Case, proxy: string): string {
  return `CPU per ${name}, ${proxy}`;
}

const HOST = "127.0.0.1";
const WARM_UP_ROUNDS = 6;
const IDLE_CONNECTIONS = 2000;
const SETTLE_MS = 2000;
