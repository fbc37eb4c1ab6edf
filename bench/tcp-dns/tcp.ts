/**
 * Compares TCP services with HAProxy in TCP mode and with nginx's stream module. The proxies share one
 * core, and the clients and the machine share another. For round trips, the proxies take turns.
 * CPU is the time of the whole process tree. Memory is measured last, and each run keeps its
 * connections open.
 */
import { execFileSync } from "node:child_process";
import type { Socket } from "node:net";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { LocalCluster, sleep } from "../support/local-cluster.ts";
import type { Bench, BenchContext, Sample } from "../support/measure.ts";
import { closeAll, openAll } from "../proxy/idle-connections.ts";
import { has } from "../proxy/installed.ts";
import { LOAD_CORE, pinSelf } from "../proxy/pinning.ts";
import { idleShareOf, startCpuMeter, treeMemoryKiB } from "../proxy/process-tree.ts";
import { outputOf, startUntilLine } from "../proxy/programs.ts";
import { byTurns } from "../proxy/turns.ts";
import { openEchoed, startProxies, twoPorts, type Ports, type TcpProxy } from "./tcp-proxies.ts";

const BULK_RATIO = "TCP bulk throughput, Patina / HAProxy";
const HAPROXY_RATIO = "CPU per 64-byte round trip, Patina / HAProxy";
const NGINX_RATIO = "CPU per 64-byte round trip, Patina / nginx";
const MEMORY = "memory per idle TCP connection";
const NAMES = ["patina", "haproxy", "nginx"];

/** Flags, with their defaults: `--seconds 2` for each proxy in each run. */
export const bench: Bench = {
  about: "TCP throughput, CPU per message and memory per connection, against HAProxy and nginx",
  figures: [
    { name: BULK_RATIO, unit: "x", target: { atLeast: 1 } },
    { name: HAPROXY_RATIO, unit: "x", target: { atMost: 1.2 } },
    { name: NGINX_RATIO, unit: "x" },
    { name: MEMORY, unit: "KiB", target: { atMost: 8 } },
    ...NAMES.map((name) => ({ name: throughputOf(name), unit: "MB/s" })),
    ...NAMES.map((name) => ({ name: roundTripOf(name), unit: "us" })),
  ],
  run,
};

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const { stack, runs, flags, steal, note, progress } = context;
  if (!has("cc", "--version")) {
    return note("skipping TCP: its load generator needs a C compiler");
  }
  const seconds = Number(flags.get("seconds") ?? 2);
  const cluster = await LocalCluster.create(context);
  const program = join(cluster.folder, "tcp-load");
  execFileSync("cc", ["-O2", "-Wall", "-Wextra", "-o", program, SOURCE]);
  const machine = await twoPorts();
  const serve = [program, "serve", String(machine.echo), String(machine.bulk)];
  await startUntilLine(serve, { stack, cores: LOAD_CORE });
  const proxies = await startProxies({ context, cluster, machine });
  pinSelf();
  progress("waiting for the edge to release the memory of its startup");
  await sleep(SETTLE_MS);
  const idleShares = await Promise.all(proxies.map(({ pid }) => idleShareOf(pid)));
  const samples = Array.from({ length: runs }, (): Record<string, number> => ({}));
  await measureRoundTrips({ program, proxies, seconds: 1 }, idleShares);
  const load = { program, proxies, seconds };
  for (const sample of samples)
    Object.assign(sample, await steal.measure(() => measureRoundTrips(load, idleShares)));
  for (const sample of samples)
    Object.assign(sample, await steal.measure(() => measureThroughput(load)));
  const memories = await measureMemory(proxies[0] as TcpProxy, runs);
  for (const [at, sample] of samples.entries()) {
    const ratio = (figure: (name: string) => string, rival: string): number =>
      (sample[figure("patina")] ?? Number.NaN) / (sample[figure(rival)] ?? Number.NaN);
    const all = {
      ...sample,
      [BULK_RATIO]: ratio(throughputOf, "haproxy"),
      [HAPROXY_RATIO]: ratio(roundTripOf, "haproxy"),
      [NGINX_RATIO]: ratio(roundTripOf, "nginx"),
      [MEMORY]: memories[at] ?? Number.NaN,
    };
    yield Object.fromEntries(Object.entries(all).filter(([, value]) => Number.isFinite(value)));
  }
}

