/**
 * Measures a new edge that joins a large cluster, from an empty disk until `/readyz` returns 200. It
 * then measures a restart of that edge without its saved routing table. The edge runs under its
 * supervisor with the default watchdog limits, and any stall fails the benchmark. The edge of an
 * earlier version can do the same, with the same peer.
 *
 * The edge's only peer has the data of 2,000 worker hosts. Each machine has a service and a check, and
 * each app has five machines and a hostname. Every object is a separate transaction.
 */
import { existsSync, mkdirSync, renameSync, rmSync, statSync } from "node:fs";
import { join, resolve } from "node:path";
import { request } from "undici";
import { tableFileOf } from "#proxy/table-builder/saved-table/table-file.ts";
import { takeCheckpoint } from "#replica/checkpoints/checkpoints.ts";
import { checkpointsSection } from "#replica/config.ts";
import { earlierTree } from "#tests/support/earlier-tree.ts";
import { LocalCluster, sleep, type Host, type HostSpec } from "../support/local-cluster.ts";
import type { Bench, BenchContext, Sample } from "../support/measure.ts";
import {
  childrenOf,
  cpuTimeWithReapedChildrenMs,
  readMetrics,
  residentMemory,
} from "../support/process-figures.ts";
import { fill } from "./filled-store.ts";
import { Platform, platformSizeOf } from "./platform.ts";

const STARTS = ["join", "restart", "checkpoint"];

/**
 * `--machines N` sets the size. `--keep DIRECTORY` keeps the peer's database there for later runs.
 * `--against COMMIT` compares the edge with that of an earlier version. `--checkpoint yes` also
 * measures a start from a checkpoint in a local directory.
 */
export const bench: Bench = {
  about: "a new edge joins a cluster with 1,000,000 machines, from an empty disk to ready",
  defaultRuns: 1,
  figures: [
    { name: "machines", unit: "machines" },
    ...[...STARTS, ...STARTS.map((start) => `reference ${start}`)].flatMap((start) => [
      { name: `${start} to ready`, unit: "s" },
      { name: `${start}, CPU`, unit: "s" },
      { name: `${start}, peer's CPU`, unit: "s" },
      { name: `${start}, resident`, unit: "MiB" },
    ]),
    { name: "join, relative", unit: "times" },
    { name: "restart, relative", unit: "times" },
    { name: "database", unit: "MiB" },
  ],
  run,
};

interface Setup {
  readonly cluster: LocalCluster;
  readonly context: BenchContext;
  readonly machines: number;
  readonly peerDatabase: string;
  /** The directory with a checkpoint, or null if no start from one is measured. */
  readonly checkpoints: string | null;
}

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const cluster = await LocalCluster.create(context);
  const peerDatabase = fillPeer(cluster, context);
  const checkpoints = context.flags.has("checkpoint") ? join(cluster.folder, "checkpoints/") : null;
  if (checkpoints !== null) {
    const config = checkpointsSection.parse({});
    await takeCheckpoint({ source: peerDatabase, target: checkpoints, clusterId: 0, config });
  }
  const { machines } = platformSizeOf(context.flags);
  const setup = { cluster, context, machines, peerDatabase, checkpoints };
  const code = await referenceTree(context);
  for (;;) {
    const own = await measureVersion(setup, { prefix: "" });
    const sample = { machines, database: statSync(peerDatabase).size / 2 ** 20, ...own };
    if (code === null) {
      yield sample;
      continue;
    }
    const reference = await measureVersion(setup, { prefix: "reference ", code });
    const ratio = (start: string): number =>
      (own[`${start} to ready`] ?? NaN) / (reference[`reference ${start} to ready`] ?? NaN);
    const relative = { "join, relative": ratio("join"), "restart, relative": ratio("restart") };
    yield { ...sample, ...reference, ...relative };
  }
}

/** Returns the path of the peer's database, which is created unless an earlier run has kept it. */
function fillPeer(cluster: LocalCluster, context: BenchContext): string {
  const size = platformSizeOf(context.flags);
  const kept = resolve(context.flags.get("keep") ?? cluster.folder);
  const folder = join(kept, `peer-${Object.values(size).join("-")}`);
  if (!existsSync(folder)) {
    context.progress(`filling a database with ${size.machines} machines`);
    const draft = `${folder}.part`;
    rmSync(draft, { recursive: true, force: true });
    mkdirSync(draft, { recursive: true });
    fill(join(draft, "patina.db"), new Platform(size).changesets());
    renameSync(draft, folder);
  }
  return join(folder, "patina.db");
}

