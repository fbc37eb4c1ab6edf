import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { claimStateFolder, releaseStateFolder, runningSupervisor } from "./state-folder.ts";

test("a process can claim and release a state directory, and a stale lock does not block the claim", () => {
  const folder = mkdtempSync(join(tmpdir(), "patina-state-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const state = join(folder, "state");
  const mark = join(state, "supervisor.lock");
  expect(claimStateFolder(state)).toBeNull();
  expect(claimStateFolder(state)).toBeNull();
  expect(runningSupervisor(state)).toBe(process.pid);
  const own = readFileSync(mark, "utf8");
  for (const left of ["", "2000000000 1\n", `${process.pid} 1\n`]) {
    writeFileSync(mark, left);
    expect(runningSupervisor(state)).toBeNull();
    expect(claimStateFolder(state)).toBeNull();
    expect(readFileSync(mark, "utf8")).toBe(own);
  }
  expect(readdirSync(state).toSorted()).toEqual([
    "supervisor.json",
    "supervisor.lock",
    "supervisor.pid",
  ]);
  expect(readFileSync(join(state, "supervisor.pid"), "utf8")).toBe(`${process.pid}\n`);
  releaseStateFolder(state);
  expect(readdirSync(state)).toEqual([]);
});
