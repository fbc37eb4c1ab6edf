import { mkdtempSync, readdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import fs from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { createIdleLimit, createRetiredCheck, markRetired } from "./retired-processes.ts";

test("a process does not wait for its own mark, but keeps it for its successor", async () => {
  const stateFolder = mkdtempSync(join(tmpdir(), "patina-retired-"));
  onTestFinished(() => rmSync(stateFolder, { recursive: true }));
  const log = createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });
  await markRetired(stateFolder, log);
  const hasRetiredProcess = createRetiredCheck(stateFolder, 60_000);
  expect(await hasRetiredProcess()).toBe(false);
  expect(readdirSync(join(stateFolder, "retired"))).toEqual([String(process.pid)]);
  writeFileSync(join(stateFolder, "retired", String(process.ppid)), "");
  expect(await hasRetiredProcess()).toBe(true);
});

test.each([-1, 1])(
  "a step of the wall clock by %i day neither ends nor prolongs the wait for a replaced process",
  async (days) => {
    const stateFolder = mkdtempSync(join(tmpdir(), "patina-retired-"));
    onTestFinished(() => {
      vi.useRealTimers();
      vi.restoreAllMocks();
      rmSync(stateFolder, { recursive: true });
    });
    const log = createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });
    await markRetired(stateFolder, log);
    const fileOf = (pid: number) => join(stateFolder, "retired", String(pid));
    renameSync(fileOf(process.pid), fileOf(process.ppid));
    const hasRetiredProcess = createRetiredCheck(stateFolder, 60_000);
    vi.setSystemTime(Date.now() + days * 86_400_000);
    expect(await hasRetiredProcess()).toBe(true);
    const laterMs = performance.now() + 3_600_000;
    vi.spyOn(performance, "now").mockReturnValue(laterMs);
    expect(await hasRetiredProcess()).toBe(false);
  },
);

test("machines count as busy while a standby serves, although none served at the first check", async () => {
  let [isServing, nowMs] = [false, 0];
  const readIdleMsMax = createIdleLimit(
    () => Promise.resolve(isServing),
    () => nowMs,
  );
  const limits: number[] = [];
  for (isServing of [false, true, false, false]) {
    nowMs += 1_000;
    limits.push(await readIdleMsMax());
  }
  expect(limits).toEqual([Infinity, 0, 0, 1_000]);
});

test("checks for replaced processes use one file operation at a time while the disk is stalled", async () => {
  const listing = Promise.withResolvers<never[]>();
  const readdir = vi.spyOn(fs, "readdir").mockReturnValue(listing.promise);
  syncBuiltinESMExports();
  onTestFinished(() => {
    readdir.mockRestore();
    syncBuiltinESMExports();
  });
  const hasRetiredProcess = createRetiredCheck("/state", 1_000);
  const checks = Array.from({ length: 50 }, () => hasRetiredProcess());
  expect(readdir).toHaveBeenCalledOnce();
  listing.resolve([]);
  expect(new Set(await Promise.all(checks))).toEqual(new Set([false]));
  expect(readdir).toHaveBeenCalledTimes(2);
});