async function referenceTree({ flags, stack }: BenchContext): Promise<string | null> {
  const commit = flags.get("against") ?? "none";
  if (commit === "none") return null;
  const tree = await earlierTree(commit);
  if (!tree.ok) throw new Error(tree.error);
  stack.defer(() => rmSync(tree.value, { recursive: true, force: true }));
  return tree.value;
}

/** Measures the edge of one version. Its peer is started again, so that it has no snapshot ready. */
async function measureVersion(
  setup: Setup,
  { prefix, code }: { readonly prefix: string; readonly code?: string },
): Promise<Sample> {
  const { cluster, peerDatabase: path, checkpoints: target } = setup;
  const peer = await cluster.start({
    name: "peer",
    kind: "agent",
    bootstrap: [],
    config: { db: { path } },
  });
  await peer.ready();
  const measure = (start: string, more: Partial<HostSpec> = {}) => {
    const spec: HostSpec = { name: "edge", kind: "edge", bootstrap: [peer], code, ...more };
    return measureStart(`${prefix}${start}`, { ...setup, peer, spec });
  };
  const joined = await measure("join");
  rmSync(tableFileOf(joined.edge.databasePath), { force: true });
  const starts = [joined, await measure("restart", { after: joined.edge })];
  if (target !== null)
    starts.push(
      await measure("checkpoint", { config: { checkpoints: { target, every_secs: 0 } } }),
    );
  for (const { edge } of starts) rmSync(edge.folder, { recursive: true, force: true });
  await peer.stop();
  return Object.fromEntries(starts.flatMap(({ sample }) => Object.entries(sample)));
}

/** Starts an edge, checks that it has every machine once it is ready, and stops it. */
async function measureStart(
  name: string,
  parts: Setup & { readonly peer: Host; readonly spec: HostSpec },
): Promise<{ edge: Host; sample: Sample }> {
  const { cluster, peer, spec, machines, context } = parts;
  const peerBefore = cpuSeconds(peer);
  const failures: string[] = [];
  let progressedMs = performance.now();
  const onLog = (line: string): void => {
    if (FAILURE.test(line)) failures.push(line);
    if (!PROGRESS.test(line)) return;
    progressedMs = performance.now();
    context.progress(`${name}: ${(JSON.parse(line) as { msg: string }).msg}`);
  };
  const edge = await cluster.start({ ...spec, onLog });
  while (!(await isReady(edge))) {
    if (performance.now() - progressedMs > PROGRESS_LIMIT_MS) failures.push("it logs no progress");
    if (failures.length > 0) throw new Error(`the edge's ${name} failed: ${failures[0]}`);
    await sleep(POLL_PERIOD_MS);
  }
  const seconds = (performance.now() - edge.startedMs) / 1000;
  const [pid = 0] = childrenOf(edge.pid);
  const sample = {
    [`${name} to ready`]: seconds,
    [`${name}, CPU`]: cpuSeconds(edge),
    [`${name}, peer's CPU`]: cpuSeconds(peer) - peerBefore,
    [`${name}, resident`]: residentMemory(pid).maxMiB,
  };
  const routed = (await readMetrics(edge.metricsPort)).get("patina_route_machines");
  if (routed !== machines) throw new Error(`the edge was ready with only ${routed} machines`);
  context.progress(`${name}: ${JSON.stringify(sample)}`);
  await edge.stop();
  return { edge, sample };
}

/** Returns the CPU time of a host's edge process, including the child processes that have exited. */
function cpuSeconds(host: Host): number {
  const [pid = 0] = childrenOf(host.pid);
  return cpuTimeWithReapedChildrenMs(pid) / 1000;
}

async function isReady({ metricsPort }: Host): Promise<boolean> {
  try {
    const { statusCode, body } = await request(`http://127.0.0.1:${metricsPort}/readyz`);
    await body.dump();
    return statusCode === 200;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ECONNREFUSED") return false;
    throw error;
  }
}

const FAILURE = /"event":"(?:edge-bounced|edge-failed|loop-stalled|loop-crashed|table-full)"/;
const PROGRESS = /"event":"(?:starting|snapshot-[a-z]+)"/;
const PROGRESS_LIMIT_MS = 60_000;
const POLL_PERIOD_MS = 100;
