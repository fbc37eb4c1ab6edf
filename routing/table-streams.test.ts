/** Tests a routing table that is fed by two change streams against a reference model of both. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { IS_FULL } from "#tests/support/rounds.ts";
import { ImageLoad } from "./table/memory/table-image.ts";
import { RoutingTable } from "./routing-table.ts";
import { allocateSharedTable, NextTable, planOfNextBuilder } from "./table/shared-table.ts";
import {
  ACTOR,
  changeAmong,
  changeOf,
  expectSame,
  HERE,
  SIZE,
  WATERMARK,
} from "./table-changes-fixture.ts";
import { TableModel } from "./table-model-fixture.ts";
import type { RowChange, StreamNumber } from "./types.ts";

test("property: a table with two streams matches the reference model across resets, interruptions and restarts", async () => {
  await fc.assert(
    fc.property(fc.array(step, { minLength: 1, maxLength: 12 }), (steps) => {
      const world = new World();
      for (const one of steps) {
        world[one.kind](one);
        expectSame(world.table, world.both());
      }
    }),
    { numRuns: IS_FULL ? 3_000 : 60 },
  );
});

test("when both streams have a row, the first stream's row wins until it is deleted", () => {
  const table = new RoutingTable({ standpoint: HERE });
  const hostname = (app_id: string | null) =>
    changeOf(
      "hostnames",
      ["a.test"],
      app_id === null ? null : { hostname: "a.test", app_id, service: null },
    );
  const goesTo = (): string | null => table.appOf("a.test");
  const take = (app: string | null, stream: StreamNumber): string | null => {
    feed(table, [hostname(app)], stream);
    return goesTo();
  };
  expect(take("global", 1)).toBe("global");
  expect(take("region", 0)).toBe("region");
  expect(take("moved", 1)).toBe("region");
  for (const stream of [0, 1] as const) {
    table.applyRemovalEarly(hostname(null), stream);
    expect(goesTo()).toBe("region");
  }
  expect(take(null, 0)).toBe("moved");
  expect(take(null, 0)).toBe("moved");
  expect(take("region", 0)).toBe("region");
  expect(take(null, 1)).toBe("region");
  expect(take(null, 0)).toBe(null);
});

test("a replacement table becomes active only after both streams have caught up", () => {
  const world = new World();
  const [first, second] = [machine("m1"), machine("m2")];
  feed(world.table, first, 0);
  feed(world.table, second, 1);
  const table = world.nextBuilder();
  startOver(table, first, 0);
  expect(table.isInUse).toBe(false);
  startOver(table, second, 1);
  expect(table.isInUse).toBe(true);
  expect(table.machineCount).toBe(2);
});

test("keepOnly removes the rows of a change stream that is no longer followed, and keeps all other rows", () => {
  const table = new RoutingTable({ standpoint: HERE });
  feed(table, machine("m1"), 0);
  feed(table, [...machine("m1"), ...machine("m2")], 1);
  table.keepOnly([0]);
  expect([...table.rows()].map(({ key }) => key[0])).toEqual(["m1", "m1"]);
  const used = table.bytesUsed;
  feed(table, machine("m2"), 1);
  table.keepOnly([0]);
  feed(table, [], 0);
  expect(table.bytesUsed).toBe(used);
});

interface Batch {
  readonly stream: StreamNumber;
  readonly rows: readonly RowChange[];
  /** Rows that the other stream delivers during the same step. */
  readonly others: readonly RowChange[];
}

/** A routing table together with models of the two databases that feed it. */
class World {
  table: RoutingTable;
  #plan = allocateSharedTable({ ...SIZE, readers: 1 });
  readonly #models = [new TableModel(), new TableModel()] as const;

