/** Tests the consistency check that runs after an unclean shutdown. */
import { copyFileSync } from "node:fs";
import { afterAll, expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { checkAfterUncleanShutdown } from "./consistency-check.ts";
import { StoreFolder, write } from "../../store/store-fixture.ts";
import type { Store } from "../../store/store.ts";

const folder = new StoreFolder();
afterAll(() => folder.remove());

test("after an unclean shutdown, a consistent database is logged with the event books-agree", async () => {
  const store = openAfterCrash("sound");
  expect(await logOf(store)).toEqual([expect.objectContaining({ event: "books-agree" })]);
});

test("rows of an unrecorded version are logged as an error that names the repair command", async () => {
  const store = openAfterCrash("damaged");
  store.databaseForTests.exec("DELETE FROM __patina_versions WHERE version = 2");
  expect(await logOf(store)).toEqual([
    expect.objectContaining({
      level: "error",
      event: "books-disagree",
      msg: expect.stringMatching(
        /table t, .* belong to no recorded version.*patina sync reconcile-gaps/,
      ),
    }),
  ]);
});

test("no check runs after a clean shutdown", async () => {
  const first = folder.open("orderly");
  write(first, "INSERT INTO t VALUES ('x', 1, '')");
  first.close();
  expect(await logOf(folder.open("orderly"))).toEqual([]);
});

/** Opens a copy of an open database, which is in the state that a killed process leaves behind. */
function openAfterCrash(name: string): Store {
  const store = folder.open(`${name}-before`);
  for (const id of ["x", "y", "z"]) write(store, "INSERT INTO t VALUES (?, 1, '')", id);
  const [from, to] = [folder.options(`${name}-before`).path, folder.options(name).path];
  for (const end of ["", "-wal", ".run"]) copyFileSync(from + end, to + end);
  return folder.open(name);
}

async function logOf(store: Store): Promise<unknown[]> {
  const lines: unknown[] = [];
  const write = (line: string): void => void lines.push(JSON.parse(line));
  const log = createLogger({ level: "info", nowMs: () => 0, write });
  const { hadUncleanShutdown } = store;
  const checkBookkeeping = () => Promise.resolve(store.checkBookkeeping());
  const checkRows = (...slice: Parameters<Store["checkRows"]>) =>
    Promise.resolve(store.checkRows(...slice));
  await checkAfterUncleanShutdown({ hadUncleanShutdown, checkBookkeeping, checkRows }, log);
  return lines;
}
