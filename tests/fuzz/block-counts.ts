/**
 * Counts the steps of the calling thread. See `step-counter.ts`.
 *
 * Block coverage does not see the loops inside built-in functions, so those that scan a string or an
 * array are wrapped and charged by the length that they scan. Backtracking in a regular expression is
 * not counted.
 */
import { Session } from "node:inspector/promises";
import type { Steps } from "./step-counter.ts";

/** A built-in function scans about this many characters in the time of one step. */
const CHARACTERS_PER_STEP = 16;
const ROOT = new URL("../../", import.meta.url).href;
/** Test code, and the gossip, the watchdog and the routing table's periodic delta, whose work follows the clock. */
const NOT_COUNTED =
  /^(?:tests|bench|node_modules|watchdog|replica\/(?:core|driver))\/|\/testing\/|(?:fixture|\/table-delta)\.ts$/;
/** The function that compiles an app's settings. Its first range counts its calls. */
const COMPILER = "#compile in proxy/exchange/app-policy.ts";

type Charge = (self: unknown, first: unknown, result: unknown, second: unknown) => number;

const stepsByBuiltIn = new Map<string, { count: number }>();

/**
 * Starts counting in the modules that are loaded from now on. Returns a function
 * that returns the steps since its last call.
 */
export async function startCounting(): Promise<() => Promise<Steps>> {
  const session = new Session();
  session.connect();
  await session.post("Profiler.enable");
  await session.post("Profiler.startPreciseCoverage", { callCount: true, detailed: true });
  chargeBuiltIns();
  return async () => {
    const parts = [...stepsByBuiltIn].map(([hottest, { count }]) => ({ hottest, count }));
    let compilations = 0;
    // Taking the coverage resets its counters.
    const { result } = await session.post("Profiler.takePreciseCoverage");
    for (const { url, functions } of result) {
      const path = url.slice(ROOT.length);
      if (!url.startsWith(ROOT) || NOT_COUNTED.test(path)) continue;
      for (const { functionName, ranges } of functions) {
        const count = ranges.reduce((sum, range) => sum + range.count, 0);
        parts.push({ hottest: `${functionName} in ${path}`, count });
        if (`${functionName} in ${path}` === COMPILER) compilations += ranges[0]?.count ?? 0;
      }
    }
    for (const steps of stepsByBuiltIn.values()) steps.count = 0;
    const { hottest } = parts.reduce((most, one) => (one.count > most.count ? one : most));
    const total = parts.reduce((sum, { count }) => sum + count, 0);
    return { count: Math.round(total), hottest, compilations };
  };
}

function chargeBuiltIns(): void {
  const sizeOf = (value: unknown): number => {
    if (typeof value === "string") return value.length / CHARACTERS_PER_STEP;
    return Array.isArray(value) ? value.length : 0;
  };
  const ofSelf: Charge = (self) => sizeOf(self);
  const ofResult: Charge = (_self, _first, result) => sizeOf(result);
  const ofArgument: Charge = (_self, first) => sizeOf(first);
  const upToMatch: Charge = (self, _first, at, from) => {
    const { length } = self as string | unknown[];
    const scanned = (at === -1 ? length : Number(at)) - Number(from ?? 0);
    return typeof self === "string" ? scanned / CHARACTERS_PER_STEP : scanned;
  };
  const ofStrings = ["includes", "split", "toLowerCase", "toUpperCase", "replace", "replaceAll"];
  for (const method of ofStrings) charge(String.prototype, method, ofSelf);
  for (const method of ["includes", "join"]) charge(Array.prototype, method, ofSelf);
  for (const owner of [String.prototype, Array.prototype]) charge(owner, "indexOf", upToMatch);
  for (const method of ["concat", "slice"]) charge(Array.prototype, method, ofResult);
  for (const method of ["keys", "entries"]) charge(Object, method, ofResult);
  charge(RegExp.prototype, "test", ofArgument);
  charge(JSON, "parse", ofArgument);
  charge(JSON, "stringify", ofResult);
  charge(globalThis, "decodeURIComponent", ofArgument);
}

function charge(owner: object, method: string, stepsOf: Charge): void {
  const original = Reflect.get(owner, method) as (...all: unknown[]) => unknown;
  const steps = stepsByBuiltIn.getOrInsert(`the built-in ${method}`, { count: 0 });
  Reflect.set(owner, method, function charged(this: unknown, ...all: unknown[]) {
    const result = Reflect.apply(original, this, all);
    steps.count += stepsOf(this, all[0], result, all[1]);
    return result;
  });
}
