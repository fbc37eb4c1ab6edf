/** Adds up the usage totals of all edges. */
import { TOTALS, type Totals } from "../../../usage/usage-counters.ts";
import type { UsagePage } from "../../../usage/usage-types.ts";
import type { Gather } from "../edges/cluster-edges.ts";

/** Returns one page of the sums, with each edge's totals beside them. */
export async function combineUsage(gather: Gather<UsagePage>, limit: number): Promise<UsagePage> {
  // An edge gets a new replica ID after a restore, but its totals are in separate files and continue.
  const { parts, missing } = await gather({
    limit,
    lacksDataOf: ({ since }, { knownAt }) => since > knownAt,
  });
  const byApp = Map.groupBy(
    parts.flatMap(([node, { usage }]) => usage.map((totals) => ({ node, ...totals }))),
    ({ app }) => app,
  );
  // Beyond the end of an edge's page, a sum would lack that edge's totals.
  const [end] = parts.flatMap(([, { next }]) => next ?? []).toSorted();
  const complete = [...byApp.keys()].filter((app) => end === undefined || app <= end).toSorted();
  const apps = complete.slice(0, limit);
  const unattributed = parts.flatMap(([, page]) => page.unattributed ?? []);
  return {
    since: Math.min(...parts.map(([, { since }]) => since)),
    usage: apps.map((app) => {
      const edges = (byApp.get(app) ?? []).map(({ app: _app, ...totals }) => totals);
      return { app, ...sumOf(edges), edges };
    }),
    next: complete.length > limit ? (apps.at(-1) ?? null) : (end ?? null),
    ...(unattributed.length > 0 && { unattributed: sumOf(unattributed) }),
    edges: parts.map(([node, { usage: _usage, next: _next, ...rest }]) => ({ node, ...rest })),
    missing_edges: missing,
  };
}

function sumOf(all: readonly Totals[]): Totals {
  const sums = TOTALS.map(({ name }) => [name, all.reduce((sum, one) => sum + one[name], 0)]);
  return Object.fromEntries(sums) as Totals;
}
