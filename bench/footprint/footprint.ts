/**
 * Measures how light the archive and the npm install are, relative to the npm install of an earlier release.
 * Each of them proxies one backend with `patina proxy`.
 *
 * It builds the checkout into `release/`, unless `--release DIRECTORY` names an existing release.
 *
 * It also measures two idle secure hosts, with `--sites COUNT` sites each. `--only secure` or `--only installs`
 * runs one of the two parts.
 */
import { execFile } from "node:child_process";
import { once } from "node:events";
import { mkdtempDisposableSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { freePorts } from "#cli/demo/ports.ts";
import {
  type Bench,
  type BenchContext,
  type FigureSpec,
  percentile,
  type Sample,
} from "../support/measure.ts";
import { cpuTimeWithReapedChildrenMs } from "../support/process-figures.ts";
import { buildBundle } from "../fleet/bundle.ts";
import { treeMemoryKiB, treeOf } from "../proxy/process-tree.ts";
import {
  BASELINE,
  QUANTITIES,
  type Quantity,
  SECURE_BASELINE,
  SECURE_TARGETS,
} from "./footprint-table.ts";
import {
  buildRelease,
  earlierPackage,
  type Install,
  installPackage,
  installRelease,
} from "./installs.ts";
import { QuickProxy } from "./quick-proxy.ts";
import { measureSecureHosts } from "./secure-hosts.ts";

type Recorder = (install: Install, quantity: Quantity, value: number) => void;

const INSTALL_FIGURES = Object.entries(QUANTITIES).flatMap(([quantity, spec]): FigureSpec[] => [
  ...[BASELINE, "archive", "npm"].map((name) => ({
    name: `${quantity}, ${name}`,
    unit: spec.unit,
  })),
  {
    name: `${quantity}, archive / ${BASELINE}`,
    unit: "",
    ...("atMost" in spec && { target: { atMost: spec.atMost } }),
  },
  { name: `${quantity}, npm / ${BASELINE}`, unit: "" },
]);
const SECURE_FIGURES = Object.entries(SECURE_TARGETS).flatMap(([host, atMost]): FigureSpec[] => [
  { name: `${host}, ${SECURE_BASELINE}`, unit: "MiB" },
  { name: `${host}, checkout`, unit: "MiB" },
  { name: `${host}, checkout / ${SECURE_BASELINE}`, unit: "", target: { atMost } },
]);

export const bench: Bench = {
  about: `startup time and idle memory of the archive and the npm install, and of secure hosts`,
  figures: [],
  figuresFor: (flags) => [
    ...(includes(flags, "installs") ? INSTALL_FIGURES : []),
    ...(includes(flags, "secure") ? SECURE_FIGURES : []),
  ],
  defaultRuns: 1,
  canRepeatRuns: true,
  run,
};

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const secure = includes(context.flags, "secure") ? await prepareSecureHosts(context) : null;
  const installs = includes(context.flags, "installs") ? await prepareInstalls(context) : null;
  if (secure === null && installs === null) throw new Error("--only must be secure or installs");
  for (;;) yield { ...(await secure?.()), ...(await installs?.()) };
}

function includes(flags: BenchContext["flags"], part: "secure" | "installs"): boolean {
  return (flags.get("only") ?? part) === part;
}

async function prepareSecureHosts({ flags, stack }: BenchContext): Promise<() => Promise<Sample>> {
  const build = async (commit?: string): Promise<string> =>
    (await buildBundle(stack, commit))["PATINA_TEST_BUNDLE"] ?? "";
  const bundles = new Map([
    [SECURE_BASELINE, await build(SECURE_BASELINE)],
    ["checkout", await build()],
  ]);
  return () => measureSecureHosts(bundles, Number(flags.get("sites") ?? 0));
}

