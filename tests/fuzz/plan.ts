/** Parses the arguments of `npm run fuzz`. */
import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";

const TARGETS = [
  "http",
  "http2",
  "http3",
  "tcp",
  "dns",
  "splits",
  "tenants",
  "tenants-regions",
  "tenants-forwarded",
] as const;
const DEFAULT_CASES: Readonly<Record<string, number>> = {
  http2: 2_000,
  http3: 1_000,
  tenants: 200,
  "tenants-regions": 100,
  "tenants-forwarded": 50,
};

/** The fuzzing run that the arguments describe. */
export interface Plan {
  readonly what: (typeof TARGETS)[number];
  readonly seed: number;
  readonly first: number;
  readonly count: number;
  readonly live: number;
  readonly jobs: number;
  /** Set in a child process that runs a share of the in-process HTTP cases. */
  readonly isShare: boolean;
  /** Set in the child process that has the sanitizers, and runs only the cases that use sockets. */
  readonly isSanitizedChild: boolean;
  readonly shouldSanitize: boolean;
}

/** Parses the arguments. Returns null if any is invalid. */
export function readPlan(args: readonly string[]): Plan | null {
  const read = readFlags(args);
  if (read === null) return null;
  const { values, positionals } = read;
  const what = TARGETS.find((one) => one === positionals[0]);
  const cases = readNumber(values.cases, DEFAULT_CASES[what ?? "http"] ?? 20_000);
  const only = readNumber(values.case, -1);
  const numbers = {
    seed: readNumber(values.seed, 1),
    first: only >= 0 ? only : readNumber(values.first, 0),
    count: only >= 0 ? 1 : cases,
    live: readNumber(values.live, only >= 0 ? 0 : Math.floor(cases / 100)),
    jobs: readNumber(values.jobs, availableParallelism()),
  };
  if (positionals.length !== 1 || what === undefined) return null;
  if ([cases, only, ...Object.values(numbers)].some((one) => Number.isNaN(one))) return null;
  return {
    what,
    ...numbers,
    isShare: values.share === true,
    isSanitizedChild: values["sanitized-child"] === true,
    shouldSanitize: values.unsanitized !== true,
  };
}

function readFlags(args: readonly string[]) {
  const text = { type: "string" } as const;
  const flag = { type: "boolean" } as const;
  const options = { cases: text, seed: text, case: text, first: text, live: text, jobs: text };
  try {
    return parseArgs({
      args: [...args],
      allowPositionals: true,
      options: { ...options, share: flag, "sanitized-child": flag, unsanitized: flag },
    });
  } catch (error) {
    if (!(error instanceof TypeError)) throw error;
    process.stderr.write(`${error.message}\n`);
    return null;
  }
}

/**
 * Parses a non-negative integer. Returns NaN if the text is invalid, or `preset` if it is absent.
 */
function readNumber(text: string | undefined, preset: number): number {
  if (text === undefined) return preset;
  return /^\d{1,10}$/.test(text) ? Number(text) : Number.NaN;
}
