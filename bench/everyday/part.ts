/** Defines a part of the `everyday` benchmark, and the figures that compare Patina with Caddy. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Install } from "../footprint/installs.ts";
import { type BenchContext, type FigureSpec, percentile, type Sample } from "../support/measure.ts";

export interface Part {
  readonly figures: readonly FigureSpec[];
  /** Measures one run, and stops everything that it has started. */
  measure(context: BenchContext, install: Install): Promise<Sample>;
}

/** A quantity that is measured for both proxies. A target limits Patina's value, or its ratio to Caddy's. */
export interface Comparison {
  readonly name: string;
  readonly unit: string;
  readonly atMost?: number;
  readonly ratioAtMost?: number;
}

export type ProxyName = "Patina" | "Caddy";

/** Returns the figures "QUANTITY, Patina", "QUANTITY, Caddy" and "QUANTITY, Patina / Caddy". */
export function figuresOf({ name, unit, atMost, ratioAtMost }: Comparison): FigureSpec[] {
  const limit = (value?: number) => value !== undefined && { target: { atMost: value } };
  return [
    { name: `${name}, Patina`, unit, ...limit(atMost) },
    { name: `${name}, Caddy`, unit },
    { name: `${name}, Patina / Caddy`, unit: "x", ...limit(ratioAtMost) },
  ];
}

/** Measures a quantity for each proxy in turn, and returns the values of its figures. */
export async function compare<Proxy extends { readonly name: ProxyName }>(
  { name }: Comparison,
  proxies: readonly Proxy[],
  measure: (proxy: Proxy) => number | Promise<number>,
): Promise<Sample> {
  const values = { Patina: Number.NaN, Caddy: Number.NaN };
  for (const proxy of proxies) values[proxy.name] = await measure(proxy);
  return {
    [`${name}, Patina`]: values.Patina,
    [`${name}, Caddy`]: values.Caddy,
    // An idle Caddy may not run at all.
    ...(values.Caddy > 0 && { [`${name}, Patina / Caddy`]: values.Patina / values.Caddy }),
  };
}

/** Returns the duration of an action in milliseconds. */
export async function timeMs(action: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now();
  await action();
  return performance.now() - startMs;
}

/** Returns the median duration of an action. Each round follows a pause, as a person's commands do. */
export async function medianMs(action: (round: number) => Promise<unknown>): Promise<number> {
  const durations: number[] = [];
  for (let round = 0; round < ROUNDS; round += 1) {
    await sleep(PAUSE_MS);
    durations.push(await timeMs(() => action(round)));
  }
  return percentile(durations, 0.5);
}

const ROUNDS = 5;
const PAUSE_MS = 1_000;