async function prepareInstalls(context: BenchContext): Promise<() => Promise<Sample>> {
  const { flags, stack } = context;
  const release = flags.get("release") ?? (await buildRelease());
  const { path } = stack.use(mkdtempDisposableSync(join(tmpdir(), "patina-footprint-")));
  context.progress(`installing, and building ${BASELINE} unless it is cached`);
  const installs = [
    await installPackage(BASELINE, await earlierPackage(BASELINE), join(path, "baseline")),
    await installRelease("archive", release, join(path, "archive")),
    await installRelease("npm", release, join(path, "npm")),
  ];
  const server = stack.use(createServer((_, response) => response.end("hello")));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const backend = (server.address() as AddressInfo).port;
  const start: Starter = async (install, threads) => {
    const [http, api] = (await freePorts(2)) as [number, number];
    return stack.use(new QuickProxy({ install, threads, ports: { backend, http, api } }));
  };
  // The first start runs setup and fills the compile cache.
  for (const install of installs) {
    await using proxy = await start(install, THREADS);
    context.note(
      `${install.name}: ${Math.round(await proxy.firstResponseMs())} ms for the first start`,
    );
  }
  return () => measure(installs, start);
}

type Starter = (install: Install, threads: number) => Promise<QuickProxy>;

async function measure(installs: readonly Install[], start: Starter): Promise<Sample> {
  const values = new Map<string, number[]>();
  const record: Recorder = ({ name }, quantity, value) => {
    values.getOrInsert(`${quantity}, ${name}`, []).push(value);
  };
  const wideMiB = new Map<Install, number>();
  for (const proxy of await startIdle(installs, (one) => start(one, THREADS + FURTHER_THREADS))) {
    wideMiB.set(proxy.options.install, treeMemoryKiB(proxy.pid) / 1024);
    await proxy[Symbol.asyncDispose]();
  }
  for (const proxy of await startIdle(installs, (one) => start(one, THREADS))) {
    const { install } = proxy.options;
    const idleMiB = treeMemoryKiB(proxy.pid) / 1024;
    record(install, "idle memory", idleMiB);
    record(install, "idle processes", treeOf(proxy.pid).length);
    record(
      install,
      "memory per further thread",
      ((wideMiB.get(install) ?? NaN) - idleMiB) / FURTHER_THREADS,
    );
    await timeCommands(proxy, record);
    record(install, "thread replacement", await proxy.replaceThreadMs());
    record(install, "takeover", await proxy.takeoverMs());
    await proxy[Symbol.asyncDispose]();
  }
  for (let round = 0; round < REPEATS; round += 1) {
    for (const install of installs) {
      await using proxy = await start(install, THREADS);
      record(install, "first response", await proxy.firstResponseMs());
      const cpuMs = treeOf(proxy.pid).reduce(
        (sum, pid) => sum + cpuTimeWithReapedChildrenMs(pid),
        0,
      );
      record(install, "CPU time until the first response", cpuMs);
    }
  }
  return withRatios(
    Object.fromEntries([...values].map(([name, all]) => [name, percentile(all, 0.5)])),
  );
}

/** Starts one proxy for each install, and waits until all have a standby and have become idle. */
async function startIdle(
  installs: readonly Install[],
  start: (install: Install) => Promise<QuickProxy>,
): Promise<QuickProxy[]> {
  const proxies: QuickProxy[] = [];
  for (const install of installs) {
    const proxy = await start(install);
    await proxy.firstResponseMs();
    proxies.push(proxy);
  }
  for (const proxy of proxies) await proxy.standbyStarted();
  await sleep(SETTLE_MS);
  return proxies;
}

async function timeCommands(
  { options, env, configFile }: QuickProxy,
  record: Recorder,
): Promise<void> {
  const { install } = options;
  const commands = {
    "patina --version": ["--version"],
    "patina machines list": ["machines", "list", "--config", configFile],
  };
  for (const [quantity, args] of Object.entries(commands)) {
    for (let round = 0; round < REPEATS; round += 1) {
      const startedMs = performance.now();
      await promisify(execFile)(install.command, args, { env });
      record(install, quantity as Quantity, performance.now() - startedMs);
    }
  }
}

function withRatios(sample: Sample): Sample {
  const ratios = Object.keys(QUANTITIES).flatMap((quantity) =>
    ["archive", "npm"].map((name): [string, number] => [
      `${quantity}, ${name} / ${BASELINE}`,
      (sample[`${quantity}, ${name}`] ?? NaN) / (sample[`${quantity}, ${BASELINE}`] ?? NaN),
    ]),
  );
  return { ...sample, ...Object.fromEntries(ratios) };
}

/** The default on the two cores for which the targets were set. */
const THREADS = 2;
const FURTHER_THREADS = 4;
const REPEATS = 3;
const SETTLE_MS = 15_000;
