import * as fc from "fast-check";
import { expect, test, vi } from "vitest";
import { IS_FULL } from "#tests/support/rounds.ts";
import { RoutingTable } from "./routing-table.ts";
import { TableMemory } from "./table/memory/table-memory.ts";
import {
  allocateSharedTable,
  attachReader,
  NextTable,
  planOfNextBuilder,
  planOfReader,
} from "./table/shared-table.ts";
import {
  ACTOR,
  changeAmong,
  changeOf,
  expectSame,
  HERE,
  HOSTS,
  id,
  SIZE,
  WATERMARK,
} from "./table-changes-fixture.ts";
import { TableModel } from "./table-model-fixture.ts";
import type { RowChange } from "./types.ts";

const RUNS = { numRuns: IS_FULL ? 1_000 : 20 };

test("property: the routing table matches the reference model after any changes, including interrupted stream resets", async () => {
  await fc.assert(
    fc.property(fc.array(batches, { minLength: 1, maxLength: 8 }), (events) => {
      const table = emptyTable();
      const model = new TableModel();
      for (const { rows, startsOver } of events) {
        for (const row of rows) model.apply(row);
        if (startsOver) {
          // The first reset is interrupted after half of the rows, and the second one resends
          // everything.
          table.apply({ kind: "reset", reason: "test" });
          feed(table, rows.slice(0, rows.length / 2));
          table.apply({ kind: "reset", reason: "test" });
          feed(
            table,
            model.rows().map((row) => ({ ...row, actorId: ACTOR, version: 1 })),
          );
          table.apply({ kind: "caughtUp", watermark: WATERMARK });
        } else {
          feed(table, rows);
          feed(table, rows.slice(rows.length / 2));
        }
        expectSame(table, model);
      }
    }),
    RUNS,
  );
});

test("property: the routing table depends only on the current rows, not on their order or history", async () => {
  await fc.assert(
    fc.property(
      fc.array(change, { maxLength: 40 }),
      fc.array(fc.nat(), { minLength: 40 }),
      (changes, order) => {
        const table = emptyTable();
        for (const one of changes) feed(table, [one]);
        const rows = [...table.rows()].map((row) => ({ ...row, actorId: ACTOR, version: 1 }));
        const shuffled = rows
          .map((row, at) => ({ row, at: order[at] ?? at }))
          .toSorted((one, other) => one.at - other.at);
        const fresh = emptyTable();
        feed(
          fresh,
          shuffled.map(({ row }) => row),
        );
        expect(explain(fresh)).toEqual(explain(table));
      },
    ),
    RUNS,
  );
});

test("property: incremental updates to an app with many machines give the same candidates as a full rebuild", async () => {
  const many = Array.from({ length: 40 }, (_, at) => machineRows(`m${at}`, `n${at % 3}`)).flat();
  const samples = fc.tuple(id("n", 3), fc.integer({ min: 1, max: 300 }));
  const step = fc.tuple(
    fc.array(changeAmong(44), { minLength: 1, maxLength: 5 }),
    fc.option(samples),
  );
  await fc.assert(
    fc.property(fc.array(step, { minLength: 1, maxLength: 20 }), (steps) => {
      const table = emptyTable();
      const fresh = emptyTable();
      feed(table, [
        ...many,
        changeOf("hostnames", ["a.test"], { hostname: "a.test", app_id: "a0" }),
      ]);
      for (const [changes, sample] of steps) {
        feed(table, changes);
        if (sample === null) continue;
        const [nodeId, rttMs] = sample;
        table.sampleRtt({ nodeId }, rttMs);
      }
      const rows = [...table.rows()].map((row) => ({ ...row, actorId: ACTOR, version: 1 }));
      feed(fresh, rows);
      for (const [, sample] of steps) {
        if (sample !== null) fresh.sampleRtt({ nodeId: sample[0] }, sample[1]);
      }
      expect(explain(table)).toEqual(explain(fresh));
    }),
    RUNS,
  );
});

