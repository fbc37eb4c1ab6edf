import { readFileSync } from "node:fs";
import Database from "better-sqlite3";
import { expect, onTestFinished, test } from "vitest";
import type { SqlValue } from "#replica/types.ts";
import { SLOTS, WHOLE_APP } from "./purge-rows.ts";
import { PurgeWriter } from "./purge-writer.ts";

test("purges at a slow pace use one ring of rows", async () => {
  const { writer, clock, countRows } = setUp(300);
  for (let n = 0; n < 1_000; n++, clock.nowMs += 4_000) await writer.write("shop", [WHOLE_APP]);
  expect(countRows()).toBe(SLOTS);
});

test("a burst overwrites no row, and a later burst reuses its rows", async () => {
  const { writer, clock, countRows } = setUp(300);
  for (const rows of [300, 304, 304]) {
    for (let n = 0; n < 300; n++) await writer.write("shop", [["url", `/${n}`]]);
    expect(countRows()).toBeGreaterThanOrEqual(300);
    expect(countRows()).toBeLessThanOrEqual(rows);
    clock.nowMs += 60_000;
  }
});

test("an app's rows are bounded at any rate", async () => {
  const { writer, countRows } = setUp(10_000);
  for (let n = 0; n < 5_000; n++) await writer.write("shop", [WHOLE_APP]);
  expect(countRows()).toBe(256 * SLOTS);
});

test("an app that exceeds its rate is rejected until it has waited, and others are not", async () => {
  const { writer, clock } = setUp(2);
  for (const app of ["shop", "shop", "blog"]) await writer.write(app, [WHOLE_APP]);
  const rejection = { code: "PURGE_RATE", message: expect.stringContaining("retry in 30 s") };
  await expect(writer.write("shop", [WHOLE_APP])).rejects.toMatchObject(rejection);
  clock.nowMs += 30_000;
  expect(await writer.write("shop", [WHOLE_APP])).toMatchObject({ seq: 3 });
});

test.each([-1, 1])(
  "a step of the wall clock by %i hour does not change an app's rate",
  async (hours) => {
    const { writer, clock } = setUp(1);
    await writer.write("shop", [WHOLE_APP]);
    clock.offsetMs += hours * 3_600_000;
    await expect(writer.write("shop", [WHOLE_APP])).rejects.toMatchObject({ code: "PURGE_RATE" });
    clock.nowMs += 60_000;
    expect(await writer.write("shop", [WHOLE_APP])).toMatchObject({ seq: 2 });
  },
);

test("a large purge is charged by its size", async () => {
  const { writer } = setUp(4);
  await writer.write("shop", [["url", "a".repeat(4_000)]]);
  await expect(writer.write("shop", [WHOLE_APP])).rejects.toMatchObject({ code: "PURGE_RATE" });
});

test.each([7, -1])("a writer uses a new ID when its clock has moved by %i days", async (days) => {
  const { writer, clock } = setUp(10);
  const first = await writer.write("shop", [WHOLE_APP]);
  clock.offsetMs += days * 86_400_000;
  const second = await writer.write("shop", [WHOLE_APP]);
  expect(second.writer).not.toBe(first.writer);
  expect(second.seq).toBe(1);
});

test("a purge is rejected while the replica cannot write", async () => {
  const publish = () => Promise.resolve(false);
  const writer = new PurgeWriter({ purgesPerMinute: 1, publish, nowMs: () => 0, wallMs: () => 0 });
  await expect(writer.write("shop", [WHOLE_APP])).rejects.toMatchObject({ code: "STORE_BUSY" });
});

function setUp(purgesPerMinute: number) {
  const database = new Database(":memory:");
  onTestFinished(() => void database.close());
  const schema = new URL("../../../../replica/schema/patina_cache_purges.sql", import.meta.url);
  database.exec(readFileSync(schema, "utf8"));
  const clock = { nowMs: 0, offsetMs: Date.UTC(2026, 0, 1, 12) };
  const writer = new PurgeWriter({
    purgesPerMinute,
    nowMs: () => clock.nowMs,
    wallMs: () => clock.nowMs + clock.offsetMs,
    publish(statements) {
      for (const { sql, params } of statements) database.prepare(sql).run(params as SqlValue[]);
      return Promise.resolve(true);
    },
  });
  const countRows = () =>
    database.prepare("SELECT count(*) FROM patina_cache_purges").pluck().get();
  return { writer, clock, countRows };
}
