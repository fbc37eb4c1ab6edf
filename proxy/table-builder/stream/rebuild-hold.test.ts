import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import type { ChangeStreamEvent, RowChange } from "#replica/types.ts";
import { RebuildHold, rebuildMarkerOf } from "./rebuild-hold.ts";

const folder = mkdtempSync(join(tmpdir(), "patina-hold-"));
const databasePath = join(folder, "patina.db");
const marker = rebuildMarkerOf(databasePath);
const changed: ChangeStreamEvent[] = [];
const lines: string[] = [];
afterEach(() => {
  vi.useRealTimers();
  changed.length = 0;
  lines.length = 0;
  rmSync(marker, { force: true });
});

test("RebuildHold passes every event through when no database rebuild is in progress", async () => {
  const hold = open(2);
  await hold.begin();
  const events = [RESET, rows(1, "a"), caughtUp(1)];
  expect(events.flatMap((event) => hold.take(event))).toEqual(events);
});

test("routing switches to a rebuilt database once every worker host has published all its rows, even if there are fewer than before", async () => {
  writeFileSync(marker, "");
  const hold = open(200, ["w1", "w2"]);
  await hold.begin();
  hold.take(caughtUp(0));
  const steps = [
    [rows(1, "a", "w1"), node(2, "w1", null), hostname(3, "w1"), node(4, "w1", 2)],
    // This host starts over, and announces its row count before its last row arrives.
    [node(5, "w2", null), node(6, "w2", 2), rows(7, "b", "w2"), gone(8, "b"), rows(9, "b", "w2")],
  ].flat();
  for (const event of steps) expect(hold.take(event)).toEqual([event]);
  expect(existsSync(marker)).toBe(true);
  const last = rows(10, "c", "w2");
  expect(hold.take(last)).toEqual([last, caughtUp(10)]);
  expect(existsSync(marker)).toBe(false);
  expect(hold.take(rows(11, "d"))).toEqual([rows(11, "d")]);
});

test("if hosts announce no row count, routing switches to a rebuilt database once all hosts are back with as many rows as before", async () => {
  writeFileSync(marker, "");
  const hold = open(2, ["w1", "w2"]);
  await hold.begin();
  hold.take(caughtUp(0));
  const before = [rows(1, "a"), gone(2, "a"), rows(3, "a"), rows(4, "b"), node(5, "w1", null)];
  for (const event of before) expect(hold.take(event)).toEqual([event]);
  // Some machines and a hostname have arrived, but routing does not switch to the rebuilt database
  // while one host is still missing.
  expect(hold.take(hostname(6))).toEqual([hostname(6)]);
  const last = node(7, "w2", null);
  expect(hold.take(last)).toEqual([last, caughtUp(7)]);
});

test("during a database rebuild, rows from a new worker host do not make up for rows that are still missing", async () => {
  writeFileSync(marker, "");
  const hold = open(1, ["w1"]);
  await hold.begin();
  hold.take(caughtUp(0));
  const before = [node(1, "w1", null), hostname(2, "w1"), rows(3, "b", "new")];
  for (const event of before) expect(hold.take(event)).toEqual([event]);
  const last = rows(4, "a", "w1");
  expect(hold.take(last)).toEqual([last, caughtUp(4)]);
});

test.each([
  ["has announced its row count", 1],
  ["announces no row count", null],
])(
  "a rebuild waits for a restricted host's machines after a worker host that %s",
  async (_name, announced) => {
    writeFileSync(marker, "");
    const hold = open(2, ["w1"], { r: 2, "without machines": 0 });
    await hold.begin();
    hold.take(caughtUp(0));
    const before = [hostname(1, "w1"), node(2, "w1", announced), node(3, "r", null)];
    for (const event of [...before, rows(4, "r~a", "r"), rows(5, "other", "new")])
      expect(hold.take(event)).toEqual([event]);
    const last = rows(6, "r~b", "r");
    expect(hold.take(last)).toEqual([last, caughtUp(6)]);
  },
);

test("rows from the initial sync count towards switching to a rebuilt database, and an empty routing table switches immediately", async () => {
  writeFileSync(marker, "");
  const hold = open(1);
  await hold.begin();
  hold.take(rows(1, "a"));
  hold.take(hostname(1));
  expect(hold.take(caughtUp(1))).toEqual([caughtUp(1)]);
  writeFileSync(marker, "");
  const empty = open(0);
  await empty.begin();
  expect(empty.take(caughtUp(1))).toEqual([caughtUp(1)]);
});

test("RebuildHold logs the missing hosts until the operator forces the switch to the rebuilt database by deleting the marker file", async () => {
  vi.useFakeTimers();
  writeFileSync(marker, "");
  const hold = open(2, ["w1", "w2"]);
  await hold.begin();
  hold.take(caughtUp(0));
  hold.take(rows(1, "a"));
  hold.take(node(1, "w1", 0));
  vi.advanceTimersByTime(61_000);
  expect(changed).toEqual([]);
  expect(lines).toEqual([expect.stringContaining('"event":"rebuild-waits"')]);
  expect(lines[0]).toContain('"hosts":["w2"]');
  rmSync(marker);
  vi.advanceTimersByTime(1_000);
  expect(changed).toEqual([caughtUp(1)]);
});

const RESET: ChangeStreamEvent = { kind: "reset", reason: "another database" };

function open(
  machinesInUse: number,
  workers: readonly string[] = [],
  restricted: Readonly<Record<string, number>> = {},
): RebuildHold {
  const write = (line: string): void => {
    if (line.includes("rebuild-waits")) lines.push(line);
  };
  const log = createLogger({ level: "info", nowMs: () => 0, write });
  const changeOver = (event: ChangeStreamEvent): void => void changed.push(event);
  return new RebuildHold({
    databasePath,
    inUse: async () => ({
      machines: machinesInUse,
      hostnames: machinesInUse > 0 ? 1 : 0,
      workers: new Set(workers),
      restricted: new Map(Object.entries(restricted)),
    }),
    changeOver,
    log,
  });
}

function rows(dbVersion: number, id: string, node_id = ""): ChangeStreamEvent {
  const rows = [change("machines", id, { id, node_id })];
  return { kind: "rows", rows, watermark: watermark(dbVersion) };
}

function hostname(dbVersion: number, node_id = ""): ChangeStreamEvent {
  const rows = [change("hostnames", "shop.test", { hostname: "shop.test", node_id })];
  return { kind: "rows", rows, watermark: watermark(dbVersion) };
}

function node(dbVersion: number, id: string, published_rows: number | null): ChangeStreamEvent {
  const rows = [change("nodes", id, { id, published_rows })];
  return { kind: "rows", rows, watermark: watermark(dbVersion) };
}

function gone(dbVersion: number, id: string): ChangeStreamEvent {
  return { kind: "rows", rows: [change("machines", id, null)], watermark: watermark(dbVersion) };
}

function caughtUp(dbVersion: number): ChangeStreamEvent {
  return { kind: "caughtUp", watermark: watermark(dbVersion) };
}

function change(table: string, id: string, row: RowChange["row"]): RowChange {
  return { table, key: [id], row, actorId: "", version: 1 };
}

function watermark(dbVersion: number): { databaseId: string; dbVersion: number } {
  return { databaseId: "d", dbVersion };
}