test("property: repeatedly inserting and deleting all rows does not grow the routing table's memory use", async () => {
  await fc.assert(
    fc.property(fc.array(batches, { minLength: 1, maxLength: 8 }), (events) => {
      const table = emptyTable();
      const used = Array.from({ length: 5 }, () => {
        for (const { rows } of events) feed(table, rows);
        feed(
          table,
          [...table.rows()].map(({ table: of, key }) => changeOf(of, key, null)),
        );
        // Memory freed by one batch is reclaimed during the next batch.
        feed(table, []);
        expect([...table.rows()]).toEqual([]);
        return table.bytesUsed;
      });
      // The routing table's indexes never shrink, so only the last two rounds are compared.
      expect(used.at(-1)).toBe(used.at(-2));
    }),
    RUNS,
  );
});

test("property: after the thread that builds the routing table exits at any point, its replacement builds a table that matches the reference model", async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.array(change, { maxLength: 30 }), { minLength: 1, maxLength: 8 }),
      fc.nat(1_500),
      (events, steps) => {
        const shared = allocateSharedTable({ ...SIZE, readers: 2 });
        const table = new RoutingTable({ standpoint: HERE, shared });
        endAfter(steps, () => {
          for (const rows of events) feed(table, rows);
        });
        // Readers must still be able to route with the half-updated table.
        const reader = attachReader(planOfReader(shared, 1));
        for (const host of HOSTS) reader.pick(host, [], 0);
        const plan = planOfNextBuilder(shared);
        expect(new NextTable(plan).clear()).toBe(true);
        const next = new RoutingTable({ standpoint: HERE, shared: plan });
        const model = new TableModel();
        for (const row of events.flat()) model.apply(row);
        next.apply({ kind: "reset", reason: "another builder" });
        feed(
          next,
          model.rows().map((row) => ({ ...row, actorId: ACTOR, version: 1 })),
        );
        next.apply({ kind: "caughtUp", watermark: WATERMARK });
        expectSame(next, model);
        for (const host of HOSTS) {
          const { candidate } = reader.pick(host, [], 0);
          expect(candidate?.appId).toBe(next.pick(host, [], 0).candidate?.appId);
        }
      },
    ),
    RUNS,
  );
});

/**
 * Simulates a crash of the table thread by throwing after `steps` allocations, frees or atomic
 * stores.
 */
function endAfter(steps: number, work: () => void): void {
  let left = steps;
  const step = (): void => {
    if (left === 0) throw new Ended();
    left -= 1;
  };
  const { allocate, free } = TableMemory.prototype;
  const store = Atomics.store.bind(Atomics);
  const spies = [
    vi.spyOn(TableMemory.prototype, "allocate").mockImplementation(function broken(
      this: TableMemory,
      length,
    ) {
      step();
      return allocate.call(this, length);
    }),
    vi.spyOn(TableMemory.prototype, "free").mockImplementation(function broken(
      this: TableMemory,
      at,
      length,
    ) {
      step();
      free.call(this, at, length);
    }),
    vi.spyOn(Atomics, "store").mockImplementation(((cells: Int32Array, at: number, to: number) => {
      step();
      return store(cells, at, to);
    }) as typeof Atomics.store),
  ];
  try {
    work();
  } catch (error) {
    if (!(error instanceof Ended)) throw error;
  } finally {
    for (const spy of spies) spy.mockRestore();
  }
}

class Ended extends Error {}

const change = changeAmong(6);

const batches = fc.record({
  rows: fc.array(change, { maxLength: 30 }),
  startsOver: fc.boolean(),
});

function machineRows(machine: string, node_id: string): RowChange[] {
  const row = { id: machine, app_id: "a0", node_id, region: "ams", state: "started" };
  const service = { machine_id: machine, name: "web", protocol: "http", address: "192.0.2.1:80" };
  return [changeOf("machines", [machine], row), changeOf("services", [machine, "web"], service)];
}

function emptyTable(): RoutingTable {
  const shared = allocateSharedTable({ ...SIZE, readers: 1 });
  return new RoutingTable({ standpoint: HERE, shared });
}

function feed(table: RoutingTable, rows: readonly RowChange[]): void {
  table.apply({ kind: "rows", rows, watermark: WATERMARK });
}

/**
 * Returns the `explain` output for all test hostnames, without the slot numbers that differ between
 * tables.
 */
function explain(table: RoutingTable) {
  return HOSTS.map((host) => {
    const { candidates, ...rest } = table.explain(host, 0);
    const views = candidates.map(({ candidate, ...view }) => {
      const { cell: _cell, generation: _generation, hostCell: _hostCell, ...stable } = candidate;
      return { ...view, ...stable };
    });
    return { ...rest, views };
  });
}
