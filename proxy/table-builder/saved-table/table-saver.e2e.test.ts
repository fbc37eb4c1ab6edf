/** Tests the files that `TableSaver` leaves for the next process when the routing table is large. */
import { existsSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { RoutingTable } from "../../../routing/routing-table.ts";
import { hostnameRow, machineRows, rowsEvent, settingsRow } from "../../../routing/rows-fixture.ts";
import { allocateSharedTable } from "../../../routing/table/shared-table.ts";
import type { RowChange } from "../../../routing/types.ts";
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

async function setUp(apps: number) {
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
    savedPosition: "",
    periodMs: 3_600_000,
    metrics: {
      counter: (_name: string, { result }: { result: string }) => ({
        add: () => saved.resolve(result),
      }),
    } as never,
    log: {} as never,
  });
  onTestFinished(() => saver.stop().then(() => rmSync(directory, { recursive: true })));
  const save = async (rows: readonly RowChange[]): Promise<void> => {
    table.apply(rowsEvent(rows));
    feed.position = String(++watermark.dbVersion);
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
  return { path, table, saver, save, load };
}

function deployRows(at: number): RowChange[] {
  const app = `app-${at}`;
  const removed = machineRows(app).map((change) => ({ ...change, row: null }));
  return [...machineRows(`${app}-next`, { app }), ...removed];
}

const SIZE = {
  bytesMax: 2 ** 24,
  servicesMax: 2 ** 14,
  hostsMax: 16,
  readers: 1,
  salt: [1, 2],
} as const;
