/** Names the figures of the fleet benchmark, and compares Patina's with those of the better rival. */
import type { FigureSpec } from "../support/measure.ts";
import { SCENARIO_NAMES, type ScenarioName } from "./scenarios.ts";
import type { Recovery, WindowResult } from "./scoring.ts";

export const STACK_LABELS = {
  patina: "Patina without the relay",
  relay: "Patina",
  released: "Patina 0.5",
  traefik: "Consul + Traefik",
  haproxy: "Consul + HAProxy",
} as const;
export type StackName = keyof typeof STACK_LABELS;
export const STACK_NAMES = Object.keys(STACK_LABELS) as StackName[];
export const RIVAL_NAMES: readonly StackName[] = ["traefik", "haproxy"];
/** The stacks that the targets and the README compare. `relay` has the defaults of `patina init --secure`. */
export const COMPARED_NAMES: readonly StackName[] = ["relay", ...RIVAL_NAMES];

const UNITS = {
  failed: "",
  p99: "ms",
  nearest: "%",
  recovery: "s",
  "reads recovery": "s",
  "writes recovery": "s",
  /** 1 if the stack had not recovered when the window ended. The recovery is then the window's length. */
  "reads unrecovered": "",
  "writes unrecovered": "",
  CPU: "%",
  memory: "MiB",
} as const;
export type Quantity = keyof typeof UNITS;

/** The quantities in which Patina must be no worse than the better rival. */
export const TARGETED = ["failed", "recovery"] as const;
/** The scenarios that have targets. */
export const FAULT_NAMES = SCENARIO_NAMES.filter((name) => name !== "steady");

export const FIGURES: readonly FigureSpec[] = [
  ...SCENARIO_NAMES.flatMap((scenario) =>
    STACK_NAMES.flatMap((stack) =>
      Object.entries(UNITS).map(([quantity, unit]) => ({
        name: figureName(scenario, stack, quantity as Quantity),
        unit,
      })),
    ),
  ),
  ...FAULT_NAMES.flatMap((scenario) =>
    TARGETED.map((quantity) => ({
      name: figureName(scenario, "excess", quantity),
      unit: UNITS[quantity],
      target: { atMost: 0 },
    })),
  ),
];

/** `excess` is Patina's figure minus that of the better rival. */
export function figureName(
  scenario: ScenarioName,
  stack: StackName | "excess",
  quantity: Quantity,
): string {
  return `${scenario} ${stack} ${quantity}`;
}

export function figuresOf(
  scenario: ScenarioName,
  stack: StackName,
  { result, windowMs }: { readonly result: WindowResult; readonly windowMs: number },
): Record<string, number> {
  // The gaps between an app's requests make a finer resolution meaningless.
  const seconds = ({ hasRecovered, recoveryMs }: Recovery): number =>
    Math.round((hasRecovered ? recoveryMs : windowMs) / 100) / 10;
  const values: Record<Quantity, number> = {
    failed: result.failed,
    p99: result.p99Ms,
    nearest: result.nearestPercent,
    recovery: seconds(result),
    "reads recovery": seconds(result.reads),
    "writes recovery": seconds(result.writes),
    "reads unrecovered": Number(!result.reads.hasRecovered),
    "writes unrecovered": Number(!result.writes.hasRecovered),
    CPU: result.cpuPercent,
    memory: result.memoryMiB,
  };
  return Object.fromEntries(
    Object.entries(values).map(([quantity, value]) => [
      figureName(scenario, stack, quantity as Quantity),
      value,
    ]),
  );
}

/** Adds the figures that have targets, for the scenarios that ran with Patina and at least one rival. */
export function addTargets(sample: Record<string, number>): void {
  for (const scenario of FAULT_NAMES) {
    for (const quantity of TARGETED) {
      const [own, ...rivals] = COMPARED_NAMES.map(
        (one) => sample[figureName(scenario, one, quantity)],
      );
      const best = Math.min(...rivals.filter((value) => value !== undefined));
      if (own !== undefined && best < Infinity)
        sample[figureName(scenario, "excess", quantity)] = own - best;
    }
  }
}
