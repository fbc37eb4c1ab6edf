/** Compares incremental passes with passes that include every object, over random changes on two hosts. */
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { createPrng } from "#base/prng.ts";
import { roundsOf } from "#tests/support/rounds.ts";
import { TwoHosts } from "./cluster-fixture.ts";
import { PassPlanner } from "./pass-planner.ts";

const ROUNDS = roundsOf("PATINA_PASS_ROUNDS", { usual: 2, full: 40 });
const SEEDS = Array.from({ length: ROUNDS }, (_, at) => at + 1);
const STEPS = 20;

let incremental: TwoHosts;
let full: TwoHosts;

beforeAll(async () => {
  [incremental, full] = await Promise.all([TwoHosts.start(), TwoHosts.start()]);
});

afterAll(async () => {
  await incremental[Symbol.asyncDispose]();
  await full[Symbol.asyncDispose]();
});

test.each(SEEDS)(
  "incremental passes publish and report the same as full passes (seed %i)",
  async (seed) => {
    const run = async (cluster: TwoHosts) => {
      const random = createPrng(seed);
      const steps: { change: string; state: unknown }[] = [];
      cluster.reset(`.s${seed}.test`);
      await cluster.settle();
      for (let step = 0; step < STEPS; step += 1) {
        const change = await cluster.change(random);
        await cluster.settle();
        steps.push({ change, state: await cluster.describe({}) });
      }
      return steps;
    };
    const actual = await run(incremental);
    using _ = includeAllObjects();
    for (const [at, expected] of (await run(full)).entries()) {
      const history = actual.slice(0, at + 1).map(({ change }) => change);
      expect(actual[at], history.join("\n")).toEqual(expected);
    }
  },
  240_000,
);

// The result of a merge depends on random actor IDs, so two clusters could differ.
test.each(SEEDS)(
  "after concurrent changes, a full pass finds nothing to change (seed %i)",
  async (seed) => {
    const random = createPrng(1_000 + seed);
    const history: string[] = [];
    incremental.reset(`.c${seed}.test`);
    for (let step = 0; step < STEPS; step += 3) {
      for (let count = 0; count < 3; count += 1) history.push(await incremental.change(random));
      await incremental.settle();
      const state = await incremental.describe({});
      expect(await incremental.describe({ shouldVerify: true }), history.join("\n")).toEqual(state);
    }
  },
  240_000,
);

function includeAllObjects(): Disposable {
  const begin = Reflect.get(PassPlanner.prototype, "begin");
  return vi.spyOn(PassPlanner.prototype, "begin").mockImplementation(function (
    this: PassPlanner,
    ...args
  ) {
    this.includeAll();
    return begin.apply(this, args);
  });
}
