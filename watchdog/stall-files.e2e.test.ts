import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import {
  listStalls,
  newStallId,
  readStall,
  stallFile,
  stallsFolder,
  writeStall,
} from "./stall-files.ts";
import type { StallReport } from "./types.ts";

let folder = "";

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "patina-stalls-"));
});

afterEach(() => {
  rmSync(folder, { recursive: true, force: true });
});

test("a stall report can be read back and leaves no temporary file", async () => {
  const report = reportAt(1);
  await writeStall(folder, report, 20);
  expect(readStall(folder, report.id)).toEqual({ ok: true, value: report });
  expect(readdirSync(stallsFolder(folder))).toEqual([`${report.id}.json`]);
});

test("only the newest reports are retained, and they are listed newest first", async () => {
  for (let second = 1; second <= 6; second++) await writeStall(folder, reportAt(second), 4);
  expect(listStalls(folder)).toEqual([6, 5, 4, 3].map((second) => reportAt(second).id));
});

test("a new report is retained even if the clock was set back", async () => {
  for (const second of [7, 8, 9, 1]) await writeStall(folder, reportAt(second), 3);
  expect(listStalls(folder)).toEqual([9, 8, 1].map((second) => reportAt(second).id));
});

test("after the clock was set back, new reports displace the earlier ones and not each other", async () => {
  for (const second of [7, 8, 9, 1, 2]) await writeStall(folder, reportAt(second), 3);
  expect(listStalls(folder)).toEqual([9, 2, 1].map((second) => reportAt(second).id));
});

test("listStalls returns an empty list if the directory does not exist", () => {
  expect(listStalls(join(folder, "nowhere"))).toEqual([]);
});

test.each([
  ["truncated", '{"format": 1, "id": "x'],
  ["empty", ""],
  ["in another format", '{"format": 2}'],
  ["not an object", "null"],
  ["missing fields", '{"format": 1, "id": "damaged", "kind": "stall"}'],
])("readStall returns a failure for a file that is %s", async (_what, text) => {
  await writeStall(folder, reportAt(1), 20);
  writeFileSync(join(stallsFolder(folder), "damaged.json"), text);
  expect(readStall(folder, "damaged").ok).toBe(false);
  expect(listStalls(folder)).toHaveLength(2);
});

test.each(["../secret", "a/../../secret", "a/b", ".hidden", ""])(
  "readStall rejects the ID %j although it leads to a valid report",
  (id) => {
    mkdirSync(join(stallsFolder(folder), "a"), { recursive: true });
    writeFileSync(stallFile(folder, id), JSON.stringify(reportAt(1)));
    expect(readStall(folder, id)).toMatchObject({ ok: false });
  },
);

test("readStall rejects an ID that contains a NUL byte", () => {
  expect(readStall(folder, "a\0b")).toMatchObject({ ok: false });
});

test("readStall returns a failure for a missing file", () => {
  expect(readStall(folder, "absent").ok).toBe(false);
});

test("a stall ID is a safe file name for any loop name", () => {
  const id = newStallId(new Date(0), 12, "Data/plane 1");
  expect(id).toBe("19700101T000000000Z-12--ata-plane-1");
});

function reportAt(second: number): StallReport {
  const time = new Date(second * 1000);
  return {
    format: 1,
    id: newStallId(time, 1, "main"),
    kind: "stall",
    time: time.toISOString(),
    pid: 1,
    loop: "main",
    phase: "steady",
    action: "bounce",
    budgetMs: 1000,
    silentMs: 1050,
    misses: 21,
    stack: { kind: "javascript", frames: [] },
    error: null,
    breadcrumb: { change: second },
    lastBreadcrumbs: [],
    loops: [],
    resources: {},
    threads: [],
    configHash: "",
  };
}
