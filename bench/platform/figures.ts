/** The loads of the platform benchmark, and the names, units and targets of its figures. */
import type { FigureSpec } from "../support/measure.ts";

/** The proxies by their names on the command line. */
export const PROXY_LABELS = {
  patina: "Patina",
  "patina-put": "Patina, PUT",
  nginx: "nginx",
  haproxy: "HAProxy",
  control: "HAProxy, with worker hosts",
  caddy: "Caddy",
} as const;
export type ProxyName = keyof typeof PROXY_LABELS;
export const PROXY_NAMES = Object.keys(PROXY_LABELS) as readonly ProxyName[];

/** Returns true for both of Patina's modes. In the mode `patina`, changes arrive by gossip. */
export function isPatina(name: ProxyName): boolean {
  return name === "patina" || name === "patina-put";
}

/** Returns true for a proxy that the targets compare Patina with. The control experiment is not one. */
export function isRival(name: ProxyName): boolean {
  return !isPatina(name) && name !== "control";
}

/** Changes per second of the loads that have changes. */
export const TARGET_RATE = 100;

/** The inputs of the sizing guide in docs/benchmarks.md: two rows of its table, and its rule. */
const SIZING = { requestsPerCore: 3_600, changesPerCore: 700, shareOfCore: 0.5 } as const;

/** Requests per second that the sizing guide allows on one core next to the changes, rounded down. */
const RECOMMENDED_RATE =
  100 *
  Math.floor(
    ((SIZING.shareOfCore - TARGET_RATE / SIZING.changesPerCore) * SIZING.requestsPerCore) / 100,
  );

/** The loads by their names on the command line. All proxies receive the same ones. */
export const LOADS = {
  recommended: {
    label: "Recommended",
    requestsPerSecond: RECOMMENDED_RATE,
    changesPerSecond: TARGET_RATE,
  },
  heavy: { label: "Heavy", requestsPerSecond: 2_000, changesPerSecond: TARGET_RATE },
  static: { label: "No changes", requestsPerSecond: 2_000, changesPerSecond: 0 },
} as const;
export type LoadName = keyof typeof LOADS;
export const LOAD_NAMES = Object.keys(LOADS) as readonly LoadName[];

const UNIT_BY_QUANTITY = {
  failed: "",
  retried: "",
  dropped: "",
  "late changes": "",
  "change p50": "ms",
  "change p99": "ms",
  p50: "ms",
  p99: "ms",
  "longest pause": "ms",
  "long pauses": "",
  CPU: "us",
  "workers' CPU": "us",
  memory: "MiB",
} as const;
export type Quantity = keyof typeof UNIT_BY_QUANTITY;

/** Patina's targets under the heavy load, with changes that arrive by gossip. */
export const TARGETS = {
  failures: { name: "Failed requests and dropped WebSockets", unit: "", target: { atMost: 0 } },
  change: { name: "Time until traffic follows a change, p99", unit: "ms", target: { atMost: 100 } },
  cpu: { name: "CPU per request, relative to the best rival", unit: "x", target: { atMost: 1.1 } },
} as const satisfies Record<string, FigureSpec>;

/** The target for latency. In the gossip mode, the worker hosts delay the load generator too much for one. */
export const PUT_LATENCY = {
  name: "Latency at the recommended load with changes by PUT, relative to HAProxy, p99",
  unit: "x",
  target: { atMost: 2 },
} as const satisfies FigureSpec;

export function figureName(proxy: ProxyName, load: LoadName, quantity: Quantity): string {
  return `${proxy} ${load} ${quantity}`;
}

export const FIGURES: readonly FigureSpec[] = [
  ...Object.values(TARGETS),
  PUT_LATENCY,
  ...PROXY_NAMES.flatMap((proxy) =>
    LOAD_NAMES.flatMap((load) =>
      Object.entries(UNIT_BY_QUANTITY).map(([quantity, unit]) => ({
        name: figureName(proxy, load, quantity as Quantity),
        unit,
      })),
    ),
  ),
];

/** Adds the figures that have a target to the figures of one run, where their inputs were measured. */
export function addTargets(sample: Record<string, number>): void {
  const read = (quantity: Quantity): number =>
    sample[figureName("patina", "heavy", quantity)] ?? Number.NaN;
  const rivalCpus = PROXY_NAMES.filter(isRival).flatMap(
    (name) => sample[figureName(name, "heavy", "CPU")] ?? [],
  );
  const p99Of = (proxy: ProxyName): number =>
    sample[figureName(proxy, "recommended", "p99")] ?? Number.NaN;
  const values = {
    [PUT_LATENCY.name]: p99Of("patina-put") / p99Of("haproxy"),
    [TARGETS.failures.name]: read("failed") + read("dropped"),
    [TARGETS.change.name]: read("change p99"),
    [TARGETS.cpu.name]: rivalCpus.length > 0 ? read("CPU") / Math.min(...rivalCpus) : Number.NaN,
  };
  for (const [name, value] of Object.entries(values)) {
    if (Number.isFinite(value)) sample[name] = value;
  }
}
