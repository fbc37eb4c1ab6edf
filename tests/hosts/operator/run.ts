/** `npm run test:operator`: runs a range of seeds of the operator test, and prints one line for each. */
import { parseArgs } from "node:util";
import { ACTIONS, type ActionName } from "./actions.ts";
import { runScenario } from "./scenario.ts";

const USAGE =
  "usage: npm run test:operator -- [--seeds N-M] [--jobs N] [--limit SECONDS] [--traffic]" +
  ` [--actions ${Object.keys(ACTIONS).join(",")}]`;
const { values } = parseArgs({
  options: {
    seeds: { type: "string", default: "1-8" },
    jobs: { type: "string", default: "2" },
    limit: { type: "string", default: "60" },
    traffic: { type: "boolean", default: false },
    actions: { type: "string" },
  },
});
const seeds = values.seeds.split(",").flatMap((range) => {
  const [first = NaN, last = first] = range.split("-").map(Number);
  return Array.from({ length: last - first + 1 }, (_, at) => first + at);
});
const jobs = Number(values.jobs);
const limitMs = Number(values.limit) * 1000;
const actions = values.actions?.split(",") as ActionName[] | undefined;
if (
  seeds.length === 0 ||
  !(jobs >= 1 && limitMs > 0) ||
  actions?.some((name) => !Object.hasOwn(ACTIONS, name))
) {
  console.error(USAGE);
  process.exit(2);
}

const failed: number[] = [];
const queue = seeds.values();
await Promise.all(Array.from({ length: jobs }, runSeeds));
console.log(`${seeds.length - failed.length} of ${seeds.length} seeds passed`);
if (failed.length > 0) console.log(`repeat the others with --seeds ${failed.join(",")}`);
process.exitCode = failed.length > 0 ? 1 : 0;

async function runSeeds(): Promise<void> {
  for (const seed of queue) {
    const startedMs = performance.now();
    const { summary, failure } = await runScenario({
      seed,
      actions,
      hasTraffic: values.traffic,
      limitMs,
    });
    const seconds = Math.round((performance.now() - startedMs) / 1000);
    const line = `seed ${seed} ${failure ? "FAILED" : "ok"} in ${seconds} s (${summary})`;
    console.log(failure ? `${line} ${failure.folder} ${failure.text.split("\n")[0]}` : line);
    if (failure) failed.push(seed);
  }
}
