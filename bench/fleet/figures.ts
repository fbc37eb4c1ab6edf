/** Names the figures of the fleet benchmark, and compares Patina's with those of the better rival. */
import type { FigureSpec } from "../support/measure.ts";
import { SCENARIO_NAMES, type ScenarioName } from "./scenarios.ts";
import type { Recovery, WindowResult } from "./scoring.ts";

export const STACK_LABELS = {
  patina: "Patina without the relay",
  relay: "Patina",
  released: "Patina 0.8",
  traefik: "Consul + Traefik",
  haproxy: "Consul + HAProxy",
} as const;
export type StackName = keyof typeof STACK_LABELS;
export const STACK_NAMES = Object.keys(STACK_LABELS) as StackName[];
export const RIVAL_NAMES: readonly StackName[] = ["traefik", "haproxy"];
/** The stacks that the targets and the README compare. `relay` has the defaults of `patina init`. */
export const COMPARED_NAMES: readonly StackName[] = ["relay", ...RIVAL_NAMES];

const UNITS = {
  failed: "",
  slow: "",
  p99: "ms",
  nearest: "%",
  recovery: "s",
  "reads recovery": "s",
  "writes recovery": "s",
  /** 1 if the stack had not recovered when the window ended. The recovery is then the window's length. */
  "reads unrecovered": "",
  "writes unrecovered": "",
  "fair share": "s",
  CPU: "%",
  memory: "MiB",
} as const;
export type Quantity = keyof typeof UNITS;

interface Target {
  readonly scenario: ScenarioName;
  readonly quantity: "failed" | "slow" | "recovery" | "fair share";
  /** The best figure of these stacks is subtracted from Patina's. Without rivals, the limit is absolute. */
  readonly rivals: readonly StackName[];
  readonly atMost: number;
}

export const TARGETS: readonly Target[] = SCENARIO_NAMES.flatMap((scenario): Target[] => {
  if (scenario === "steady") return [];
  const failed: Target = { scenario, quantity: "failed", rivals: RIVAL_NAMES, atMost: 0 };
  if (scenario !== "slow") return [failed, { ...failed, quantity: "recovery" }];
  return [
    failed,
    { scenario, quantity: "slow", rivals: ["haproxy"], atMost: -1 },
    { scenario, quantity: "fair share", rivals: [], atMost: 15 },
  ];
});

export const FIGURES: readonly FigureSpec[] = [
  ...SCENARIO_NAMES.flatMap((scenario) =>
    STACK_NAMES.flatMap((stack) =>
      Object.entries(UNITS).map(([quantity, unit]) => ({
        name: figureName(scenario, stack, quantity as Quantity),
        unit,
      })),
    ),
  ),
  ...TARGETS.map(({ scenario, quantity, atMost }) => ({
    name: figureName(scenario, "excess", quantity),
    unit: UNITS[quantity],
    target: { atMost },
  })),
];

/** `excess` is Patina's figure minus that of a target's rivals. */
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
  const toSeconds = (ms: number): number => Math.round(ms / 100) / 10;
  const seconds = ({ hasRecovered, recoveryMs }: Recovery): number =>
    toSeconds(hasRecovered ? recoveryMs : windowMs);
  const recovery = {
    recovery: seconds(result),
    "reads recovery": seconds(result.reads),
    "writes recovery": seconds(result.writes),
    "reads unrecovered": Number(!result.reads.hasRecovered),
    "writes unrecovered": Number(!result.writes.hasRecovered),
  };
  const { fairShareMs } = result;
  const values: Partial<Record<Quantity, number>> = {
    failed: result.failed,
    slow: result.slow,
    p99: result.p99Ms,
    nearest: result.nearestPercent,
    // With slow machines, the time to recover would reward a stack that never tries them again.
    ...(fairShareMs === undefined ? recovery : { "fair share": toSeconds(fairShareMs) }),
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

/** Adds the figures that have targets, if Patina and at least one of a target's rivals have run. */
export function addTargets(sample: Record<string, number>): void {
  for (const { scenario, quantity, rivals } of TARGETS) {
    const figuresFor = (stack: StackName) => sample[figureName(scenario, stack, quantity)] ?? [];
    const own = sample[figureName(scenario, "relay", quantity)];
    const best = rivals.length === 0 ? 0 : Math.min(...rivals.flatMap(figuresFor));
    if (own !== undefined && best < Infinity)
      sample[figureName(scenario, "excess", quantity)] = own - best;
  }
}
