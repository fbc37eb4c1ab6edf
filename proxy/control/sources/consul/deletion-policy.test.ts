/** Tests when a row that is missing from the Consul agent's response is deleted. */
import { expect, test } from "vitest";
import { MissingRowPolicy } from "./deletion-policy.ts";

const PLAIN = { isFiltered: false, isAnonymous: false };
const FILTERED = { isFiltered: true, isAnonymous: false };
const STRANGER = { isFiltered: false, isAnonymous: true };

test("a row that is missing from a non-empty, unfiltered response is deleted", () => {
  expect(keptOf(new MissingRowPolicy(), ["a"], PLAIN)).toEqual([]);
});

test("rows hidden because the token lost permissions are never deleted", () => {
  const policy = new MissingRowPolicy();
  expect(keptOf(policy, ["a", "b"], PLAIN)).toEqual([]);
  for (let round = 0; round < 2_000; round += 1) {
    expect(keptOf(policy, round < 1_000 ? [] : ["a"], FILTERED)).toContain("b");
  }
  expect(keptOf(policy, ["a"], PLAIN)).toEqual([]);
});

test("a row that a restricted token could read before is deleted when it disappears", () => {
  const policy = new MissingRowPolicy();
  expect(keptOf(policy, ["a", "b"], FILTERED)).toEqual([]);
  expect(keptOf(policy, ["a"], FILTERED)).toEqual([]);
});

test.each([
  { signs: PLAIN, rounds: 30 },
  { signs: STRANGER, rounds: 600 },
])("an empty response is trusted after $rounds rounds", ({ signs, rounds }) => {
  const policy = new MissingRowPolicy();
  const roundsKept = (): number => {
    let count = 0;
    while (keptOf(policy, [], signs).length > 0) count += 1;
    return count;
  };
  expect(roundsKept()).toBe(rounds);
  expect(keptOf(policy, ["a"], signs)).toEqual([]);
  expect(roundsKept()).toBe(rounds);
});

/**
 * Returns which of the existing rows `a` and `b` are retained after a response with the rows in
 * `seen`.
 */
function keptOf(
  policy: MissingRowPolicy,
  seen: readonly string[],
  signs: typeof PLAIN,
): readonly string[] {
  return [...policy.evaluate(["a", "b"], new Set(seen), signs).kept];
}
