/**
 * Replaces every host of a fleet under traffic, with only the boot commands of the autoscaling guide.
 * `PATINA_FLEET_SEEDS=1-30` selects seeds, of which the even ones have a cluster per region. The seeds
 * run with the relay, unless `PATINA_FLEET_RELAY` is `off`.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { type ExpectStatic, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { Fleet, type Position } from "./fleet/fleet.ts";
import { createFleetLog } from "./fleet/fleet-log.ts";
import { listState } from "./fleet/fleet-state.ts";
import { Visitors } from "./fleet/visitors.ts";

const SIGNER: Position = { role: "signer", region: "ams" };
const RESTRICTED: Position = { role: "restricted", region: "ams" };
const positionsWith = (region: string): Position[] => [
  SIGNER,
  { role: "edge", region: "ams" },
  RESTRICTED,
  { role: "edge", region },
  { role: "worker", region },
];

const [FIRST_SEED = 1, LAST_SEED = FIRST_SEED] = (process.env["PATINA_FLEET_SEEDS"] ?? "1-2")
  .split("-")
  .map(Number);
const SEEDS = Array.from({ length: LAST_SEED - FIRST_SEED + 1 }, (_, at) => FIRST_SEED + at);

const HAS_RELAY = process.env["PATINA_FLEET_RELAY"] !== "off";

// With seed 114, which CI runs, the address of a host with an app passes to the other region. Direct
// connections rely on a join's bounded wait for the edges, so that fleet does not share the CPU.
for (const [seed, hasRelay] of [
  [102, false],
  [114, true],
  [101, true],
] as const) {
  const title = `a fleet with ${layoutOf(seed, hasRelay)} survives one replacement of every host`;
  const tags = seed === 114 ? ["ci"] : [];
  test(title, { tags, concurrent: hasRelay, timeout: 10 * 60_000 }, ({ expect }) =>
    replaceHosts({ seed, rounds: 1, hasRelay }, expect),
  );
}

for (const seed of SEEDS) {
  const title = `a fleet with ${layoutOf(seed, HAS_RELAY)} survives three replacements of every host, seed ${seed}`;
  test(title, { concurrent: true }, ({ expect }) =>
    replaceHosts({ seed, rounds: 3, hasRelay: HAS_RELAY }, expect),
  );
}

function layoutOf(seed: number, hasRelay: boolean): string {
  const clusters = seed % 2 === 0 ? "a cluster per region" : "one cluster";
  return `${clusters} and ${hasRelay ? "the relay" : "direct connections"}`;
}

/** Needs the test's own `expect`, because the global one cannot poll once a concurrent test has ended. */
async function replaceHosts(
  { seed, rounds, hasRelay }: { seed: number; rounds: number; hasRelay: boolean },
  expect: ExpectStatic,
): Promise<void> {
  const [random, log] = [createPrng(seed), createFleetLog(seed)];
  const positions = positionsWith(seed % 2 === 0 ? "fra" : "ams");
  await using fleet = await Fleet.start(positions, { random, log, hasRelay });
  const visitors = new Visitors(fleet, log);
  try {
    await visitors.waitUntilServed();
    const initial = await readSettledState(fleet, positions);
    for (let round = 0; round < rounds; round++) {
      for (const position of random.shuffle([...positions])) {
        await fleet.replace(position);
        await visitors.waitUntilServed();
      }
    }
    const findDifferences = (): string[] => {
      const differences = compareCounts(initial, readState(fleet, positions));
      for (const difference of differences) log("test", difference);
      return differences;
    };
    await expect.poll(findDifferences, { timeout: 180_000, interval: 1_000 }).toEqual([]);
    log("test", "the rows and files have their initial count");
    await visitors.waitUntilServed();
  } finally {
    await visitors.stop();
  }
  const problems = [...visitors.findMisrouted(), ...visitors.failures];
  // CI's summary has only the message of an assertion, which abbreviates arrays.
  expect(problems, problems.slice(0, 10).join("; ")).toEqual([]);
}

type State = Record<string, readonly string[]>;

/** Lists the rows and files of every position. */
function readState(fleet: Fleet, positions: readonly Position[]): State {
  return Object.fromEntries(
    positions.flatMap((position, at) =>
      Object.entries(listState(fleet.current.get(position)!, fleet.tokenIds)).map(
        ([table, keys]) => [`${position.role} ${at} ${table}`, keys],
      ),
    ),
  );
}

/** Returns the state once two readings agree, because the last rows may still be replicating. */
async function readSettledState(fleet: Fleet, positions: readonly Position[]): Promise<State> {
  for (;;) {
    const state = readState(fleet, positions);
    await sleep(1_000);
    if (compareCounts(state, readState(fleet, positions)).length === 0) return state;
  }
}

function compareCounts(before: State, after: State): string[] {
  return Object.entries(before).flatMap(([key, { length }]) =>
    after[key]?.length === length ? [] : `${key} had ${length}, and has ${String(after[key])}`,
  );
}
