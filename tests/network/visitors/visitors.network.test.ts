/**
 * Checks the promises to visitors while an operator performs random steps.
 *
 * - `PATINA_VISITORS_SEEDS=1-50,77` selects seeds, and `--maxConcurrency` limits how many run together.
 * - `PATINA_VISITORS_RELEASE=0.6` runs that release, which violates all four promises.
 * - `PATINA_LAB_BIN` names a directory with the `patina` to run, such as a bundle of that release.
 */
import { mkdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { errorText } from "#base/errors.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { earlierTree, RELEASES } from "../../support/earlier-tree.ts";
import { cliScript } from "../../support/tested-code.ts";
import { Journal } from "./journal.ts";
import { checkPromises } from "./oracle.ts";
import { createPlan } from "./plan.ts";
import {
  describeFailure,
  describeTotals,
  describeViolation,
  hasPassed,
  type SeedResult,
} from "./report.ts";
import { runScenario } from "./scenario.ts";

const { PATINA_VISITORS_SEEDS, PATINA_VISITORS_RELEASE, PATINA_LAB_BIN, PATINA_LAB_LOGS } =
  process.env;
const COMMAND = await findCommand();
const results: SeedResult[] = [];

afterAll(() => console.log(describeTotals(results)));

// CI runs other stages at the same time, so its hosts get longer stall budgets.
test("a cluster keeps its promises to visitors during four random steps", { tags: ["ci"] }, () =>
  checkSeed(0, 4, TOLERANT_CONFIG),
);

for (const seed of parseSeeds(PATINA_VISITORS_SEEDS ?? "1-2")) {
  const title = `a cluster keeps its promises to visitors during ten random steps, seed ${seed}`;
  test(title, { concurrent: true }, () => checkSeed(seed, 10));
}

async function checkSeed(seed: number, stepCount: number, env = {}): Promise<void> {
  const plan = createPlan(seed, { stepCount, hasDeploys: PATINA_VISITORS_RELEASE === undefined });
  const logs = PATINA_LAB_LOGS ?? join(tmpdir(), "patina-visitors");
  mkdirSync(logs, { recursive: true });
  const logFile = join(logs, `visitors-${PATINA_VISITORS_RELEASE ?? "current"}-${seed}.log`);
  const journal = new Journal(logFile);
  const error = await runScenario({ seed, plan, program: { command: COMMAND, env } }, journal).then(
    () => null,
    errorText,
  );
  const verdict = checkPromises(journal);
  const result = { ...verdict, seed, plan, error, logFile, requestCount: journal.visits.length };
  results.push(result);
  for (const violation of verdict.violations)
    journal.log(`promise ${violation.promise}`, describeViolation(violation));
  if (error !== null) journal.log("test", error);
  if (!hasPassed(result)) expect.fail(describeFailure(result));
  if (PATINA_LAB_LOGS === undefined) rmSync(logFile);
}

async function findCommand(): Promise<string[]> {
  if (PATINA_VISITORS_RELEASE !== undefined && PATINA_VISITORS_RELEASE !== "0.6")
    throw new Error("PATINA_VISITORS_RELEASE must be 0.6 or unset");
  if (PATINA_LAB_BIN !== undefined) return [join(PATINA_LAB_BIN, "patina")];
  if (PATINA_VISITORS_RELEASE === undefined) return [process.execPath, cliScript()];
  const tree = await earlierTree(RELEASES[PATINA_VISITORS_RELEASE]);
  if (!tree.ok) throw new Error(tree.error);
  afterAll(() => rmSync(tree.value, { recursive: true }));
  return [process.execPath, cliScript(tree.value)];
}

function parseSeeds(text: string): number[] {
  if (!/^\d+(-\d+)?(,\d+(-\d+)?)*$/.test(text)) throw new Error(`${text} is not a list of seeds`);
  return text.split(",").flatMap((range) => {
    const [first = 0, last = first] = range.split("-").map(Number);
    return Array.from({ length: last - first + 1 }, (_, at) => first + at);
  });
}
