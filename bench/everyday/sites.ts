/** Measures how the cost of an idle proxy, of publishing and of one edit depends on the number of sites. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Install } from "../footprint/installs.ts";
import { countWakeups, startCpuMeter, treeMemoryKiB } from "../proxy/process-tree.ts";
import type { BenchContext, Sample } from "../support/measure.ts";
import { createProxies, type Proxy, type Site, startBackend } from "./hosts.ts";
import { compare, type Comparison, figuresOf, medianMs, type Part, timeMs } from "./part.ts";

const SIZES = [1, 1_000, 10_000].map((count) => {
  const label = count === 1 ? "1 site" : `${count.toLocaleString("en-US")} sites`;
  const isLargest = count === 10_000;
  const comparisons = {
    publish: { name: `publish ${label}`, unit: "ms", ...(isLargest && { ratioAtMost: 2 }) },
    edit: {
      name: `edit a site, with ${label}`,
      unit: "ms",
      ...(isLargest && { ratioAtMost: 0.1 }),
    },
    cpu: { name: `idle CPU with ${label}`, unit: "%", atMost: isLargest ? 2 : 1.5 },
    wakeups: { name: `idle wakeups with ${label}`, unit: "/s" },
    memory: { name: `idle memory with ${label}`, unit: "MiB" },
  } satisfies Record<string, Comparison>;
  return { count, comparisons };
});

/** A pair of proxies that serves one number of sites. */
type Stage = (typeof SIZES)[number] & { readonly proxies: readonly Proxy[] };

export const sites: Part = {
  figures: [
    ...(["cpu", "wakeups", "memory", "edit"] as const).flatMap((quantity) =>
      SIZES.map(({ comparisons }) => comparisons[quantity]),
    ),
    ...SIZES.slice(1).map(({ comparisons }) => comparisons.publish),
  ].flatMap(figuresOf),
  measure,
};

async function measure({ flags, progress }: BenchContext, install: Install): Promise<Sample> {
  await using stack = new AsyncDisposableStack();
  const blue = await startBackend(stack, "blue");
  const green = await startBackend(stack, "green");
  const siteOf = (index: number, version = 0): Site => ({
    hostname: `site-${index}.test`,
    tls: "off",
    ...(version % 2 === 0 ? blue : green),
  });
  const stages: Stage[] = [];
  for (const size of SIZES) stages.push({ ...size, proxies: await createProxies(stack, install) });
  for (const proxy of stages.flatMap(({ proxies }) => proxies)) {
    proxy.writeSites("own", [siteOf(0)]);
    proxy.server.start();
    await proxy.server.untilServed(siteOf(0));
  }
  await sleep(SETTLE_MS);

  const samples: Sample[] = [];
  const perFile = Number(flags.get("per-file") ?? SITES_PER_FILE);
  for (const { count, comparisons, proxies } of stages.slice(1)) {
    progress(`sites: ${comparisons.publish.name}`);
    const others = Array.from({ length: count - 1 }, (_, index) => siteOf(index + 1));
    samples.push(
      await compare(comparisons.publish, proxies, (proxy) => publishMs(proxy, others, perFile)),
    );
  }
  progress("sites: idle");
  await sleep(SETTLE_MS);
  samples.push(...(await Promise.all(stages.map(measureIdle))));
  const editMs = (proxy: Proxy): Promise<number> =>
    medianMs(async (round) => {
      const site = siteOf(0, round + 1);
      proxy.writeSites("own", [site]);
      await proxy.load();
      await proxy.server.untilServed(site);
    });
  for (const { comparisons, proxies } of stages) {
    progress(`sites: ${comparisons.edit.name}`);
    samples.push(await compare(comparisons.edit, proxies, editMs));
  }
  return Object.assign({}, ...samples) as Sample;
}

/** Times the publishing until a sample of the sites serves, and then checks all of them. */
async function publishMs(proxy: Proxy, all: readonly Site[], perFile: number): Promise<number> {
  const step = Math.ceil(all.length / SAMPLED_SITES);
  const elapsedMs = await timeMs(async () => {
    for (let at = 0; at < all.length; at += perFile)
      proxy.writeSites(`sites-${at}`, all.slice(at, at + perFile));
    await proxy.load();
    for (const site of all.filter((_, at) => at % step === 0 || at === all.length - 1))
      await proxy.server.untilServed(site);
  });
  for (const site of all) await proxy.server.untilServed(site);
  return elapsedMs;
}

async function measureIdle({ proxies, comparisons }: Stage): Promise<Sample> {
  const { cpu, wakeups, memory } = comparisons;
  const meters = proxies.map(({ name, server: { pid } }) => ({
    name,
    pid,
    readCpuMs: startCpuMeter(pid),
    wakeupsBefore: countWakeups(pid),
  }));
  const elapsedMs = await timeMs(() => sleep(IDLE_MS));
  return {
    ...(await compare(cpu, meters, ({ readCpuMs }) => (100 * readCpuMs()) / elapsedMs)),
    ...(await compare(
      wakeups,
      meters,
      ({ pid, wakeupsBefore }) => (1_000 * (countWakeups(pid) - wakeupsBefore)) / elapsedMs,
    )),
    ...(await compare(memory, meters, ({ pid }) => treeMemoryKiB(pid) / 1024)),
  };
}

const SITES_PER_FILE = 100;
const SAMPLED_SITES = 50;
/** Long enough for the standby to start and warm up, and for threads to free their garbage. */
const SETTLE_MS = 40_000;
/** Includes the tasks that run only once a minute. */
const IDLE_MS = 60_000;
