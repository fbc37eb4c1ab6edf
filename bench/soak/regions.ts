/**
 * Measures whether an edge with `[global]` grows under mixed traffic while apps, certificates and hosts
 * are replaced.
 */
import { errorText } from "#base/errors.ts";
import { makeCustomCertificate } from "#proxy/testing/custom-certificates.ts";
import { type Host, sleep } from "../support/local-cluster.ts";
import { type BenchContext, type FigureSpec, rounded, type Sample } from "../support/measure.ts";
import { childrenOf } from "../support/process-figures.ts";
import { Churn } from "./churn.ts";
import { type Pace, startPlatform } from "./platform.ts";
import { HEAP, readEdge } from "./readings.ts";
import { SoakTraffic } from "./traffic.ts";
import { floorGrowthPerHour, type Reading } from "./trend.ts";

export const REGIONS_FIGURES: readonly FigureSpec[] = [
  { name: "growth of JavaScript heaps", unit: "MiB/h" },
  // The goal is no growth. The floor of a steady process moves by about this much between windows.
  { name: "growth of resident memory", unit: "MiB/h", target: { atMost: 5 } },
  { name: "growth of file descriptors", unit: "/h" },
  { name: "growth on disk", unit: "MiB/h" },
  { name: "requests", unit: "" },
  { name: "failed requests", unit: "" },
  { name: "apps and certificates", unit: "" },
  { name: "worker hosts", unit: "" },
];

/** Readings by quantity. */
type Series = Map<string, Reading[]>;

export async function* soakRegions(
  context: BenchContext,
  { minutes, speed }: Pace,
): AsyncIterable<Sample> {
  const { edge, farEdge, httpsPort, ca, startWorker } = await startPlatform(context);
  const notAfterMs = Date.now() + 365 * 86_400_000;
  const issuer = await makeCustomCertificate({ subject: "CN=Soak CA", caDepth: 0, notAfterMs });
  const near = new Churn({ edge, issuer, startWorker });
  const far = new Churn({ edge: farEdge, issuer });
  await near.start();
  await far.start();
  await sleep(SETTLE_MS);
  const { results } = context.stack.use(
    new SoakTraffic({
      httpPort: edge.httpPort,
      httpsPort,
      farPort: farEdge.httpPort,
      ca: `${ca}\n${issuer.pem}`,
      liveApp: (region, share) => ({ near, far })[region].liveApp(share),
      speed,
    }),
  );
  for (;;) {
    const [series] = await Promise.all([
      watch({ edge, minutes, results }, context),
      runChurn(near, { minutes, periodMs: 2_000 / speed }, context),
      runChurn(far, { minutes, periodMs: 8_000 / speed }, context),
    ]);
    const requests = sum([...results.values()]);
    yield {
      ...trendsOf(series, context),
      requests,
      "failed requests": requests - (results.get("200") ?? 0),
      "apps and certificates": near.apps + far.apps,
      "worker hosts": near.hosts,
    };
  }
}

async function runChurn(
  churn: Churn,
  { minutes, periodMs }: { readonly minutes: number; readonly periodMs: number },
  context: BenchContext,
): Promise<void> {
  const endMs = performance.now() + minutes * MINUTE_MS;
  const report = (error: unknown): void => context.note(`a deploy failed: ${errorText(error)}`);
  while (performance.now() < endMs)
    await Promise.all([churn.step().catch(report), sleep(periodMs)]);
}

/** Prints a reading every minute, and returns those of the second half. Throws if the edge restarts. */
async function watch(
  { edge, minutes, results }: { edge: Host; minutes: number; results: ReadonlyMap<string, number> },
  context: BenchContext,
): Promise<Series> {
  const series: Series = new Map();
  const [pid = 0] = childrenOf(edge.pid);
  const startMs = performance.now();
  for (let count = 1; count * READ_PERIOD_MS <= minutes * MINUTE_MS; count += 1) {
    await sleep(startMs + count * READ_PERIOD_MS - performance.now());
    if (!childrenOf(edge.pid).includes(pid)) throw new Error("the edge process was restarted");
    const minute = (count * READ_PERIOD_MS) / MINUTE_MS;
    const values = await readEdge(edge, pid).catch((error: unknown) => {
      context.note(`a reading failed: ${errorText(error)}`);
      return new Map<string, number>();
    });
    if (Number.isInteger(minute)) {
      const responses = JSON.stringify(Object.fromEntries(results));
      context.note(`minute ${minute}: ${describe(values)}, responses ${responses}`);
    }
    if (minute <= minutes / 2) continue;
    for (const [name, value] of values) {
      series.set(name, [...(series.get(name) ?? []), { minute, value }]);
    }
  }
  return series;
}

function trendsOf(series: Series, context: BenchContext): Sample {
  const growthOf = (name: string): number => floorGrowthPerHour(series.get(name) ?? []);
  const names = [...series.keys()];
  const growths = new Map(names.map((name) => [name, growthOf(name)]));
  context.note(`growth per hour in the second half: ${describe(growths)}`);
  return {
    "growth of JavaScript heaps": sum(names.filter((name) => name.startsWith(HEAP)).map(growthOf)),
    "growth of resident memory": growthOf("resident") + growthOf("supervisor"),
    "growth of file descriptors": growthOf("descriptors"),
    "growth on disk": growthOf("disk"),
  };
}

function describe(values: ReadonlyMap<string, number>): string {
  return [...values].map(([name, value]) => `${name} ${rounded(value)}`).join(", ");
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

const MINUTE_MS = 60_000;
/** A usual scrape interval. */
const READ_PERIOD_MS = 15_000;
/** Time for the first apps to reach the other region. */
const SETTLE_MS = 5_000;
