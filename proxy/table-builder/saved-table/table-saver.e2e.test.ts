/** Tests when `TableSaver` saves, and the files that it leaves for the next process. */
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { RoutingTable } from "#routing/routing-table.ts";
import { hostnameRow, machineRows, rowsEvent, settingsRow } from "#routing/rows-fixture.ts";
import { allocateSharedTable } from "#routing/table/shared-table.ts";
import type { RowChange } from "#routing/types.ts";
import { loadTableImage } from "./table-file.ts";
import { TableSaver } from "./table-saver.ts";

test.each([3_000, 6_000])(
  "with %i apps, a deploy's save writes under 2 KB, and a crash loses no saved rule",
  async (apps) => {
    const { path, save, load, table } = await setUp(apps);
    const { ino } = statSync(path);
    await save(deployRows(0));
    expect(statSync(`${path}.delta`).size).toBeLessThan(2_000);
    for (let at = 1; at < 5; at += 1) await save(deployRows(at));
    await save([settingsRow({ ip_allow: ["192.0.2.0/24"] }, "app-7")]);
    expect(statSync(path).ino).toBe(ino);
    const { result, shared } = load();
    expect(result).toMatchObject({ value: { watermarks: [{ dbVersion: 7 }] } });
    const loaded = new RoutingTable({ standpoint: { region: "ams" }, shared });
    expect(loaded.row({ table: "apps", key: ["app-7"] })?.["settings"]).toContain("ip_allow");
    for (const one of [table, loaded]) one.apply(rowsEvent(deployRows(9)));
    expect(JSON.stringify([...loaded.rows()])).toBe(JSON.stringify([...table.rows()]));
  },
);

test("a damaged delta fails the load, and one that belongs to an earlier snapshot is ignored", async () => {
  const { path, save, load } = await setUp(3_000);
  await save(deployRows(0));
  const delta = readFileSync(`${path}.delta`);
  for (const damaged of [delta.subarray(0, -1), delta.with(5, 0), ""]) {
    writeFileSync(`${path}.delta`, damaged);
    expect(load().result.ok).toBe(false);
  }
  rmSync(path);
  await save(deployRows(1));
  expect(existsSync(`${path}.delta`)).toBe(false);
  writeFileSync(`${path}.delta`, delta);
  expect(load().result).toMatchObject({ value: { watermarks: [{ dbVersion: 3 }] } });
});

test("TableSaver writes a complete snapshot after a large change, or if the last one is missing or damaged", async () => {
  const { path, save, load } = await setUp(3_000);
  const causes = [
    () => save(Array.from({ length: 3_000 }, (_, at) => deployRows(at)).flat()),
    () => (rmSync(path), save([])),
    () => (writeFileSync(path, readFileSync(path).fill(7, 9_000, 9_009)), save([])),
  ];
  for (const [at, cause] of causes.entries()) {
    await cause();
    expect(existsSync(`${path}.delta`)).toBe(false);
    expect(load().result).toMatchObject({ value: { watermarks: [{ dbVersion: at + 2 }] } });
  }
});

test("an urgent save starts immediately, and the next one waits for the pause that the first has skipped", async () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] });
  onTestFinished(() => void vi.useRealTimers());
  const { saver, change, load } = await setUp(1);
  const saveAfter = async (waitMs: number, limitMs = 2 * PERIOD_MS): Promise<boolean> => {
    change([]);
    const saving = saver.awaitSave(limitMs);
    vi.advanceTimersByTime(waitMs);
    return await saving;
  };
  // The first uses the periodic save that is due, and the second the burst.
  expect([await saveAfter(0), await saveAfter(0)]).toEqual([true, true]);
  expect(await saver.awaitSave(0)).toBe(true);
  for (const dbVersion of [3, 5]) {
    expect(await saveAfter(PERIOD_MS - 1, PERIOD_MS - 1)).toBe(false);
    expect(load().result).toMatchObject({ value: { watermarks: [{ dbVersion }] } });
    expect(await saveAfter(1)).toBe(true);
  }
  expect(load().result).toMatchObject({ value: { watermarks: [{ dbVersion: 7 }] } });
});

test("after an idle time, 30 further urgent saves start without a pause, and no more", async () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] });
  onTestFinished(() => void vi.useRealTimers());
  const { saver, change } = await setUp(1, 1_000);
  const saveNow = (limitMs: number): Promise<boolean> => {
    change([]);
    const saving = saver.awaitSave(limitMs);
    vi.advanceTimersByTime(0);
    return saving;
  };
  for (let saves = 0; saves < 32; saves += 1) expect(await saveNow(1)).toBe(true);
  const late = saveNow(999);
  vi.advanceTimersByTime(999);
  expect(await late).toBe(false);
});

test("awaitSave returns false if the file cannot be written, and the previous snapshot stays usable", async () => {
  const { path, saver, change, load } = await setUp(1);
  mkdirSync(`${path}.tmp`);
  change([]);
  expect(await saver.awaitSave(PERIOD_MS)).toBe(false);
  expect(load().result).toMatchObject({ value: { watermarks: [{ dbVersion: 1 }] } });
});

async function setUp(apps: number, periodMs = PERIOD_MS) {
  const directory = mkdtempSync(join(tmpdir(), "patina-table-saver-"));
  const path = join(directory, "patina.db.table");
  const table = new RoutingTable({
    standpoint: { region: "ams" },
    shared: allocateSharedTable(SIZE),
  });
  const watermark = { databaseId: "d", dbVersion: 0 };
  const feed = { position: "", resumePoints: [watermark] };
  let saved = Promise.withResolvers<string>();
  const saver = new TableSaver({
    builder: { table, feed, whileFrozen: (work: () => unknown) => work() } as never,
    databasePath: join(directory, "patina.db"),
    guards: undefined,
    tightened: { list: () => undefined, saved: () => undefined },
    savedPosition: "",
    periodMs,
    metrics: {
      counter: (_name: string, { result }: { result: string }) => ({
        add: () => saved.resolve(result),
      }),
    } as never,
    log: {} as never,
  });
  onTestFinished(() => saver.stop().then(() => rmSync(directory, { recursive: true })));
  const change = (rows: readonly RowChange[]): void => {
    table.apply(rowsEvent(rows));
    feed.position = String(++watermark.dbVersion);
  };
  const save = async (rows: readonly RowChange[]): Promise<void> => {
    change(rows);
    saved = Promise.withResolvers();
    saver.saveNow();
    expect(await saved.promise).toBe("done");
  };
  const load = () => {
    const shared = allocateSharedTable(SIZE);
    return { result: loadTableImage(path, shared), shared };
  };
  await save(
    Array.from({ length: apps }, (_, at) => `app-${at}`).flatMap((app) => [
      settingsRow({ response_headers: { "x-app": app } }, app),
      hostnameRow(app),
      ...machineRows(app, { app }),
    ]),
  );
  return { path, table, saver, change, save, load };
}

function deployRows(at: number): RowChange[] {
  const app = `app-${at}`;
  const removed = machineRows(app).map((change) => ({ ...change, row: null }));
  return [...machineRows(`${app}-next`, { app }), ...removed];
}

const PERIOD_MS = 3_600_000;
const SIZE = {
  bytesMax: 2 ** 24,
  servicesMax: 2 ** 14,
  hostsMax: 16,
  readers: 1,
  salt: [1, 2],
} as const;
