import { expect, test, vi } from "vitest";
import { RoutingTable } from "../routing-table.ts";
import { hostnameRow, machineRows, rowOf, rowsEvent, settingsRow } from "../rows-fixture.ts";

const RESET = { kind: "reset", reason: "test" } as const;
const CAUGHT_UP = { kind: "caughtUp", watermark: { databaseId: "d", dbVersion: 1 } } as const;

test("a reset that removes thousands of hostnames reports progress to the watchdog", () => {
  const onProgress = vi.fn<() => void>();
  const table = new RoutingTable({ standpoint: { region: "ams" }, onProgress });
  const watermark = { databaseId: "d", dbVersion: 1 };
  const rows = Array.from({ length: 3_000 }, (_, at) => {
    return {
      table: "hostnames",
      key: [`${at}.test`],
      row: { app_id: "a" },
      actorId: "",
      version: 1,
    };
  });
  table.apply({ kind: "rows", rows, watermark });
  table.apply({ kind: "reset", reason: "test" });
  onProgress.mockClear();
  table.apply({ kind: "caughtUp", watermark });
  expect(onProgress.mock.calls.length).toBeGreaterThanOrEqual(3);
});

test.each([0, 1] as const)(
  "a reset of stream %i ends without a scan, although the other stream changes during the search",
  (stream) => {
    const onProgress = vi.fn<() => void>();
    const table = new RoutingTable({ standpoint: { region: "ams" }, onProgress });
    const watermark = { databaseId: "d", dbVersion: 1 };
    const other = stream === 0 ? 1 : 0;
    const write = (to: 0 | 1, names: readonly string[], app: string | null): void => {
      const row = app === null ? null : { app_id: app };
      const rows = names.map((name) => ({
        table: "hostnames",
        key: [name],
        row,
        actorId: "",
        version: 1,
      }));
      table.apply({ kind: "rows", rows, watermark }, to);
    };
    const names = Array.from({ length: 20_000 }, (_, at) => `${at}.test`);
    const [deleted, shared] = [names.slice(0, 100), names.slice(100, 200)];
    write(stream, names.slice(0, 12_000), "old");
    table.apply({ kind: "reset", reason: "test" }, stream);
    write(stream, names.slice(200, 12_000), "old");
    const steps = table.prepare({ kind: "caughtUp", watermark }, stream);
    expect(steps.next().done).toBe(false);
    // These rows also make the index grow.
    write(other, [...shared, ...names.slice(12_000)], "new");
    steps.toArray();
    onProgress.mockClear();
    table.apply({ kind: "caughtUp", watermark }, stream);
    expect(onProgress.mock.calls.length).toBeLessThanOrEqual(1);
    expect(new Set(shared.map((name) => table.appOf(name)))).toEqual(new Set(["new"]));
    write(other, shared, null);
    expect(names.filter((name) => table.appOf(name) === null)).toEqual([...deleted, ...shared]);
  },
);

test("a reset removes a bounded number of rows per step, and an app's rules after its routes", () => {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  const apps = idsOf(0, 3_000);
  const rowsOf = (app: string) => [
    settingsRow({ ip_allow: ["192.0.2.1"] }, app),
    hostnameRow(app),
    ...machineRows(app, { app }),
  ];
  table.apply(rowsEvent(apps.flatMap(rowsOf)));
  table.apply(RESET);
  let left = 4 * apps.length;
  for (const _ of table.prepare(CAUGHT_UP, 0)) {
    const rows = [...table.rows()];
    expect(left - rows.length).toBeLessThanOrEqual(1_000);
    left = rows.length;
    expect(rows.filter((row) => row.table === "apps")).toHaveLength(Math.min(left, apps.length));
  }
  expect(left).toBeLessThan(1_000);
  expect([...table.rows()]).toEqual([]);
});

test("an interrupted reset restarts in steps, and removes the rows that were shadowed meanwhile", () => {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  const hostnames = idsOf(0, 6_000).map(hostnameRow);
  const regions = idsOf(0, 6_000).map((app) =>
    rowOf("patina_region_apps", [app, "iad"], { room: 2 }),
  );
  table.apply(rowsEvent([...hostnames, ...regions]), 1);
  table.apply(RESET, 1);
  table.apply(rowsEvent(hostnames.slice(-100)), 1);
  let steps = 0;
  for (const _ of table.prepare(RESET, 1))
    table.apply(rowsEvent(hostnames.slice(0, ++steps * 500)), 0);
  expect(steps).toBeGreaterThanOrEqual(3);
  table.apply(RESET, 1);
  table.apply(CAUGHT_UP, 1);
  table.apply(rowsEvent(hostnames.map((one) => ({ ...one, row: null }))), 0);
  expect([...table.rows()]).toEqual([]);
});

test("a stream's rows are counted in steps, and only once if the index grows in between", () => {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  table.apply(rowsEvent(idsOf(0, 6_000).map(hostnameRow)), 1);
  const steps = table.count(1);
  let step = steps.next();
  expect(step.done).toBe(false);
  table.apply(rowsEvent(idsOf(6_000, 2_000).map(hostnameRow)), 0);
  while (step.done !== true) step = steps.next();
  expect(step.value).toEqual({ machines: 0, hostnames: 6_000 });
});

function idsOf(first: number, length: number): string[] {
  return Array.from({ length }, (_, at) => `a${first + at}`);
}