interface Load {
  readonly program: string;
  readonly proxies: readonly TcpProxy[];
  /** The duration for each proxy. */
  readonly seconds: number;
}

/**
 * Returns each proxy's CPU time per round trip. `idleShares` are the shares of a core that the proxies use
 * at rest, which are subtracted for the other proxies' turns.
 */
async function measureRoundTrips(load: Load, idleShares: readonly number[]): Promise<Sample> {
  const { program, proxies, seconds } = load;
  const outcomes = await byTurns(
    proxies.map(({ name, pid, ports }) => ({
      serverPids: [pid],
      run: async () => {
        const readCpuMs = startCpuMeter(pid);
        const count = await runClients(program, "echo", ports, seconds * proxies.length);
        return { name, count, cpuMs: readCpuMs() };
      },
    })),
  );
  return Object.fromEntries(
    outcomes.map((outcome, at) => {
      if (outcome.status === "rejected") throw outcome.reason;
      const { result, stoppedMs } = outcome.value;
      const cpuMs = result.cpuMs - (idleShares[at] ?? 0) * stoppedMs;
      return [roundTripOf(result.name), (cpuMs * 1_000) / result.count];
    }),
  );
}

/**
 * Returns each proxy's throughput, from two downloads in opposite orders. Taking turns would stop the
 * receivers, and TCP recovers from each such pause at an unpredictable speed.
 */
async function measureThroughput({ program, proxies, seconds }: Load): Promise<Sample> {
  const sample: Record<string, number> = {};
  for (const { name, ports } of [...proxies, ...proxies.toReversed()]) {
    const bytes = await runClients(program, "bulk", ports, seconds / 2);
    sample[throughputOf(name)] = (sample[throughputOf(name)] ?? 0) + bytes / seconds / 1e6;
  }
  return sample;
}

/** Returns the number of round trips, or of bytes for `bulk`. */
async function runClients(program: string, service: keyof Ports, ports: Ports, seconds: number) {
  const numbers = [ports[service], CONNECTIONS[service], seconds].map(String);
  return Number(await outputOf([program, service, ...numbers], { cores: LOAD_CORE }));
}

/** Returns the KiB that each run's connections add to the proxy, without the kernel's memory. */
async function measureMemory({ pid, ports }: TcpProxy, runs: number): Promise<number[]> {
  const sockets: Socket[] = [];
  const add = async (count: number): Promise<number> => {
    sockets.push(...(await openAll(ports.echo, count, openEchoed)));
    await sleep(1_500);
    return treeMemoryKiB(pid);
  };
  const perRun = Math.floor(IDLE_CONNECTIONS / runs);
  const figures: number[] = [];
  for (let beforeKiB = await add(WARM_UP_CONNECTIONS); figures.length < runs;) {
    const afterKiB = await add(perRun);
    figures.push((afterKiB - beforeKiB) / perRun);
    beforeKiB = afterKiB;
  }
  const closed = sockets.filter((socket) => socket.readyState !== "open").length;
  await closeAll(sockets);
  if (closed > 0) throw new Error(`the edge closed ${closed} idle connections`);
  return figures;
}

function throughputOf(name: string): string {
  return `TCP bulk throughput, ${name}`;
}

function roundTripOf(name: string): string {
  return `CPU per 64-byte round trip, ${name}`;
}

const SOURCE = fileURLToPath(new URL("./tcp-load.c", import.meta.url));
const CONNECTIONS = { echo: 32, bulk: 8 } as const;
const IDLE_CONNECTIONS = 4_500;
const WARM_UP_CONNECTIONS = 200;
/** The threads of an idle edge collect their startup garbage within this time. */
const SETTLE_MS = 15_000;
