/** Runs a sample of the two-customer fuzzer. `npm run fuzz -- tenants` runs more cases. */
import { afterEach, expect, test } from "vitest";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { IS_FULL, roundsOf } from "../../support/rounds.ts";
import { ForwardingFuzzer } from "./forwarding-fuzzer.ts";
import { CASES_PER_SWEEP, TenantFuzzer } from "./tenant-fuzzer.ts";

const SEEDS = roundsOf("PATINA_TENANT_SEEDS", { usual: 1, full: 6 });
const stack = new TestStack();
afterEach(() => stack.close());

test.each([
  { regions: 1, target: "tenants", cases: CASES_PER_SWEEP },
  { regions: 2, target: "tenants-regions", cases: IS_FULL ? CASES_PER_SWEEP : 3 },
] as const)(
  "with $regions regions, a hostile customer changes nothing for another app and causes bounded work",
  { timeout: SEEDS * 300_000 },
  async ({ regions, target, cases }) => {
    const fuzzer = await TenantFuzzer.start(stack, regions);
    expect(await fuzzer.uncoveredSettings(), "add them to hostile-settings.ts").toEqual([]);
    for (let seed = 1; seed <= SEEDS; seed += 1) {
      for (let index = 0; index < cases; index += 1) {
        const command = `npm run fuzz -- ${target} --seed ${seed} --case ${index}`;
        expect(await fuzzer.check(seed, index), command).toBe("");
      }
    }
    // The cases must reach the customer's machines, and must include accepted and denied writes.
    for (const key of [
      "API 200",
      "API 403",
      "proxy 200",
      "proxy 401",
      "cache hit",
      "portal hit",
      "partner request",
    ]) {
      expect(fuzzer.tally[key], key).toBeGreaterThan(0);
    }
  },
);

test(
  "a hostile customer's forwarded writes change nothing for another app, and stay on its own host",
  { timeout: SEEDS * 300_000 },
  async () => {
    const fuzzer = await ForwardingFuzzer.start(stack);
    for (let seed = 1; seed <= SEEDS; seed += 1) {
      for (let index = 0; index < (IS_FULL ? CASES_PER_SWEEP : 3); index += 1) {
        const command = `npm run fuzz -- tenants-forwarded --seed ${seed} --case ${index}`;
        expect(await fuzzer.check(seed, index), command).toBe("");
      }
    }
    for (const key of ["API 200", "API 403", "forwarded"])
      expect(fuzzer.tally[key], key).toBeGreaterThan(0);
  },
);
