import { readFileSync } from "node:fs";
import Database from "better-sqlite3";
import { expect, test, vi } from "vitest";
import { AppCounts } from "./app-counts.ts";

const TOTALS = [
  { region: "ams", apps: 5_000 },
  { region: "syd", apps: 0 },
];

test("a count after a change rereads one range, wherever the change is", async () => {
  const { counts, select, add } = platform();
  expect(await Promise.all([counts.read(), counts.read()])).toEqual([TOTALS, TOTALS]);
  // UTF-16 and UTF-8 order the last two differently.
  for (const [at, app] of ["", "\uff000251", "\uff004999", "\u{1f600}"].entries()) {
    select.mockClear();
    add(app);
    expect(await counts.read()).toEqual([...TOTALS, { region: "yul", apps: at + 1 }]);
    expect(select.mock.calls.length).toBeLessThanOrEqual(5);
  }
});

test("a count that fails is completed by the next one", async () => {
  const { counts, select } = platform();
  select.mockRejectedValueOnce(new Error("busy"));
  await expect(counts.read()).rejects.toThrow("busy");
  expect(await counts.read()).toEqual(TOTALS);
});

function platform() {
  const schema = new URL(
    "../../../../replica/schema/global/patina_region_apps.sql",
    import.meta.url,
  );
  const database = new Database().exec(readFileSync(schema, "utf8"));
  const insert = database.prepare("INSERT INTO patina_region_apps VALUES (?, ?, ?)");
  for (let index = 1; index <= 5_000; index += 1) {
    const app = `\uff00${String(index).padStart(4, "0")}`;
    insert.run(app, "ams", 2);
    insert.run(app, "syd", 0);
  }
  const select = vi.fn((sql: string, params: unknown[]) =>
    Promise.resolve(database.prepare(sql).raw().all(params)),
  );
  const watchTable = vi.fn((_table: string, _watcher: { onLines(text: string): void }) => ({}));
  const add = (app: string): void => {
    insert.run(app, "yul", 1);
    watchTable.mock.lastCall?.[1].onLines(JSON.stringify({ notify: ["update", [app, "yul"]] }));
  };
  return { counts: new AppCounts({ select, watchTable } as never), select, add };
}
