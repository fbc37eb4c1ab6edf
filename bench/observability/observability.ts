/**
 * Measures what per-app metrics, traces and the dashboard cost, on real edge processes.
 *
 * Flags: `--only PARTS` (comma-separated: `active-apps`, `dashboard`, `cpu`), `--apps N`,
 * `--active N`, `--machines N` for the dashboard, and `--seconds N` of load per side and run.
 */
import { rootFolder } from "#scripts/setup/paths.js";
import type { Bench, BenchContext, Sample } from "../support/measure.ts";
import { fillCompileCache } from "../proxy/earlier-edge.ts";
import { ACTIVE_APPS_FIGURES, measureActiveApps } from "./active-apps.ts";
import { DASHBOARD_FIGURES, measureDashboard } from "./dashboard-search.ts";
import { CPU_FIGURES, measureCpu } from "./request-cpu.ts";

export const bench: Bench = {
  about: "cost of per-app metrics, traces and the dashboard; --only active-apps,dashboard,cpu",
  figures: [...CPU_FIGURES, ...ACTIVE_APPS_FIGURES, ...DASHBOARD_FIGURES],
  run,
};

/** Each part returns its samples and stops its processes. `cpu` is last, because it pins this process. */
const PARTS: Readonly<Record<string, (context: BenchContext) => Promise<Sample[]>>> = {
  "active-apps": measureActiveApps,
  dashboard: measureDashboard,
  cpu: measureCpu,
};

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const names = Object.keys(PARTS);
  const chosen = context.flags.get("only")?.split(",") ?? names;
  const unknown = chosen.find((name) => !names.includes(name));
  if (unknown !== undefined) throw new Error(`unknown part ${unknown}; use ${names.join(", ")}`);
  await fillCompileCache(rootFolder);
  const samples: Sample[] = [];
  for (const [name, measure] of Object.entries(PARTS)) {
    if (!chosen.includes(name)) continue;
    const startedMs = performance.now();
    const measured = await context.steal.measure(async () => {
      await using stack = context.stack.use(new AsyncDisposableStack());
      return await measure({ ...context, stack });
    });
    for (const [at, sample] of measured.entries()) samples[at] = { ...samples[at], ...sample };
    context.progress(`${name} took ${((performance.now() - startedMs) / 1000).toFixed(0)} s`);
  }
  yield* samples;
}
