/**
 * Tests tombstone collection. In the fuzz test, hosts move to the next cluster generation one at a
 * time while they all write and exchange versions in random order and in chunks. One host is
 * offline during the deletes and returns later, and an old backup is restored.
 *
 * The test assumes that replicas of different generations exchange nothing.
 * `replica/sim/generation.sim.test.ts` verifies that with the real protocol code.
 */
import { afterAll, expect, test } from "vitest";
import type { Prng } from "#base/prng.ts";
import { createPrng } from "#base/prng.ts";
import { roundsOf } from "#tests/support/rounds.ts";
import { lastClusterId } from "../store/cluster-id.ts";
import { clearEmptyVersions } from "../store/maintenance/empty-versions.ts";
import type { Store } from "../store/store.ts";
import {
  StoreFolder,
  apply,
  contendedWrites,
  copyAll,
  pick,
  pullVersions,
  rowsOf,
  serve,
  tablesOf,
  write,
  writeAll,
} from "../store/store-fixture.ts";
import { backupDatabase, lastClusterIdAt, restoreDatabase, storedClusterId } from "./backup.ts";
import {
  cancelCollection,
  drawHorizon,
  isCollectionRequested,
  readHorizon,
  requestCollection,
  type Horizon,
} from "./tombstone-collection.ts";

/** Number of seeds. Set PATINA_FUZZ_SEEDS=3000 for a long run. */
const SEEDS = roundsOf("PATINA_FUZZ_SEEDS", { usual: 2, full: 10 });
/** Number of seeds per test. Splitting the run keeps each test within its timeout. */
const SEEDS_PER_TEST = 25;
/** Timeout per test, long enough for a loaded host. */
const TEST_TIMEOUT_MS = 600_000;

const folder = new StoreFolder();
afterAll(() => folder.remove());

for (let first = 1; first <= SEEDS; first += SEEDS_PER_TEST) {
  const last = Math.min(SEEDS, first + SEEDS_PER_TEST - 1);
  test(
    `after a tombstone collection, deleted rows stay deleted, reinserted rows survive, and all hosts converge (seeds ${first} to ${last})`,
    async () => {
      const sum: Outcome = { collected: 0, remade: 0 };
      for (let seed = first; seed <= last; seed += 1) {
        const { collected, remade } = await new World(seed).run();
        sum.collected += collected;
        sum.remade += remade;
      }
      // Verify that the run actually purged tombstones and reinserted rows.
      const seeds = last - first + 1;
      expect(sum.collected).toBeGreaterThan(seeds * 10);
      expect(sum.remade).toBeGreaterThan(seeds / 2);
    },
    TEST_TIMEOUT_MS,
  );
}

test("a tombstone collection purges the listed rows whether or not the replica had received their delete", () => {
  const [owner, late] = [open("owner"), open("late")];
  write(owner, "INSERT INTO t (id, a) VALUES ('x', 1)");
  write(owner, "INSERT INTO t (id, a) VALUES ('later life', 1)");
  copyAll(owner, late);
  write(owner, "DELETE FROM t");
  draw("owner");
  write(owner, "INSERT INTO t (id, a) VALUES ('later life', 2)");
  const gone = [moveToNextGeneration("owner", owner), moveToNextGeneration("late", late)];
  const stats = gone.map((store) => store.stats(0).tombstonesCollected);
  expect(stats).toEqual([1, 2]);
  expect(gone[1]?.databaseId).not.toBe(late.databaseId);
  expect(gone.map((store) => rowsOf(store, "SELECT id FROM t"))).toEqual([[["later life"]], []]);
  expect(gone.map((store) => rowsOf(store, "SELECT id FROM t__crsql_pks"))).toEqual([
    [["later life"]],
    [],
  ]);
  copyAll(gone[0]!, gone[1]!);
  expect(rowsOf(gone[1]!, "SELECT id, a FROM t")).toEqual([["later life", 2n]]);
  for (const store of gone) {
    expect(store.checkBookkeeping()).toMatchObject({ mismatched: [], findings: [] });
  }
});

