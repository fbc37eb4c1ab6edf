import { spawnSync } from "node:child_process";
import { join } from "node:path";
import { expect, test } from "vitest";
import { probeProcess, readSystemFile } from "./system-facts.ts";

test("probeProcess finds a running process, but neither an exited one nor a process group", () => {
  const exited = spawnSync(process.execPath, ["--version"]).pid;
  expect([process.pid, exited, 0].map(probeProcess)).toEqual(["own", "absent", "absent"]);
});

test("readSystemFile returns an empty string for a missing file", () => {
  expect(readSystemFile(import.meta.filename)).toContain("readSystemFile");
  expect(readSystemFile(join(import.meta.dirname, "missing"))).toBe("");
});
