/** The deploys and faults. Each is the same for every stack, apart from the stack's own deploy procedure. */
import type { Situation } from "./scoring.ts";
import type { Stack, Testbed } from "./testbed.ts";
import { type Machine, placementsOf, type Region } from "./topology.ts";

/** One occurrence of a scenario. */
export interface Incident extends Situation {
  /** Causes the fault, or runs the deploy to its end. */
  begin(): Promise<void>;
  /** Ends the fault while traffic continues. The affected machines are warmed up before such a fault. */
  heal?(): Promise<void>;
  /** Restores the fleet for the next scenario. */
  repair?(): Promise<void>;
}

interface Scenario {
  readonly label: string;
  plan(testbed: Testbed, stack: Stack): Incident;
}

export const SCENARIOS = {
  steady: {
    label: "No fault",
    plan: ({ machines }) => ({ affected: [...machines], begin: () => Promise.resolve() }),
  },
  deploy: {
    label: "Rolling deploy",
    plan(testbed, stack) {
      const outdated = [...testbed.machines].filter(({ app }) => app < DEPLOYED_APPS);
      return { affected: outdated, outdated, begin: () => replace(testbed, stack, outdated) };
    },
  },
  crash: {
    label: "Crashed machines",
    plan(testbed, stack) {
      const affected = busiest(testbed.machinesOn("ams-worker1"), CRASHED_MACHINES);
      return {
        affected,
        canServe: ({ app, host }) => !affected.some((one) => one.app === app && one.host === host),
        begin: () => testbed.control("crash", affected),
        repair: () => replace(testbed, stack, affected),
      };
    },
  },
  slow: {
    label: "Slow machines",
    plan(testbed, stack) {
      const withNeighbour = testbed
        .machinesOn("ams-worker1")
        .filter(({ app }) => placementsOf(app).every(({ region }) => region === "ams"));
      const affected = busiest(withNeighbour, SLOW_MACHINES);
      return {
        affected,
        begin: () => testbed.control("slow", affected),
        heal: () => testbed.control("heal", affected),
        repair: () => replace(testbed, stack, affected),
      };
    },
  },
  silent: {
    label: "Unresponsive host",
    plan: (testbed) => ({
      affected: testbed.machinesOn("iad-worker1"),
      canServe: ({ host }) => host !== "iad-worker1",
      begin: () => testbed.network.isolate([testbed.host("iad-worker1")]),
      repair: () => testbed.network.heal(),
    }),
  },
  "cut-off": {
    label: "Deploy in a cut-off region",
    plan(testbed, stack) {
      const affected = [...testbed.machines].filter(({ region }) => region === CUT_OFF);
      const outdated = affected.filter(({ app }) => app < DEPLOYED_APPS);
      return {
        affected,
        outdated,
        canServe: ({ region }, from) => (region === CUT_OFF) === (from === CUT_OFF),
        async begin() {
          await testbed.network.isolate(testbed.hostsIn(CUT_OFF));
          await replace(testbed, stack, outdated);
        },
        repair: () => testbed.network.heal(),
      };
    },
  },
} as const satisfies Record<string, Scenario>;

export type ScenarioName = keyof typeof SCENARIOS;
export const SCENARIO_NAMES = Object.keys(SCENARIOS) as ScenarioName[];

/** Returns the default duration of a fault. Slow machines last longer, so that a stack's retests count. */
export function secondsOf(scenario: ScenarioName): number {
  return scenario === "slow" ? 60 : 15;
}

/** Replaces machines on their hosts: all apps concurrently, and one machine per app at a time. */
async function replace(testbed: Testbed, stack: Stack, all: readonly Machine[]): Promise<void> {
  const roll = async (machines: readonly Machine[]): Promise<void> => {
    for (const old of machines) {
      const [replacement] = await testbed.startMachines([old]);
      await stack.add(replacement!);
      await stack.remove(old, () => testbed.control("stop", [old]));
      testbed.machines.delete(old);
    }
  };
  await Promise.all([...Map.groupBy(all, ({ app }) => app).values()].map(roll));
}

function busiest(machines: readonly Machine[], count: number): Machine[] {
  return machines.toSorted((one, other) => one.app - other.app).slice(0, count);
}

/** A deploy replaces the machines of this many of the busiest apps. */
const DEPLOYED_APPS = 6;
const CRASHED_MACHINES = 6;
const SLOW_MACHINES = 3;
const CUT_OFF: Region = "ams";
