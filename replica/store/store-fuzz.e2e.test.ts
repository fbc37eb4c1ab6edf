/**
 * Fuzz test in which three writers conflict on a tiny key space and every replica pulls each
 * version from random peers.
 *
 * For some seeds each replica has a twin, which receives the same transactions and changesets but
 * merges every change through cr-sqlite. Both must store identical bytes, which verifies the code
 * that writes rows directly.
 */
import { afterAll, expect, test } from "vitest";
import type { Prng } from "#base/prng.ts";
import { createPrng } from "#base/prng.ts";
import { roundsOf } from "#tests/support/rounds.ts";
import type { Store } from "./store.ts";
import type { Pull } from "./store-fixture.ts";
import {
  StoreFolder,
  actor,
  apply,
  contendedWrites,
  isComplete,
  pick,
  pullVersions,
  storedState,
  tablesOf,
  writeAll,
} from "./store-fixture.ts";

/** Number of seeds. Set PATINA_FUZZ_SEEDS=3000 for a long run. */
const SEEDS = roundsOf("PATINA_FUZZ_SEEDS", { usual: 8, full: 300 });
/**
 * Every nth seed also runs twins (reference replicas that merge only through cr-sqlite), which
 * doubles its duration. Set PATINA_FUZZ_TWINS=1 to use them for all seeds.
 */
const TWINS_EVERY = Number(process.env["PATINA_FUZZ_TWINS"] ?? 4);
/**
 * Number of seeds per test. Splitting the run keeps each test within its timeout and shows
 * progress.
 */
const SEEDS_PER_TEST = 25;
/**
 * Timeout per test, long enough for a loaded host even if every seed also runs the cr-sqlite
 * reference replicas.
 */
const TEST_TIMEOUT_MS = 600_000;

/** Maps a store to its twin, which merges every change through cr-sqlite. */
const twins = new WeakMap<Store, Store>();
const folders: StoreFolder[] = [];
afterAll(() => folders.forEach((folder) => folder.remove()));

for (let first = 1; first <= SEEDS; first += SEEDS_PER_TEST) {
  const last = Math.min(SEEDS, first + SEEDS_PER_TEST - 1);
  test(
    `replicas that pull from random peers converge and match reference replicas that merge only through cr-sqlite (seeds ${first} to ${last})`,
    () => {
      const sum = { versions: 0, partials: 0, rowsWrittenDirectly: 0 };
      for (let seed = first; seed <= last; seed += 1) {
        const outcome = runSeed(seed);
        sum.versions += outcome.versions;
        sum.partials += outcome.partials;
        sum.rowsWrittenDirectly += outcome.rowsWrittenDirectly;
      }
      // Verify that the run exercised direct row writes, enough versions, and partial versions.
      const seeds = last - first + 1;
      expect(sum.rowsWrittenDirectly).toBeGreaterThan(Math.floor(seeds / TWINS_EVERY));
      expect(sum.versions).toBeGreaterThan(seeds * 10);
      expect(sum.partials).toBeGreaterThan(0);
    },
    TEST_TIMEOUT_MS,
  );
}

interface Outcome {
  readonly versions: number;
  readonly partials: number;
  readonly rowsWrittenDirectly: number;
}

function runSeed(seed: number): Outcome {
  const folder = new StoreFolder();
  folders.push(folder);
  const prng = createPrng(seed);
  const writers = [0, 1, 2].map((index) => openPair({ folder, seed }, `w${index}`, index + 1));
  const stats = { partials: 0 };
  for (let step = 0; step < 30; step += 1) {
    writeRandom(pick(prng, writers), prng);
    const reader = pick(prng, writers);
    pullSome({ reader, peers: writers, prng, stats, isThorough: false });
  }
  const fresh = [openPair({ folder, seed }, "f0", 0), openPair({ folder, seed }, "f1", 9)];
  const everyone = [...writers, ...fresh];
  for (let round = 0; !everyone.every((store) => isComplete(store, writers)); round += 1) {
    expect(round, `seed ${seed} did not converge`).toBeLessThan(200);
    for (const reader of everyone) {
      pullSome({ reader, peers: everyone, prng, stats, isThorough: round > 20 });
    }
  }
  let rowsWrittenDirectly = 0;
  const tables = everyone.map(tablesOf);
  for (const table of tables) expect(table, `seed ${seed}`).toEqual(tables[0]);
  for (const store of everyone) {
    const twin = twins.get(store);
    if (twin === undefined) continue;
    expect(storedState(store), `seed ${seed}`).toEqual(storedState(twin));
    rowsWrittenDirectly += store.stats(0).apply.rowsWrittenDirectly;
    expect(twin.stats(0).apply.rowsWrittenDirectly).toBe(0);
  }
  folder.remove();
  const versions = writers.reduce(
    (sum, writer) => sum + writer.ledger.bookkeeping.head(writer.actorId),
    0,
  );
  return { versions, partials: stats.partials, rowsWrittenDirectly };
}

function openPair(run: { folder: StoreFolder; seed: number }, name: string, index: number): Store {
  const { folder, seed } = run;
  const actorId = actor(index);
  const store = folder.open(name, { actorId });
  if (seed % TWINS_EVERY === 0) {
    twins.set(store, folder.open(`${name}-twin`, { actorId, writesRowsDirectly: false }));
  }
  return store;
}

function writeRandom(store: Store, prng: Prng): void {
  const statements = contendedWrites(prng);
  const written = writeAll(store, statements);
  const twin = twins.get(store);
  if (twin !== undefined) expect(writeAll(twin, statements)).toEqual(written);
}

function pullSome({ stats, ...pull }: Pull & { readonly stats: { partials: number } }): void {
  const { changesets, outcomes } = pullVersions(pull);
  const twin = twins.get(pull.reader);
  if (twin !== undefined) expect(apply(twin, changesets)).toEqual(outcomes);
  for (const outcome of outcomes) {
    expect(outcome.kind, outcome.reason).not.toBe("refused");
    if (outcome.kind === "buffered") stats.partials += 1;
  }
}
