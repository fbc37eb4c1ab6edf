import { expect, test } from "vitest";
import { enumerate, formatSteps, KINDS, parseSteps, type Step } from "./steps.ts";

function sequencesOf(steps: number, kinds: readonly Step["kind"][], prefix = ""): string[] {
  const bound = { steps, writes: steps, faults: steps, writers: 1, kinds };
  return enumerate(parseSteps(prefix) ?? [], bound).sequences.map(formatSteps);
}

test("of the sequences that differ only in the names of the hosts, one is enumerated", () => {
  expect(sequencesOf(1, ["put"])).toEqual(["put a", "put ab", "put abc"]);
});

test("hosts that a prefix has distinguished are not treated as interchangeable", () => {
  expect(sequencesOf(1, ["sync"], "wipe a")).toEqual([
    "wipe a, sync ab",
    "wipe a, sync abc",
    "wipe a, sync bc",
  ]);
});

test("independent steps are enumerated in one order, and a write that a wipe erases is omitted", () => {
  const sequences = sequencesOf(2, ["put", "wipe"]);
  expect(sequences).toEqual(
    expect.arrayContaining(["put a, wipe b", "wipe a, put a", "put ab, wipe a"]),
  );
  expect(sequences).not.toContain("wipe a, put b");
  expect(sequences).not.toContain("put a, wipe a");
});

test("every enumerated sequence can be parsed, and a rollback to a later disk cannot", () => {
  for (const text of sequencesOf(2, KINDS)) expect(formatSteps(parseSteps(text) ?? [])).toBe(text);
  expect(parseSteps("put a, rollback a 1")).toBeNull();
});
