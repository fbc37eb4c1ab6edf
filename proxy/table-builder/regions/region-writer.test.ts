/**
 * Tests `RegionWriter` with a real routing table and SQLite. The election and the rules for conflicts are
 * tested with `RegionSummary`.
 */
import { readFileSync } from "node:fs";
import { setImmediate as nextIteration } from "node:timers/promises";
import Database from "better-sqlite3";
import { expect, onTestFinished, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { type Guard, guardColumn, guardToId } from "#model/rows/route-guards.ts";
import { withNamesInFile } from "#replica/store/schema/own-tables.ts";
import type { SqlValue, Statement } from "#replica/types.ts";
import { GLOBAL_TABLES, tableRowsOf } from "#routing/regions/global-rows.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { hostnameRow, machineRows, rowOf, rowsEvent, settingsRow } from "#routing/rows-fixture.ts";
import type { Candidate, RowChange } from "#routing/types.ts";
import { RegionWriter } from "./region-writer.ts";

test("RegionWriter logs both region names and the config key when edges of one cluster disagree on the region", async () => {
  const edge = new Edge([rowOf("nodes", ["two"], { id: "two", kind: "edge", region: "fra" })]);
  await edge.takeOver();
  const msg = expect.stringMatching(/two .* fra, .* ams: .*replica\.region/);
  expect(edge.lines).toMatchObject([{ level: "warn", event: "regions-mixed", msg }]);
});

test("RegionWriter publishes each guard in the transaction of its hostname or deletion, and no machine's guard", async () => {
  const guardId = (kind: Guard["kind"], id: string) =>
    guardToId({ appId: "a", kind, id }, "ip_allow");
  const guard = (kind: Guard["kind"], id: string) =>
    rowOf("apps", [guardId(kind, id)], { settings: guardColumn(["ip_allow"]) });
  const hostnames = idsOf(500);
  const edge = new Edge([
    guard("deleted", ""),
    guard("machines", "m"),
    ...hostnames.flatMap((id) => [
      guard("hostnames", id),
      rowOf("hostnames", [id], { app_id: "a" }),
    ]),
  ]);
  edge.database.exec("INSERT INTO apps (id, node_id) VALUES ('a', 'region/ams')");
  await edge.takeOver();
  const placeOf = (id: string): number => edge.written.findIndex((ids) => ids.includes(id));
  expect(new Set(hostnames.map(placeOf))).toEqual(new Set([0, 1, 2]));
  expect(hostnames.map((id) => placeOf(guardId("hostnames", id)))).toEqual(hostnames.map(placeOf));
  expect(edge.written[placeOf("a")]).toContain(guardId("deleted", ""));
  expect(placeOf(guardId("machines", "m"))).toBe(-1);
});

test.each([300, 1_200])(
  "a new publisher of %i apps writes only the rows that differ",
  async (count) => {
    const edge = new Edge(idsOf(count).flatMap(appRows));
    await edge.takeOver();
    expect(edge.counts()).toEqual([count, count, count]);
    expect(Math.max(...edge.written.map((ids) => ids.length))).toBe(200);
    edge.database.exec(`DELETE FROM apps WHERE id = 'app-1';
    UPDATE hostnames SET app_id = 'other' WHERE hostname = 'app-2.test';
    UPDATE patina_region_apps SET room = 0 WHERE app_id = 'app-3';
    UPDATE apps SET node_id = 'region/syd', settings = '{}' WHERE id = 'app-4';
    INSERT INTO hostnames (hostname, node_id) VALUES ('old.test', 'region/ams'), ('syd.test', 'region/syd');
    INSERT INTO patina_region_apps VALUES ('old', 'ams', 2), ('old', 'syd', 2)`);
    await edge.takeOver();
    expect(edge.written).toEqual([["app-3"], ["app-1"], ["app-2.test"], ["old.test"], ["old"]]);
    expect(edge.counts()).toEqual([count, count + 1, count + 1]);
    await edge.takeOver();
    expect(edge.written).toEqual([]);
  },
);

test.each([300, 1_200])(
  "a deploy waits behind one page while %i apps are first published",
  async (count) => {
    const edge = new Edge(idsOf(count).flatMap(appRows));
    edge.writer.setCurrent(true);
    for (let step = 0; step < 10; step += 1) await nextIteration();
    edge.apply(appRows("new"));
    vi.advanceTimersByTime(10);
    expect(edge.written.slice(1)).toEqual([["new"], ["new", "new.test"]]);
  },
);

test("a comparison writes its pages in order, and pauses for as long as a page has taken", async () => {
  const edge = new Edge(idsOf(300).flatMap(appRows));
  edge.writer.setCurrent(true);
  await nextIteration();
  await edge.settle(100);
  await edge.settle(99);
  expect(edge.written).toEqual([idsOf(300).toSorted().slice(0, 200)]);
  await edge.settle(1);
  expect(edge.counts()).toEqual([300, 300, 300]);
});

test("a comparison misses no row while the routing table grows and shrinks", async () => {
  const ids = idsOf(1_200);
  const edge = new Edge(ids.slice(0, 400).flatMap(appRows));
  edge.writer.setCurrent(true);
  await nextIteration();
  edge.apply(ids.slice(400).flatMap(appRows));
  edge.apply(ids.slice(0, 100).flatMap(appRows).map(deleted));
  await edge.settle();
  expect(edge.counts()).toEqual([1_100, 1_100, 1_100]);
});

test("a comparison logs a failed read and retries it", async () => {
  const edge = new Edge(appRows("a"));
  edge.select.mockRejectedValueOnce(new Error("disk I/O error"));
  await edge.takeOver();
  expect(edge.lines).toMatchObject([{ event: "not-published" }]);
  await edge.settle(1_000);
  expect(edge.counts()).toEqual([1, 1, 1]);
});

test.each([30, 300])(
  "an idle publisher of %i apps reads only the one with a soft limit",
  async (count) => {
    const edge = new Edge([
      ...idsOf(count).flatMap(appRows),
      hostnameRow(),
      ...machineRows("m", { soft: 1 }),
    ]);
    await edge.takeOver();
    await edge.settle(10_000);
    const isFull = vi.spyOn(edge.table.region, "isFull");
    edge.table.started(edge.table.pick("a.test", [], 0).candidate as Candidate);
    await edge.settle(5_000);
    expect(isFull.mock.calls).toEqual([["a"]]);
    expect(await edge.select("SELECT app_id FROM patina_region_apps WHERE room = 1", [])).toEqual([
      ["a"],
    ]);
  },
);

test("the global database forgets a deleted app, and keeps one that has only lost its machines", async () => {
  const edge = new Edge(["gone", "idle"].flatMap(appRows));
  await edge.takeOver();
  edge.apply([...appRows("gone"), ...machineRows("idle")].map(deleted));
  await edge.settle(10);
  await edge.settle(5_000);
  expect(edge.counts()).toEqual([1, 1, 1]);
  expect(await edge.select("SELECT app_id, room FROM patina_region_apps", [])).toEqual([
    ["idle", 0],
  ]);
});

/** An edge whose writes reach the global database, and return as changes, only during `settle`. */
class Edge {
  readonly database = new Database(":memory:");
  readonly lines: unknown[] = [];
  /** The IDs in each transaction since the last takeover. */
  written: string[][] = [];
  readonly table: RoutingTable = new RoutingTable({
    standpoint: { region: "ams" },
    onApp: (app, hasLocal) => this.writer.appChanged(app, hasLocal),
    onRow: (change, _previous, stream) => this.writer.rowChanged(change, stream),
  });
  readonly writer: RegionWriter;
  readonly select = vi.fn((sql: string, params: readonly SqlValue[]) =>
    Promise.resolve(this.#prepare(sql).raw().all(params) as SqlValue[][]),
  );
  readonly #queue: Statement[] = [];
  readonly #prepared = new Map<string, Database.Statement>();

  constructor(rows: readonly RowChange[]) {
    vi.useFakeTimers({
      toFake: ["setTimeout", "clearTimeout", "setInterval", "clearInterval", "performance"],
    });
    for (const name of ["apps", "global/hostnames", "global/patina_region_apps"])
      this.database.exec(
        readFileSync(new URL(`../../../replica/schema/${name}.sql`, import.meta.url), "utf8"),
      );
    this.writer = new RegionWriter({
      region: "ams",
      node: "one",
      table: this.table,
      log: createLogger({
        level: "warn",
        nowMs: () => 0,
        write: (line) => void this.lines.push(JSON.parse(line)),
      }),
      write: (statements) => {
        this.#queue.push(...statements);
        const all = statements.map(({ params }) => params as { id?: string; apps: string });
        this.written.push(all.flatMap(({ id, apps }) => id ?? (JSON.parse(apps) as string[])));
      },
    });
    onTestFinished(() => {
      this.writer.stop();
      this.database.close();
      vi.useRealTimers();
    });
    this.writer.opened(this);
    this.apply(rows);
  }

  apply(rows: readonly RowChange[]): void {
    this.table.apply(rowsEvent(rows));
  }

  async takeOver(): Promise<void> {
    this.written = [];
    this.writer.setCurrent(false);
    this.writer.setCurrent(true);
    await this.settle();
  }

  /** Advances the clock, and commits the queued writes until the writer has stopped reading. */
  async settle(afterMs = 0): Promise<void> {
    vi.advanceTimersByTime(afterMs);
    for (let reads = -1; reads !== this.select.mock.calls.length;) {
      reads = this.select.mock.calls.length;
      for (let step = 0; step < 4; step += 1) {
        for (const statement of this.#queue.splice(0)) this.#commit(statement);
        await nextIteration();
      }
    }
  }

  counts(): unknown[] {
    return TABLES.map((name) => this.#prepare(`SELECT count(*) FROM ${name}`).pluck().get());
  }

  #commit({ sql, params }: Statement): void {
    const table = TABLES.findLast((name) => sql.includes(name)) as string;
    for (const row of this.#prepare(`${sql} RETURNING *`).all(params) as Record<string, string>[]) {
      const key = (GLOBAL_TABLES[table] ?? []).map((column) => String(row[column]));
      const change = rowOf(table, key, sql.startsWith("DELETE") ? null : row);
      this.writer.rowChanged(change, 1);
      this.table.apply(rowsEvent(tableRowsOf(change, "ams")), 1);
    }
  }

  #prepare(sql: string): Database.Statement {
    return this.#prepared.getOrInsertComputed(sql, () =>
      this.database.prepare(withNamesInFile(this.database, sql)),
    );
  }
}

function idsOf(count: number): string[] {
  return Array.from({ length: count }, (_, at) => `app-${at}`);
}

function appRows(app: string): RowChange[] {
  return [settingsRow({ compression: true }, app), hostnameRow(app), ...machineRows(app, { app })];
}

function deleted(change: RowChange): RowChange {
  return { ...change, row: null };
}

const TABLES = ["apps", "hostnames", "patina_region_apps"];
