/**
 * Checks the promises to visitors while an operator performs random steps.
 *
 * - `PATINA_VISITORS_SEEDS=1-50,77` selects seeds, and `--maxConcurrency` limits how many run together.
 * - `PATINA_VISITORS_VARIANTS=regions,upgrade` runs each seed with a cluster per region, and with an upgrade
 *   from the previous release. The default is `plain`.
 * - `PATINA_VISITORS_RELEASE=0.7` or `0.6` runs that release instead of this code.
 * - `PATINA_LAB_BIN` names a directory with the `patina` to run, such as a bundle of that release.
 */
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { errorText } from "#base/errors.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { earlierTree, PREVIOUS_RELEASE, RELEASES } from "../../support/earlier-tree.ts";
import { cliScript } from "../../support/tested-code.ts";
import { LIMITS, type Limits, multiplyLimits } from "./exceptions.ts";
import { Journal } from "./journal.ts";
import { checkPromises } from "./oracle.ts";
import { createPlan, type Variant, VARIANTS } from "./plan.ts";
import {
  describeFailure,
  describeTotals,
  describeViolation,
  hasPassed,
  type SeedResult,
} from "./report.ts";
import { runScenario } from "./scenario.ts";
import type { Round } from "./steps.ts";

interface Run {
  readonly seed: number;
  readonly variant: Variant;
  readonly plan: readonly Round[];
  readonly limits: Limits;
  readonly env: Readonly<Record<string, string>>;
}

const { PATINA_VISITORS_RELEASE: RELEASE, PATINA_LAB_BIN, PATINA_LAB_LOGS } = process.env;
const SEEDS = parseSeeds(process.env["PATINA_VISITORS_SEEDS"] ?? "1-2");
const SELECTED_VARIANTS = parseVariants(process.env["PATINA_VISITORS_VARIANTS"] ?? "plain");
const COMMAND = await findCommand();
const PREVIOUS_COMMAND = SELECTED_VARIANTS.includes("upgrade")
  ? await extractRelease(PREVIOUS_RELEASE)
  : [];
/** Deploys during an edge's upgrade and while it is off, and adds a password while it is killed. */
const CI_PLAN: readonly Round[] = [
  [
    { kind: "deploy", app: "tenants", host: "worker-1", version: "good", delayMs: 0 },
    { kind: "upgrade", host: "edge-2", delayMs: 900 },
  ],
  [
    { kind: "kill", host: "edge-2", durationMs: 2_000, delayMs: 0 },
    {
      kind: "protect",
      app: "shop",
      host: "worker-1",
      rule: { kind: "password", visitor: "alice" },
      hasNewBackend: false,
      delayMs: 200,
    },
  ],
  [
    {
      kind: "restart-deploy",
      app: "blog",
      host: "worker-1",
      version: "good",
      restarted: "edge-2",
      afterMs: 0,
      delayMs: 0,
    },
  ],
];
const results: SeedResult[] = [];

afterAll(() => console.log(describeTotals(results)));

// CI runs other stages at the same time, so its hosts get more time, and do not shed load.
test("a cluster keeps its promises to visitors during five steps", { tags: ["ci"] }, () => {
  const env = { ...TOLERANT_CONFIG, PATINA__PROXY__OVERLOAD__LOOP_DELAY_MS: "0" };
  return checkSeed({
    seed: 463,
    variant: "plain",
    plan: CI_PLAN,
    limits: multiplyLimits(6),
    env,
  });
});

for (const variant of SELECTED_VARIANTS)
  for (const seed of SEEDS) {
    const title = `a cluster keeps its promises to visitors during ten random steps, seed ${seed}, ${variant}`;
    const plan = createPlan(seed, { stepCount: 10, variant, hasDeploys: RELEASE !== "0.6" });
    test(title, { concurrent: true }, () =>
      checkSeed({ seed, variant, plan, limits: LIMITS, env: {} }),
    );
  }

async function checkSeed({ seed, variant, plan, limits, env }: Run): Promise<void> {
  const name = variant === "plain" ? String(seed) : `${seed}-${variant}`;
  const logs = PATINA_LAB_LOGS ?? join(tmpdir(), "patina-visitors");
  mkdirSync(logs, { recursive: true });
  const files = join(logs, `visitors-${RELEASE ?? "current"}-${name}`);
  const logFile = `${files}.log`;
  const journal = new Journal(logFile);
  const program = { command: COMMAND, env };
  const firstProgram = variant === "upgrade" ? { command: PREVIOUS_COMMAND, env } : program;
  const scenario = { seed, plan, hasRegions: variant === "regions", firstProgram, program };
  const error = await runScenario(scenario, journal).then(() => null, errorText);
  const verdict = checkPromises(journal, limits);
  const result = { ...verdict, name, plan, error, logFile, requestCount: journal.visits.length };
  results.push(result);
  for (const violation of verdict.violations)
    journal.log(`promise ${violation.promise}`, describeViolation(violation));
  if (error !== null) journal.log("test", error);
  if (hasPassed(result) && PATINA_LAB_LOGS === undefined) return rmSync(logFile);
  writeFileSync(`${files}.json`, JSON.stringify(journal));
  if (!hasPassed(result)) expect.fail(describeFailure(result));
}

async function findCommand(): Promise<string[]> {
  if (RELEASE !== undefined && RELEASE !== "0.6" && RELEASE !== "0.7")
    throw new Error("PATINA_VISITORS_RELEASE must be 0.6, 0.7 or unset");
  if (PATINA_LAB_BIN !== undefined) return [join(PATINA_LAB_BIN, "patina")];
  return RELEASE === undefined
    ? [process.execPath, cliScript()]
    : extractRelease(RELEASES[RELEASE]);
}

/** Returns the command that runs an earlier commit. */
async function extractRelease(commit: string): Promise<string[]> {
  const tree = await earlierTree(commit);
  if (!tree.ok) throw new Error(tree.error);
  afterAll(() => rmSync(tree.value, { recursive: true }));
  return [process.execPath, cliScript(tree.value)];
}

function parseVariants(text: string): Variant[] {
  return text.split(",").map((name) => {
    const variant = VARIANTS.find((one) => one === name);
    if (variant === undefined) throw new Error(`${name} is not one of ${VARIANTS.join(", ")}`);
    return variant;
  });
}

function parseSeeds(text: string): number[] {
  if (!/^\d+(-\d+)?(,\d+(-\d+)?)*$/.test(text)) throw new Error(`${text} is not a list of seeds`);
  return text.split(",").flatMap((range) => {
    const [first = 0, last = first] = range.split("-").map(Number);
    return Array.from({ length: last - first + 1 }, (_, at) => first + at);
  });
}
