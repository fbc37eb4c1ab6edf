/**
 * Compares the database size, routing table size and memory of an edge on a 20-region platform with
 * those of an edge in a single cluster with the same machines.
 *
 * The databases are filled through the store's merge code. For each case, a separate process loads
 * the stores and the routing table that an edge would have.
 */
import { execFile } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import type { Changeset } from "../../replica/types.ts";
import type { Bench, BenchContext, Sample } from "../measure.ts";
import type { EdgeMemory } from "./edge-memory.ts";
import { fill, type Place } from "./filled-store.ts";
import { Platform, platformSizeOf, REGIONS } from "./platform.ts";

const GOAL = { atMost: 0.15 } as const;

/** Flags: `--machines` (total for all regions), `--machines-per-app`, `--regions-per-app`. */
export const bench: Bench = {
  about: "data size of an edge in one of 20 regions, compared with a single cluster",
  figures: [
    { name: "database, to single cluster", unit: "x", target: GOAL },
    { name: "table, to single cluster", unit: "x", target: GOAL },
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
  const { flags, note, progress } = context;
  const size = platformSizeOf(flags);
  const { machines, machinesPerApp, regionsPerApp } = size;
  const createPlatform = (): Platform => new Platform(size);
  const { apps } = createPlatform();
  note(
    `${machines} machines in ${REGIONS.length} regions, ${apps} apps of ${machinesPerApp} machines ` +
      `in ${regionsPerApp} regions each`,
  );
  const folder = mkdtempSync(join(tmpdir(), "patina-bench-"));
  context.stack.defer(() => rmSync(folder, { recursive: true, force: true }));
  const prepare = async (name: string, parts: readonly Part[]): Promise<Edge> => {
    let databaseBytes = 0;
    for (const { place, changesets } of parts) databaseBytes += fill(place, changesets);
    const places = parts.map(({ place }) => place);
    const memory = await memoryOf(places, context.stack);
    progress(`${name}: ${memory.machines} machines in the table`);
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
  for (;;) {
    yield {
      "database, to single cluster": regional.databaseBytes / single.databaseBytes,
      "table, to single cluster": regional.tableBytes / single.tableBytes,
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

/** Measures memory in a separate process, so that nothing else is counted. */
async function memoryOf(
  places: readonly Place[],
  stack: AsyncDisposableStack,
): Promise<EdgeMemory> {
  const code = new URL("edge-memory.ts", import.meta.url).pathname;
  const ending = new AbortController();
  stack.defer(() => ending.abort());
  // Use a small young generation, as a real edge does.
  const flags = ["--expose-gc", "--max-semi-space-size=1"];
  const args = [...flags, code, HERE, JSON.stringify(places)];
  const { signal } = ending;
  const { stdout } = await promisify(execFile)(process.execPath, args, { signal });
  return JSON.parse(stdout) as EdgeMemory;
}

const HERE = REGIONS[0] as string;
const MIB = 2 ** 20;
