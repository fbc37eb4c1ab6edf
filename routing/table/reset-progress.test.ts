import { expect, test, vi } from "vitest";
import { RoutingTable } from "../routing-table.ts";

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
    const steps = table.findStaleRows(stream);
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