  constructor() {
    this.table = new RoutingTable({ standpoint: HERE, shared: this.#plan });
  }

  /** Merges both models. The first stream's row wins if both have the same key. */
  both(): TableModel {
    const both = new TableModel();
    for (const model of this.#models.toReversed()) for (const row of model.rows()) both.apply(row);
    return both;
  }

  /** Delivers changes, half of them twice. */
  change({ stream, rows }: Batch): void {
    this.#commit(rows, stream);
    feed(this.table, rows, stream);
    feed(this.table, rows.slice(rows.length / 2), stream);
  }

  /**
   * Delays changes from both streams, applying only their removals early, and then delivers them in
   * full.
   */
  hold({ stream, rows, others }: Batch): void {
    const batches = [
      [rows, stream],
      [others, otherOf(stream)],
    ] as const;
    for (const [some, of] of batches) for (const row of some) this.table.applyRemovalEarly(row, of);
    for (const [some, of] of batches) {
      this.#commit(some, of);
      feed(this.table, some, of);
    }
  }

  /**
   * Resets a stream, interrupts it, and resets it again while the other stream keeps delivering
   * changes.
   */
  startOver({ stream, rows, others }: Batch): void {
    this.table.apply({ kind: "reset", reason: "test" }, stream);
    feed(this.table, rows.slice(rows.length / 2), stream);
    this.change({ stream: otherOf(stream), rows: others, others: [] });
    // These rows are deleted while the stream is disconnected.
    this.#commit(
      rows.map((row) => ({ ...row, row: null })),
      stream,
    );
    startOver(this.table, this.#all(stream), stream);
  }

  /**
   * Restores the routing table from a saved copy of its memory in the middle of a stream reset, as
   * a new process would.
   */
  restart({ stream, rows }: Batch): void {
    this.table.apply({ kind: "reset", reason: "test" }, stream);
    feed(this.table, rows, stream);
    const image = this.table.image();
    this.#plan = allocateSharedTable({ ...SIZE, readers: 1 });
    const load = ImageLoad.begin(this.#plan, image);
    if (!load.ok) throw new Error(load.error);
    for (const [at, part] of load.value.parts.entries()) part.set(image.parts[at] as Uint8Array);
    load.value.finish();
    this.table = new RoutingTable({ standpoint: HERE, shared: this.#plan });
    startOver(this.table, this.#all(stream), stream);
  }

  /** Replaces the table thread and sends all rows of both streams to the new one. */
  replace({ stream }: Batch): void {
    this.nextBuilder();
    for (const one of [stream, otherOf(stream)]) startOver(this.table, this.#all(one), one);
    expect(this.table.isInUse).toBe(true);
  }

  nextBuilder(): RoutingTable {
    this.#plan = planOfNextBuilder(this.#plan);
    expect(new NextTable(this.#plan).clear()).toBe(true);
    return (this.table = new RoutingTable({ standpoint: HERE, shared: this.#plan }));
  }

  #commit(rows: readonly RowChange[], stream: StreamNumber): void {
    for (const row of rows) this.#models[stream].apply(row);
  }

  #all(stream: StreamNumber): readonly RowChange[] {
    return this.#models[stream].rows().map((row) => ({ ...row, actorId: ACTOR, version: 1 }));
  }
}

const rows = fc.array(changeAmong(4), { maxLength: 20 });
const step = fc.record({
  kind: fc.constantFrom("change", "change", "hold", "startOver", "restart", "replace"),
  stream: fc.constantFrom<StreamNumber>(0, 1),
  rows,
  others: rows,
});

function otherOf(stream: StreamNumber): StreamNumber {
  return stream === 0 ? 1 : 0;
}

function startOver(table: RoutingTable, all: readonly RowChange[], stream: StreamNumber): void {
  table.apply({ kind: "reset", reason: "test" }, stream);
  feed(table, all, stream);
  table.apply({ kind: "caughtUp", watermark: WATERMARK }, stream);
}

function feed(table: RoutingTable, some: readonly RowChange[], stream: StreamNumber): void {
  table.apply({ kind: "rows", rows: some, watermark: WATERMARK }, stream);
}

function machine(id: string): readonly RowChange[] {
  const row = { id, app_id: "a0", node_id: "n0", region: "ams", state: "started" };
  const service = { machine_id: id, name: "web", protocol: "http", address: "192.0.2.1:80" };
  return [changeOf("machines", [id], row), changeOf("services", [id, "web"], service)];
}