test("a tombstone collection also purges a row on a replica that recorded the delete's version but kept the row", () => {
  // This case is why a collection file lists deletes, rather than versions that every replica must
  // have.
  const [writer, heir, misled] = [open("writer"), open("heir"), open("misled")];
  write(writer, "INSERT INTO t (id, a) VALUES ('x', 1)");
  for (const store of [heir, misled]) copyAll(writer, store);
  write(writer, "DELETE FROM t");
  copyAll(writer, heir);
  draw("writer");
  // The reinsert overwrites the delete, and the only replica that has the reinsert is then lost.
  write(heir, "INSERT INTO t (id, a) VALUES ('x', 2)");
  const versions = { start: 1, end: 2 };
  apply(misled, serve(heir, writer.actorId, versions));
  expect(misled.ledger.bookkeeping.contains(writer.actorId, versions)).toBe(true);
  expect(rowsOf(misled, "SELECT id, a FROM t")).toEqual([["x", 1n]]);
  const gone = moveToNextGeneration("misled", misled, horizonOf("writer"));
  expect(rowsOf(gone, "SELECT id, a FROM t")).toEqual([]);
});

test("a tombstone collection also purges the buffered changes of a purged row", () => {
  const [writer, other, late] = [open("first"), open("second"), open("buffering")];
  write(writer, "INSERT INTO t (id, a) VALUES ('x', 1)");
  for (const store of [other, late]) copyAll(writer, store);
  write(writer, "DELETE FROM t");
  draw("first");
  writeAll(other, [
    { sql: "UPDATE t SET a = 5" },
    { sql: "INSERT INTO t (id, a) VALUES ('y', 2)" },
  ]);
  const [update, ...rest] = serve(other, other.actorId, { start: 1, end: 1 }, 1);
  expect(apply(late, [update!])).toMatchObject([{ kind: "buffered" }]);
  const gone = moveToNextGeneration("buffering", late, horizonOf("first"));
  expect(rowsOf(gone, "SELECT count(*) FROM __corro_buffered_changes")).toEqual([[0n]]);
  expect(apply(gone, rest).at(-1)).toMatchObject({ kind: "applied" });
  expect(rowsOf(gone, "SELECT id, a FROM t")).toEqual([["y", 2n]]);
});

test("a tombstone collection runs only once, on a database with the cluster ID that the collection file was created for", () => {
  const store = open("twice");
  write(store, "INSERT INTO t (id, a) VALUES ('x', 1)");
  write(store, "DELETE FROM t");
  expect(draw("twice")).toEqual({ ...GENERATIONS, tombstones: 1 });
  const gone = moveToNextGeneration("twice", store, horizonOf("twice"));
  write(gone, "INSERT INTO t (id, a) VALUES ('x', 2)");
  // Request the collection again, as if the process had crashed before deleting the request.
  const again = moveToNextGeneration("twice", gone, horizonOf("twice"));
  expect(isCollectionRequested(pathOf("twice"))).toBe(false);
  expect(lastClusterId(again.databaseForTests)).toBe(1);
  expect(rowsOf(again, "SELECT id, a FROM t")).toEqual([["x", 2n]]);
});

test("rows deleted after the cutoff time keep their tombstones", () => {
  const store = open("recent");
  write(store, "INSERT INTO t (id, a) VALUES ('x', 1)");
  write(store, "DELETE FROM t");
  // All test transactions have a timestamp in June 2025.
  expect(draw("recent", new Date("2025-06-01")).tombstones).toBe(0);
  const gone = moveToNextGeneration("recent", store, horizonOf("recent"));
  expect(lastClusterId(gone.databaseForTests)).toBe(1);
  expect(rowsOf(gone, "SELECT col_version FROM t__crsql_clock")).toEqual([[2n]]);
});

test("a database with the previous cluster ID is rejected under the new cluster ID until it runs the tombstone collection", () => {
  const store = open("copied");
  write(store, "INSERT INTO t (id, a) VALUES ('x', 1)");
  const copy = `${pathOf("copied")}.copy`;
  backupDatabase({ source: pathOf("copied"), target: copy });
  expect(lastClusterIdAt(copy)).toBe(0);
  draw("copied");
  store.close();
  const start = (): Store => folder.open("copied", { clusterId: 1 });
  const refusal = { code: "STORE_IDENTITY", message: expect.stringContaining("rebuild 1") };
  expect(start).toThrow(expect.objectContaining(refusal));
  requestCollection(pathOf("copied"), horizonOf("copied"));
  start().close();
  // The cluster ID stored in the database now takes precedence over the configured one.
  expect(storedClusterId(pathOf("copied"))).toBe(1);
  open("copied");
});

test("an invalid collection file fails with STORE_HORIZON, not as a corrupt database", () => {
  const path = pathOf("other");
  open("other").close();
  const refusal = expect.objectContaining({ code: "STORE_HORIZON" });
  expect(() => readHorizon(path)).toThrow(refusal);
  requestCollection(path, path);
  expect(() => open("other")).toThrow(refusal);
  cancelCollection(path);
  open("other");
});

