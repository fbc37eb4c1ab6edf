/** Turns the scenarios of `tests/network/` into figures with targets. */
import {
  FailoverLab,
  type FailoverOutcome,
  type FailoverScenario,
  IMPATIENT_SCENARIOS,
  IN_FLIGHT_SCENARIOS,
  MACHINE_TIME_MS,
  STEADY_SCENARIOS,
} from "#tests/network/failover-scenarios.ts";
import { PARTITION_SCENARIOS, runPartition } from "#tests/network/partition-scenarios.ts";
import type { FigureSpec } from "../support/measure.ts";

export interface Measurement {
  readonly name: string;
  readonly figures: readonly FigureSpec[];
  /** Runs the scenario in a new lab and returns one value per figure. */
  readonly take: (outageMs: number) => Promise<number[]>;
}

const RECOVERY = { name: "new requests succeed after", unit: "s", target: { atMost: 3 } };
const LONGEST_WAIT = { name: "longest wait", unit: "s", target: { atMost: 10 } };
const FAILED = { name: "failed requests", unit: "", target: { atMost: 0 } };
const CONVERGED = { name: "converged after", unit: "s", target: { atMost: 15 } };
const LOST = { name: "lost writes", unit: "", target: { atMost: 0 } };
const LAB_OPTIONS = { hasDefaultWatchdog: true };

export const MEASUREMENTS: readonly Measurement[] = [
  ...STEADY_SCENARIOS.map((scenario) =>
    measurement(`steady: ${scenario.name}`, [RECOVERY, LONGEST_WAIT, FAILED], async () => {
      const outcome = await runFailover(scenario, (lab) => lab.runWithSteadyClients());
      return [recoverySeconds(outcome), longestWaitSeconds(outcome), countFailed(outcome)];
    }),
  ),
  ...IMPATIENT_SCENARIOS.map((scenario) =>
    measurement(`impatient: ${scenario.name}`, [RECOVERY], async () => [
      recoverySeconds(await runFailover(scenario, (lab) => lab.runWithImpatientClients())),
    ]),
  ),
  ...IN_FLIGHT_SCENARIOS.map((scenario) =>
    measurement(`in flight: ${scenario.name}`, [LONGEST_WAIT, FAILED], async () => {
      const outcome = await runFailover(scenario, (lab) => lab.runWithRequestsInFlight());
      return [longestWaitSeconds(outcome), countFailed(outcome)];
    }),
  ),
  ...PARTITION_SCENARIOS.map((scenario) =>
    measurement(`healing: ${scenario.name}`, [CONVERGED, LOST], async (outageMs) => {
      const outcome = await runPartition(scenario, { ...LAB_OPTIONS, outageMs });
      return [outcome.convergedAfterMs / 1_000, outcome.lostWrites.length];
    }),
  ),
];

function measurement(name: string, figures: FigureSpec[], take: Measurement["take"]): Measurement {
  return {
    name,
    take,
    figures: figures.map((each) => ({ ...each, name: `${name}, ${each.name}` })),
  };
}

async function runFailover(
  scenario: FailoverScenario,
  run: (lab: FailoverLab) => Promise<FailoverOutcome>,
): Promise<FailoverOutcome> {
  await using lab = await FailoverLab.start(scenario, LAB_OPTIONS);
  return await run(lab);
}

/** Returns the time from the fault until the last failed or delayed request was sent. */
function recoverySeconds({ faultMs, results }: FailoverOutcome): number {
  const disturbed = results.filter(
    ({ failure, sentMs, finishedMs }) => failure !== null || finishedMs - sentMs > PROMPT_MS,
  );
  return Math.max(0, ...disturbed.map(({ sentMs }) => sentMs - faultMs)) / 1_000;
}

/** Returns the longest time that a client waited after the fault had begun. */
function longestWaitSeconds({ faultMs, results }: FailoverOutcome): number {
  const waits = results.map(({ sentMs, finishedMs }) => finishedMs - Math.max(sentMs, faultMs));
  return Math.max(...waits) / 1_000;
}

function countFailed({ results }: FailoverOutcome): number {
  return results.filter(({ failure }) => failure !== null).length;
}

/** A request that takes longer has waited for at least the default connect timeout of 1 s. */
const PROMPT_MS = MACHINE_TIME_MS + 1_000;
