/** Times the commands and the startup of a single server with one HTTPS site. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Install } from "../footprint/installs.ts";
import { percentile, type Sample } from "../support/measure.ts";
import { createProxies, type Proxy, type Site, startBackend } from "./hosts.ts";
import { compare, type Comparison, figuresOf, medianMs, type Part, timeMs } from "./part.ts";

const COMPARISONS = {
  check: { name: "check", unit: "ms", ratioAtMost: 3 },
  status: { name: "status", unit: "ms", ratioAtMost: 3 },
  deploy: { name: "edit a backend and deploy", unit: "ms", atMost: 600 },
  // These limits are half of the ratios of 0.8.
  firstStart: { name: "first start, until HTTPS works", unit: "ms", ratioAtMost: 8 },
  restart: { name: "restart, until HTTPS works", unit: "ms", ratioAtMost: 3.8 },
} satisfies Record<string, Comparison>;

export const commands: Part = {
  figures: Object.values(COMPARISONS).flatMap(figuresOf),
  measure: async (_, install) => ({
    ...(await measureStarts(install)),
    ...(await measureCommands(install)),
  }),
};

async function measureStarts(install: Install): Promise<Sample> {
  const samples: Sample[] = [];
  while (samples.length < STARTS) {
    await using stack = new AsyncDisposableStack();
    const site = { ...SITE, ...(await startBackend(stack, "blue")) };
    const proxies = await createProxies(stack, install);
    const startMs = async (proxy: Proxy): Promise<number> => {
      const elapsedMs = await timeMs(() => start(proxy, site));
      await sleep(RUNNING_MS);
      await proxy.server.stop();
      return elapsedMs;
    };
    for (const proxy of proxies) proxy.writeSites("app", [site]);
    samples.push({
      ...(await compare(COMPARISONS.firstStart, proxies, startMs)),
      ...(await compare(COMPARISONS.restart, proxies, startMs)),
    });
  }
  const medianOf = (name: string): number =>
    percentile(
      samples.flatMap((sample) => sample[name] ?? []),
      0.5,
    );
  return Object.fromEntries(Object.keys(samples[0] ?? {}).map((name) => [name, medianOf(name)]));
}

async function measureCommands(install: Install): Promise<Sample> {
  await using stack = new AsyncDisposableStack();
  const blue = { ...SITE, ...(await startBackend(stack, "blue")) };
  const green = { ...SITE, ...(await startBackend(stack, "green")) };
  const proxies = await createProxies(stack, install);
  for (const proxy of proxies) {
    proxy.writeSites("app", [blue]);
    await start(proxy, blue);
  }
  await sleep(SETTLE_MS);
  const deploy = async (proxy: Proxy, site: Site): Promise<void> => {
    proxy.writeSites("app", [site]);
    await proxy.deploy(site);
    await proxy.server.untilServed(site);
  };
  // Caddy has no status command, so both commands are compared with `caddy validate`.
  const status = (proxy: Proxy) =>
    proxy.name === "Patina" ? proxy.server.call("status") : proxy.check();
  return {
    ...(await compare(COMPARISONS.check, proxies, (proxy) => medianMs(() => proxy.check()))),
    ...(await compare(COMPARISONS.status, proxies, (proxy) => medianMs(() => status(proxy)))),
    ...(await compare(COMPARISONS.deploy, proxies, (proxy) =>
      medianMs((round) => deploy(proxy, round % 2 === 0 ? green : blue)),
    )),
  };
}

function start({ server }: Proxy, site: Site): Promise<void> {
  server.start();
  return server.untilServed(site);
}

const SITE = { hostname: "app.internal", tls: "internal" } as const;
const STARTS = 3;
/** A server that is restarted has usually run for long enough to save its state. */
const RUNNING_MS = 5_000;
/** Long enough for the standby to start and warm up. */
const SETTLE_MS = 20_000;
