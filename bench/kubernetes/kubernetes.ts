/**
 * Measures how long a change in Kubernetes takes to reach an edge's traffic. `change-times.ts` has
 * the method.
 */
import { join } from "node:path";
import { runSandboxed } from "#tests/peers/kubernetes/sandboxed.ts";
import { type Bench, type BenchContext, percentile, type Sample } from "../support/measure.ts";

const CHANGES = { endpoint: "a changed EndpointSlice", route: "a new route" } as const;
const nameOf = (change: string, rank: string): string =>
  `Time from ${change} until traffic follows, ${rank}`;

export const bench: Bench = {
  about:
    "latency from a change in Kubernetes until traffic follows (--routes 3000 --hostnames 3000; needs root)",
  figures: Object.values(CHANGES).flatMap((change) => [
    { name: nameOf(change, "p50"), unit: "ms" },
    { name: nameOf(change, "p99"), unit: "ms", target: { atMost: 200 } },
  ]),
  defaultRuns: 3,
  run,
};

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const routes = context.flags.get("routes") ?? "3000";
  const hostnames = context.flags.get("hostnames") ?? routes;
  const abort = new AbortController();
  context.stack.defer(() => abort.abort());
  const args = [
    join(import.meta.dirname, "change-times.ts"),
    routes,
    hostnames,
    String(context.runs),
  ];
  const onOutput = (text: string): void =>
    void (text.startsWith("{") || context.progress(text.trimEnd()));
  const { code, output } = await runSandboxed(args, { signal: abort.signal, onOutput });
  if (code !== 0) throw new Error(`the measurement failed:\n${output.slice(-4_000)}`);
  context.note(
    `${routes} routes on ${hostnames} hostnames, with the API server on the same computer.`,
  );
  for (const line of output.split("\n").filter((one) => one.startsWith("{"))) {
    const times = JSON.parse(line) as Record<string, number[]>;
    yield Object.fromEntries(
      Object.entries(CHANGES).flatMap(([key, change]) => [
        [nameOf(change, "p50"), percentile(times[key]!, 0.5)],
        [nameOf(change, "p99"), percentile(times[key]!, 0.99)],
      ]),
    );
  }
}
