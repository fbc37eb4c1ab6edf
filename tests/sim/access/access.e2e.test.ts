/** Checks the merges of access rules in random schedules. A failure prints its seed and steps. */
import { rmSync } from "node:fs";
import { afterAll, expect, test } from "vitest";
import { earlierTree, RELEASES } from "../../support/earlier-tree.ts";
import { roundsOf } from "../../support/rounds.ts";
import { loadRelease } from "./access-host.ts";
import { runSchedule, type ScheduleOptions } from "./schedule.ts";

const SEEDS = roundsOf("PATINA_ACCESS_SEEDS", { usual: 8, full: 120 });

const tree = await earlierTree(RELEASES["0.8"]);
const previous = tree.ok ? await loadRelease(tree.value) : undefined;
afterAll(() => {
  if (tree.ok) rmSync(tree.value, { recursive: true, force: true });
});

test("no merge of concurrent writes weakens an access rule", async () => {
  const situations = await runAll({ isSequential: false });
  expect(situations).toEqual(
    expect.arrayContaining(["version overrules column", "closed: conflict", "rejected write"]),
  );
});

test("edits that follow each other apply, and never conflict on a lagging edge", async () => {
  expect(await runAll({ isSequential: true })).toContain("version overrules column");
});

test.skipIf(!tree.ok)(
  "among hosts of 0.8 and Corrosion, only a write with a higher clock weakens a concurrent rule",
  async () => {
    expect(await runAll({ isSequential: false, previous })).toContain("version overrules column");
  },
);

test.skipIf(!tree.ok)(
  "edits that follow each other apply across 0.8, Corrosion, upgrades and rollbacks",
  async () => {
    expect(await runAll({ isSequential: true, previous })).toContain("unversioned edit applies");
  },
);

/** Returns the situations that have occurred, which show that the schedules exercise the rules. */
async function runAll(options: Omit<ScheduleOptions, "seed">): Promise<string[]> {
  let situations = new Set<string>();
  for (let seed = 1; seed <= SEEDS; seed++)
    situations = situations.union(await runSchedule({ ...options, seed }));
  return [...situations];
}
