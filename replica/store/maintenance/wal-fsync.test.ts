import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { WalFsync } from "./wal-fsync.ts";

let folder = "";
let log: WalFsync;
/** Callbacks that complete the pending fsync calls. */
const syncs: ((error: Error | null) => void)[] = [];
let answers: string[] = [];

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "patina-log-"));
  writeFileSync(join(folder, "a.db-wal"), "");
  log = new WalFsync(join(folder, "a.db"), { isOff: false, sync: (_, done) => syncs.push(done) });
  answers = [];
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

test("whenSynced calls back immediately when SQLite already fsyncs every commit", () => {
  const full = new WalFsync(join(folder, "a.db"), { isOff: true });
  full.committed();
  full.whenSynced((error) => answers.push(String(error)));
  full.close();
  expect(answers).toEqual(["null"]);
});

function ask(name: string): void {
  log.whenSynced((error) => answers.push(`${name}: ${error === null ? "kept" : error.message}`));
}
