/** Measures the memory of each proxy under HTTPS load, and after the load has ended. */
import { execFile } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { treeMemoryKiB } from "../proxy/process-tree.ts";
import { startMachine } from "../support/local-cluster.ts";
import { createProxies, type Proxy, startBackend } from "./hosts.ts";
import { compare, type Comparison, figuresOf, type Part } from "./part.ts";

const COMPARISONS = {
  peak: { name: "peak memory under load", unit: "MiB" },
  after: { name: "memory a minute after the load", unit: "MiB" },
} satisfies Record<string, Comparison>;

export const memory: Part = {
  figures: Object.values(COMPARISONS).flatMap(figuresOf),
  async measure(_, install) {
    await using stack = new AsyncDisposableStack();
    const probe = { ...SITE, ...(await startBackend(stack, "ready")) };
    const loaded = { ...SITE, hostname: HOSTNAME, port: await startMachine(stack), body: "" };
    const proxies = await createProxies(stack, install);
    for (const proxy of proxies) {
      proxy.writeSites("app", [loaded, probe]);
      proxy.server.start();
      await proxy.server.untilServed(probe);
    }
    await sleep(SETTLE_MS);
    const peak = await compare(COMPARISONS.peak, proxies, peakMiB);
    await sleep(AFTER_MS);
    return { ...peak, ...(await compare(COMPARISONS.after, proxies, memoryMiB)) };
  },
};

async function peakMiB(proxy: Proxy): Promise<number> {
  const load = [`--clients=${CLIENTS}`, `--rps=${RATE_PER_CLIENT}`, `--duration=${LOAD_SECONDS}`];
  const target = [`--connect-to=127.0.0.1:${proxy.server.ports.https}`, `https://${HOSTNAME}/`];
  let peak = 0;
  using _sampler = setInterval(() => (peak = Math.max(peak, memoryMiB(proxy))), SAMPLE_MS);
  const { stdout } = await promisify(execFile)("h2load", [...load, ...target]);
  if (!/ 0 failed, 0 errored.*codes: [1-9]\d* 2xx, 0 3xx, 0 4xx, 0 5xx/s.test(stdout))
    throw new Error(`${proxy.name} failed requests:\n${stdout}`);
  return peak;
}

function memoryMiB({ server }: Proxy): number {
  return treeMemoryKiB(server.pid) / 1024;
}

const SITE = { hostname: "probe.internal", tls: "internal" } as const;
const HOSTNAME = "app.internal";
/** Both proxies get the same 2,000 requests per second, over HTTP/2. */
const CLIENTS = 500;
const RATE_PER_CLIENT = 4;
const LOAD_SECONDS = 20;
const SAMPLE_MS = 1_000;
const SETTLE_MS = 20_000;
const AFTER_MS = 60_000;