/** A test host. Its store is reopened when it moves to the next generation (cluster ID). */
interface Host {
  name: string;
  store: Store;
}

/** Counts from one seed, used to verify that the run exercised the collection. */
interface Outcome {
  /** Number of tombstones that the hosts purged. */
  collected: number;
  /** Number of rows that were reinserted. */
  remade: number;
}

/**
 * One fuzz scenario, with three members, an offline host, a host that joins later, and a restored
 * backup.
 */
class World {
  readonly #seed: number;
  readonly #prng: Prng;
  readonly #members: Host[];
  readonly #away: Host;
  readonly #outcome: Outcome = { collected: 0, remade: 0 };
  /** The reinserted keys and their values. */
  readonly #remade = new Map<string, bigint>();

  constructor(seed: number) {
    this.#seed = seed;
    this.#prng = createPrng(seed);
    this.#members = ["a", "b", "c"].map((name) => this.#start(name, 0));
    this.#away = this.#start("away", 0);
  }

  async run(): Promise<Outcome> {
    const prng = this.#prng;
    const old = [...this.#members, this.#away];
    const keys = [...DEAD, ...REMADE];
    for (const id of keys) write(pick(prng, old).store, "INSERT INTO t VALUES (?, 0, '')", id);
    this.#settle(old);
    const copy = `${pathOf(this.#away.name)}.copy`;
    backupDatabase({ source: pathOf(pick(prng, old).name), target: copy });
    // From here on, one host is offline and writes to its stale rows.
    const deletes = keys.map((id) => {
      this.#live(this.#members);
      const { store } = pick(prng, this.#members);
      write(store, "DELETE FROM t WHERE id = ?", id);
      return { id, actorId: store.actorId, version: store.ledger.bookkeeping.head(store.actorId) };
    });
    this.#settle(this.#members);
    for (const id of DEAD) write(this.#away.store, "UPDATE t SET b = 'stale' WHERE id = ?", id);
    const horizon = horizonOf(this.#away.name);
    drawHorizon(pathOf(pick(prng, this.#members).name), horizon, { ...GENERATIONS, before: LATE });
    for (let step = 0; step < 3; step += 1) this.#live(this.#members);
    this.#moveOneByOne(horizon, deletes);
    const restored = `restored-${this.#seed}`;
    const source = { kind: "file", path: copy } as const;
    await restoreDatabase({ source, target: pathOf(restored), identity: { kind: "new" } });
    const last = { name: restored, store: open(restored) };
    write(last.store, "UPDATE t SET b = 'restored' WHERE id LIKE 'dead%'");
    this.#moveToNextGeneration(last, horizon);
    const everyone = [...this.#members, this.#away, last];
    this.#settle(everyone);
    this.#check(everyone);
    for (const { store } of everyone) store.close();
    return this.#outcome;
  }

  #moveOneByOne(
    horizon: string,
    deletes: readonly { id: string; actorId: string; version: number }[],
  ): void {
    const prng = this.#prng;
    const returnsAt = prng.below(6);
    const due = [...this.#members, this.#away];
    const remake = REMADE.slice();
    for (let at = 0; due.length > 0; at += 1) {
      this.#live([...this.#members, ...(at >= returnsAt ? [this.#away] : [])]);
      if (at === 1) {
        const later = this.#start("later", generationOf(pick(prng, this.#members)));
        this.#members.push(later);
        if (generationOf(later) === 0) due.push(later);
      }
      const id = remake.at(-1);
      const deleted = deletes.find((one) => one.id === id);
      if (id !== undefined && deleted !== undefined && prng.below(2) === 0) {
        // A host that has seen the delete reinserts the row, under either the old or the new
        // cluster ID.
        const { actorId, version } = deleted;
        const { store } = pick(prng, this.#members);
        if (store.ledger.bookkeeping.contains(actorId, { start: version, end: version })) {
          remake.pop();
          this.#remade.set(id, BigInt(at));
          write(store, "INSERT INTO t VALUES (?, ?, 'anew')", id, BigInt(at));
          this.#outcome.remade += 1;
        }
      }
      const host = pick(prng, due);
      due.splice(due.indexOf(host), 1);
      this.#moveToNextGeneration(host, horizon);
    }
  }

  #moveToNextGeneration(host: Host, horizon: string): void {
    host.store = moveToNextGeneration(host.name, host.store, horizon);
    this.#outcome.collected += host.store.stats(0).tombstonesCollected;
    if (this.#prng.below(4) > 0) return;
    // Repeat the collection, as if the process had crashed before deleting the request.
    host.store = moveToNextGeneration(host.name, host.store, horizon);
    expect(host.store.stats(0).tombstonesCollected).toBe(0);
  }

  /** Runs random writes, and syncs between hosts that have the same cluster ID. */
  #live(hosts: readonly Host[]): void {
    const prng = this.#prng;
    for (let step = 0; step < 3; step += 1) {
      const { store } = pick(prng, hosts);
      writeAll(store, contendedWrites(prng));
      // Update a row that may already be deleted on other hosts.
      const id = pick(prng, DEAD);
      write(store, "UPDATE t SET a = ? WHERE id = ?", BigInt(prng.below(100)), id);
      this.#pull(pick(prng, hosts), hosts, false);
      const { databaseForTests } = pick(prng, hosts).store;
      if (prng.below(4) === 0) clearEmptyVersions(databaseForTests, { from: 0, end: 1e15 });
    }
  }

  /**
   * Pulls versions from the hosts that have the reader's cluster ID. Returns true if any changeset
   * was new.
   */
  #pull(reader: Host, hosts: readonly Host[], isThorough: boolean): boolean {
    const peers = hosts.filter((peer) => generationOf(peer) === generationOf(reader));
    const stores = peers.map(({ store }) => store);
    const { outcomes } = pullVersions({
      reader: reader.store,
      peers: stores,
      prng: this.#prng,
      isThorough,
    });
    const refused = outcomes.filter(({ kind }) => kind === "refused");
    expect(refused, `seed ${this.#seed}`).toEqual([]);
    return outcomes.some(({ kind }) => kind !== "known");
  }

  /**
   * Syncs until no host has anything new for another, including versions from actors that have
   * left.
   */
  #settle(hosts: readonly Host[]): void {
    for (let round = 0, hasNewVersions = true; hasNewVersions; round += 1) {
      expect(round, `seed ${this.#seed} did not converge`).toBeLessThan(200);
      // One peer per host supplies nearly everything. Later rounds pull the remainder from all
      // peers.
      const isLast = round >= 2;
      const peersOf = (host: Host): readonly Host[] =>
        isLast
          ? hosts
          : [
              pick(
                this.#prng,
                hosts.filter((peer) => peer !== host),
              ),
            ];
      const updatedHosts = hosts.filter((host) => this.#pull(host, peersOf(host), true));
      hasNewVersions = !isLast || updatedHosts.length > 0;
    }
  }

  #check(hosts: readonly Host[]): void {
    const name = `seed ${this.#seed}`;
    const tables = hosts.map(({ store }) => tablesOf(store));
    for (const table of tables) expect(table, name).toEqual(tables[0]);
    const { store } = hosts[0]!;
    const dead = DEAD.map((id) => `'${id}'`).join(", ");
    expect(rowsOf(store, `SELECT * FROM t WHERE id IN (${dead})`), name).toEqual([]);
    for (const [id, value] of this.#remade) {
      expect(rowsOf(store, `SELECT a, b FROM t WHERE id = '${id}'`), name).toEqual([
        [value, "anew"],
      ]);
    }
    for (const host of hosts) {
      expect(host.store.checkBookkeeping(), name).toMatchObject({ mismatched: [], findings: [] });
    }
  }

  #start(name: string, generation: number): Host {
    const full = `${name}-${this.#seed}`;
    return { name: full, store: folder.open(full, { clusterId: generation }) };
  }
}

/** Keys that are deleted permanently. */
const DEAD = ["dead-0", "dead-1", "dead-2"];
/** Keys that are deleted and then reinserted by one host. */
const REMADE = ["remade-0", "remade-1"];
const GENERATIONS = { from: 0, generation: 1 };
/** A cutoff time later than every test transaction. */
const LATE = new Date("2030-01-01");

function generationOf({ store }: Host): number {
  return lastClusterId(store.databaseForTests) ?? 0;
}

function open(name: string): Store {
  return folder.open(name, { clusterId: 0 });
}

function pathOf(name: string): string {
  return folder.options(name).path;
}

function horizonOf(name: string): string {
  return `${pathOf(name)}.horizon`;
}

function draw(name: string, before = LATE): Horizon {
  return drawHorizon(pathOf(name), horizonOf(name), { ...GENERATIONS, before });
}

function moveToNextGeneration(name: string, store: Store, horizon = horizonOf("owner")): Store {
  requestCollection(pathOf(name), horizon);
  store.close();
  return open(name);
}
