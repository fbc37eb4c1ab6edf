/**
 * What an edge holds and hears of 20 regions with a cluster each, beside an edge of a single cluster
 * with the same machines: its database, its routing table, its memory, and the changes of an hour.
 *
 * The databases are filled by the store's own merge. In each case a process of its own has the stores and
 * the table that an edge would have. Changes are counted in the bytes of their broadcast frames: each of
 * them reaches an edge more than once, and is passed on, alike on both sides. Membership is not counted.
 */
import { execFile } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { createPrng } from "#base/prng.ts";
import { encodeBroadcast } from "../../replica/core/wire/uni-payload.ts";
import type { Changeset } from "../../replica/types.ts";
import { ROOM } from "../../routing/core/global-rows.ts";
import type { Bench, BenchContext, Sample } from "../measure.ts";
import type { EdgeMemory } from "./edge-memory.ts";
import { fill, type Place } from "./filled-store.ts";
import { Platform, REGIONS } from "./platform.ts";

const GOAL = { atMost: 0.15 } as const;

/** `--machines` of all regions, `--machines-per-app`, `--regions-per-app`, `--changes` in an hour. */
export const bench: Bench = {
  about: "what an edge of 20 regions holds and hears, beside one of a single cluster",
  figures: [
    { name: "database, to single cluster", unit: "x", target: GOAL },
    { name: "table, to single cluster", unit: "x", target: GOAL },
    { name: "gossip of all rows, to single cluster", unit: "x", target: GOAL },
    { name: "gossip of replaced machines, to single cluster", unit: "x", target: GOAL },
    { name: "gossip of stops and starts, to single cluster", unit: "x", target: GOAL },
    ...["database", "table", "resident"].flatMap((name) => [
      { name, unit: "MiB" },
      { name: `${name}, single cluster`, unit: "MiB" },
    ]),
  ],
  run,
};

interface Edge extends EdgeMemory {
  readonly databaseBytes: number;
}

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const { flags, note, say } = context;
  const machines = Number(flags.get("machines") ?? 1_000_000);
  const machinesPerApp = Number(flags.get("machines-per-app") ?? 5);
  const regionsPerApp = Number(flags.get("regions-per-app") ?? 2);
  const changes = Number(flags.get("changes") ?? 100_000);
  const createPlatform = (): Platform => new Platform({ machines, machinesPerApp, regionsPerApp });
  const { apps } = createPlatform();
  note(
    `${machines} machines in ${REGIONS.length} regions, ${apps} apps of ${machinesPerApp} machines ` +
      `in ${regionsPerApp} regions each; ${changes} changes of machines in an hour`,
  );
  const folder = mkdtempSync(join(tmpdir(), "patina-bench-"));
  context.stack.defer(() => rmSync(folder, { recursive: true, force: true }));
  const prepare = async (name: string, parts: readonly Part[]): Promise<Edge> => {
    let databaseBytes = 0;
    for (const { place, changesets } of parts) databaseBytes += await fill(place, changesets);
    const places = parts.map(({ place }) => place);
    const memory = await memoryOf(places, context.stack);
    say(`${name}: ${memory.machines} machines in the table`);
    return { databaseBytes, ...memory };
  };
  const place = (name: string, isGlobal: boolean): Place => {
    return { path: join(folder, `${name}.db`), isGlobal };
  };
  const regional = await prepare("regions", [
    { place: place("region", false), changesets: createPlatform().cluster(0) },
    { place: place("global", true), changesets: createPlatform().global() },
  ]);
  const single = await prepare("single", [
    { place: place("single", false), changesets: createPlatform().cluster(null) },
  ]);
  const published = publishedBytes(createPlatform());
  const replaced = replacedBytes(createPlatform(), changes);
  const turned = turnedBytes(createPlatform(), changes);
  for (;;) {
    yield {
      "database, to single cluster": regional.databaseBytes / single.databaseBytes,
      "table, to single cluster": regional.tableBytes / single.tableBytes,
      "gossip of all rows, to single cluster": published.regional / published.single,
      "gossip of replaced machines, to single cluster": replaced.regional / replaced.single,
      "gossip of stops and starts, to single cluster": turned.regional / turned.single,
      database: regional.databaseBytes / MIB,
      "database, single cluster": single.databaseBytes / MIB,
      table: regional.tableBytes / MIB,
      "table, single cluster": single.tableBytes / MIB,
      resident: regional.residentMiB,
      "resident, single cluster": single.residentMiB,
    };
  }
}

interface Part {
  readonly place: Place;
  readonly changesets: Iterable<Changeset>;
}

/** In a process of its own, so that it has nothing else. */
async function memoryOf(
  places: readonly Place[],
  stack: AsyncDisposableStack,
): Promise<EdgeMemory> {
  const code = new URL("edge-memory.ts", import.meta.url).pathname;
  const ending = new AbortController();
  stack.defer(() => ending.abort());
  // As an edge is started, garbage has little room.
  const flags = ["--expose-gc", "--max-semi-space-size=1"];
  const args = [...flags, code, HERE, JSON.stringify(places)];
  const { signal } = ending;
  const { stdout } = await promisify(execFile)(process.execPath, args, { signal });
  return JSON.parse(stdout) as EdgeMemory;
}

/** What the changes of an hour are for an edge of either kind. */
interface Heard {
  regional: number;
  single: number;
}

/** All that there is, each object as it is published. */
function publishedBytes(platform: Platform): Heard {
  const sumOf = (changesets: Generator<Changeset>): number =>
    changesets.reduce((sum, one) => sum + bytesOf(one), 0);
  const regional = sumOf(platform.cluster(0)) + sumOf(platform.global());
  return { regional, single: sumOf(platform.cluster(null)) };
}

/** Each is replaced while its app goes on: its successor is published, then it is deleted. */
function replacedBytes(platform: Platform, changes: number): Heard {
  const heard: Heard = { regional: 0, single: 0 };
  const prng = createPrng(1);
  for (let at = 0; at < changes; at += 1) {
    const machine = prng.below(platform.machines);
    const bytes = bytesOf(platform.published(machine)) + bytesOf(platform.deleted(machine));
    heard.single += bytes;
    if (platform.regionOf(machine) === 0) heard.regional += bytes;
  }
  return heard;
}

/**
 * Machines stop when they have nothing to do, and start again, half of them being stopped at any time:
 * the global cluster is told when none of an app's machines in a region is left, or the first is there.
 */
function turnedBytes(platform: Platform, changes: number): Heard {
  const heard: Heard = { regional: 0, single: 0 };
  const prng = createPrng(2);
  const stopped = new Set<number>();
  for (let one = 0; one < platform.machines; one += 1) if (prng.below(2) === 1) stopped.add(one);
  for (let at = 0; at < changes; at += 1) {
    const machine = prng.below(platform.machines);
    const region = platform.regionOf(machine);
    const isStarted = stopped.delete(machine);
    if (!isStarted) stopped.add(machine);
    const bytes = bytesOf(platform.turned(machine, isStarted ? "started" : "stopped"));
    heard.single += bytes;
    if (region === 0) heard.regional += bytes;
    const isAlone = platform
      .machinesOf(platform.appOf(machine))
      .every((one) => one === machine || platform.regionOf(one) !== region || stopped.has(one));
    if (!isAlone) continue;
    heard.regional += bytesOf(platform.roomChanged(machine, isStarted ? ROOM.some : ROOM.none));
  }
  return heard;
}

function bytesOf(changeset: Changeset): number {
  return encodeBroadcast(changeset, 0).length;
}

const HERE = REGIONS[0] as string;
const MIB = 2 ** 20;
