/**
 * Measures the CPU time of each kind of traffic over TLS, as a ratio to HAProxy's. The proxies take turns, and
 * receive the same requests. `--kinds` selects kinds, and `--routes` selects `direct` or `relay`.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { until } from "#tests/support/request-fixture.ts";
import { startCpuMeter, threadsOf, waitUntilQuiet } from "../proxy/process-tree.ts";
import { rotated, waitUntilIdle } from "../proxy/turns.ts";
import { estimateMean, type FigureSpec } from "../support/measure.ts";
import { selectNames } from "../support/name-flags.ts";
import type { Part } from "./part.ts";
import { JSON_KIND, type Kind, KINDS } from "./traffic-kinds.ts";
import { isServed, sendTurn } from "./traffic-load.ts";
import {
  createStage,
  type Stage,
  startEdge,
  startHaproxy,
  startRelayedEdge,
  type Target,
} from "./traffic-proxies.ts";

const ROUTES = {
  direct: { start: startEdge, suffix: "Patina / HAProxy" },
  relay: { start: startRelayedEdge, suffix: "edge and relay / HAProxy" },
};
type Route = keyof typeof ROUTES;
const MEAN = "geometric mean of all kinds";
const COLD = `${JSON_KIND.label} without a warm-up`;

export const traffic: Part = {
  figures: [
    ...KINDS.map(({ label }) => figureOf(label, "direct", 1.3)),
    figureOf(MEAN, "direct", 1),
    figureOf(COLD, "direct"),
    ...[...KINDS.map(({ label }) => label), MEAN].map((label) => figureOf(label, "relay")),
  ],
  async measure({ flags, progress }, install) {
    const ids = selectNames(
      flags,
      "kinds",
      KINDS.map(({ id }) => id),
    );
    const kinds = KINDS.filter(({ id }) => ids.includes(id));
    const routes = selectNames(flags, "routes", Object.keys(ROUTES) as Route[]);
    await using stack = new AsyncDisposableStack();
    const stage = await createStage(stack);
    const haproxy = await startHaproxy(stage);
    const targets = [haproxy];
    for (const route of routes) targets.push(await ROUTES[route].start(stage, install));
    for (const { name, port } of targets)
      await until(`${name} serves`, () => isServed(JSON_KIND, port));
    await settle(targets, STANDBY_MS);

    const sample: Record<string, number> = {};
    if (kinds.includes(JSON_KIND) && routes.includes("direct")) {
      progress(`traffic: ${COLD}`);
      // A cold backend would make requests arrive in smaller batches.
      await takeTurns(stage, JSON_KIND, [haproxy], TURNS);
      const pair = [haproxy, targets[routes.indexOf("direct") + 1] as Target];
      const [ratio = NaN] = await measureRatios(stage, JSON_KIND, pair);
      sample[figureOf(COLD, "direct").name] = ratio;
    }
    progress("traffic: warm-up");
    for (const kind of kinds) await takeTurns(stage, kind, targets.slice(1), WARM_UP_TURNS);
    await settle(targets, STANDBY_MS);
    for (const kind of kinds) {
      progress(`traffic: ${kind.label}`);
      await takeTurns(stage, kind, targets, 1);
      const ratios = await measureRatios(stage, kind, targets);
      for (const [at, route] of routes.entries())
        sample[figureOf(kind.label, route).name] = ratios[at] ?? NaN;
    }
    for (const route of kinds.length === KINDS.length ? routes : []) {
      const logs = KINDS.map(({ label }) => Math.log(sample[figureOf(label, route).name] ?? NaN));
      sample[figureOf(MEAN, route).name] = Math.exp(estimateMean(logs).mean);
    }
    return sample;
  },
};

function figureOf(label: string, route: Route, atMost?: number): FigureSpec {
  const name = `CPU for ${label}, ${ROUTES[route].suffix}`;
  return { name, unit: "x", ...(atMost !== undefined && { target: { atMost } }) };
}

/** Waits for work that is done once per process, such as the startup and the warm-up of a standby. */
async function settle(targets: readonly Target[], delayMs: number): Promise<void> {
  await sleep(delayMs);
  await Promise.all(targets.flatMap(({ pids }) => pids.map(waitUntilQuiet)));
}

/** Returns the CPU time of each target after the first, divided by that of the first. */
async function measureRatios(
  stage: Stage,
  kind: Kind,
  targets: readonly Target[],
): Promise<number[]> {
  const [rivalMs = NaN, ...others] = await takeTurns(stage, kind, targets, TURNS);
  for (const { name, port } of targets)
    if (!(await isServed(kind, port))) throw new Error(`${name} has altered ${kind.label}`);
  return others.map((cpuMs) => cpuMs / rivalMs);
}

/** Returns the CPU time that each target has used during its own turns, in ms. */
async function takeTurns(
  { directory }: Stage,
  kind: Kind,
  targets: readonly Target[],
  count: number,
): Promise<number[]> {
  const totals = targets.map((target) => ({ ...target, cpuMs: 0 }));
  for (let turn = 0; turn < count; turn += 1) {
    for (const total of rotated(totals, turn)) {
      const meters = total.pids.map(startCpuMeter);
      await sendTurn(kind, total.port, directory);
      // The compilation that a turn has started belongs to that turn.
      await waitUntilIdle(total.pids.flatMap(threadsOf));
      for (const readCpuMs of meters) total.cpuMs += readCpuMs();
    }
  }
  return totals.map(({ cpuMs }) => cpuMs);
}

const TURNS = 6;
const WARM_UP_TURNS = 5;
/** A standby starts 10 seconds after its edge, and notices within 15 seconds that the edge is busy. */
const STANDBY_MS = 15_000;
