import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { Departures } from "./departures.ts";

const [A, B] = [["a", "1"] as const, ["b", "2"] as const];

test("a member notices an edge that left while it was stopped, and lists it for 35 days", async () => {
  const { open } = createFile();
  await (await open()).update([A, B], 100);
  await (await open()).update([A], 200);
  const departures = await open();
  await departures.update([A], 300);
  expect(departures.list(34 * DAY_MS)).toEqual([
    { node: "b", actorId: "2", knownAt: 100, leftAt: 200 },
  ]);
  expect(departures.list(36 * DAY_MS)).toEqual([]);
});

test("an edge that returns has not left, but one whose name another replica takes has", async () => {
  const departures = await createFile().open();
  await departures.update([A, B], 100);
  await departures.update([], 200);
  await departures.update([A, ["b", "3"]], 300);
  expect(departures.list(300)).toMatchObject([{ node: "b", actorId: "2" }]);
});

test("a damaged list of edges is logged and replaced", async () => {
  const { path, open, lines } = createFile();
  writeFileSync(path, '[{"node": 1}]');
  await (await open()).update([A], 100);
  await open();
  expect(lines).toEqual([expect.stringContaining("former-edges-failed")]);
});

function createFile() {
  const directory = mkdtempSync(join(tmpdir(), "patina-edges-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const path = join(directory, "edges");
  const lines: string[] = [];
  const log = createLogger({ level: "info", nowMs: () => 0, write: (line) => lines.push(line) });
  return { path, lines, open: () => Departures.open(path, log) };
}
