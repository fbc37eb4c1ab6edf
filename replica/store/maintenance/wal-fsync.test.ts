import { mkdtempSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Database from "better-sqlite3";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { truncateWal, WalFsync } from "./wal-fsync.ts";

let folder = "";
let log: WalFsync;
/** Callbacks that complete the pending fsync calls. */
const syncs: ((error: Error | null) => void)[] = [];
let answers: string[] = [];
const countChanges = (): number => 0;
const truncate = vi.fn<() => void>();

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "patina-log-"));
  writeFileSync(join(folder, "a.db-wal"), "");
  log = new WalFsync(join(folder, "a.db"), {
    isOff: false,
    truncate,
    countChanges,
    sync: (_, done) => syncs.push(done),
  });
  answers = [];
  truncate.mockReset();
});

afterEach(() => {
  log.close();
  for (const done of syncs.splice(0)) done(null);
  rmSync(folder, { recursive: true });
});

test("whenSynced calls back immediately if there has been no local commit since the last fsync", () => {
  ask("first");
  expect(answers).toEqual(["first: kept"]);
  log.committed();
  ask("second");
  expect(answers).toHaveLength(1);
  syncs.shift()?.(null);
  ask("third");
  expect(answers).toEqual(["first: kept", "second: kept", "third: kept"]);
  expect(log.syncs).toBe(1);
});

test("waiting callers share one fsync, unless they depend on a commit made after it started", () => {
  log.committed();
  ask("first");
  ask("second");
  log.committed();
  ask("third");
  expect(syncs).toHaveLength(1);
  syncs.shift()?.(null);
  expect(answers).toEqual(["first: kept", "second: kept"]);
  syncs.shift()?.(null);
  expect(answers).toEqual(["first: kept", "second: kept", "third: kept"]);
});

test("a failed fsync is reported to its callers and retried for the next caller", () => {
  log.committed();
  ask("first");
  syncs.shift()?.(Object.assign(new Error("EIO: i/o error, fdatasync"), { code: "EIO" }));
  ask("second");
  syncs.shift()?.(null);
  expect(answers).toEqual([expect.stringMatching(/^first: .*EIO/), "second: kept"]);
});

test("after a failed fsync, nothing is durable until the WAL has been truncated once", () => {
  truncate.mockImplementationOnce(() => {
    throw new Error("busy");
  });
  for (const error of [null, new Error("EIO"), null, null, null]) {
    log.committed();
    ask("write");
    syncs.shift()?.(error);
  }
  expect(answers.map((one) => one.split(" ").at(-1))).toEqual([
    "kept",
    "EIO",
    "busy",
    "kept",
    "kept",
  ]);
  expect(truncate).toHaveBeenCalledTimes(2);
});

test("truncateWal fails while a reader needs the WAL, and otherwise empties it", () => {
  const path = join(folder, "b.db");
  const writer = new Database(path, { timeout: 3_600_000 });
  writer.pragma("journal_mode = WAL");
  writer.exec("CREATE TABLE t (a)");
  const reader = new Database(path).exec("BEGIN; SELECT * FROM t");
  expect(() => truncateWal(writer)).toThrow("a running query");
  reader.close();
  truncateWal(writer);
  expect(statSync(`${path}-wal`).size).toBe(0);
  expect(writer.pragma("busy_timeout", { simple: true })).toBe(3_600_000);
  writer.close();
});

test("whenSynced calls back immediately when SQLite already fsyncs every commit", () => {
  const full = new WalFsync(join(folder, "a.db"), { isOff: true, truncate, countChanges });
  full.committed();
  full.whenSynced((error) => answers.push(String(error)));
  full.close();
  expect(answers).toEqual(["null"]);
});

function ask(name: string): void {
  log.whenSynced((error) => answers.push(`${name}: ${error === null ? "kept" : error.message}`));
}
