/**
 * Measures how much of a hosting platform's traffic one core carries while machines change, with Patina and
 * with HAProxy. The apps, certificates, clients and changes are those of the `platform` benchmark.
 *
 * Flags: `--apps N`, `--seconds N` per proxy and run, and `--warm-up SECONDS`.
 */
import { HANDSHAKE, verifyHandshake } from "../support/handshake.ts";
import {
  percentile,
  rounded,
  type Bench,
  type BenchContext,
  type Sample,
} from "../support/measure.ts";
import { startHaproxy } from "../platform/haproxy.ts";
import { startPatina } from "../platform/patina.ts";
import { describeThreads, positiveFlag, waitUntilServing } from "../platform/platform.ts";
import type { Stage } from "../platform/stage.ts";
import { hostnameOf, type PlatformProxy } from "../platform/workload.ts";
import { findRivals } from "../proxy/installed.ts";
import { ChangingLoad, type Turn, type TurnPlan } from "./changing-load.ts";
import { createNativeStage, SATURATED } from "./load.ts";

const RATIO = "requests per CPU second, Patina / HAProxy";
const BURST = "At 1,000 changes per second and half the request rate";

export const bench: Bench = {
  about: "requests per CPU second of a saturated core with 10,000 changing apps, against HAProxy",
  defaultRuns: 3,
  figures: [
    { name: RATIO, unit: "x", target: { atLeast: 0.9 } },
    ...["Patina", "HAProxy"].flatMap((name) => [
      { name: `requests per CPU second, ${name}`, unit: "" },
      { name: `use of the core, ${name}`, unit: "%", target: { atLeast: 80 } },
      { name: `failed or retried requests, ${name}`, unit: "" },
      { name: `change to traffic, p99, ${name}`, unit: "ms" },
    ]),
    { name: `${BURST}: failed requests`, unit: "", target: { atMost: 0 } },
    { name: `${BURST}: change to traffic, p99`, unit: "ms", target: { atMost: 250 } },
    { name: `${BURST}: requests served`, unit: "/s" },
  ],
  run,
};

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const { flags, steal, note, progress } = context;
  const seconds = positiveFlag(flags, "seconds", 10);
  const stage = await createNativeStage(context, positiveFlag(flags, "apps", 10_000));
  const loads = await startProxies(stage, findRivals(["haproxy"], note).length > 0);
  note(`Full handshakes use ${HANDSHAKE}. The load generator supports only X25519.`);
  const patina = loads.get("Patina") as ChangingLoad;
  const measure = (load: ChangingLoad, plan: TurnPlan): Promise<Turn> =>
    steal.measure(
      () => load.run(plan),
      ({ failed, retried }) => failed + retried > 0,
    );
  const saturated = { requestsPerSecond: SATURATED, changesPerSecond: 100, seconds: TURN_SECONDS };
  await loads.get("HAProxy")?.run({ ...saturated, seconds: RIVAL_WARM_UP_SECONDS });
  await patina.run({ ...saturated, seconds: positiveFlag(flags, "warm-up", 30) });
  for (;;) {
    const turns = new Map([...loads.keys()].map((name) => [name, [] as Turn[]]));
    for (let elapsed = 0; elapsed < seconds; elapsed += TURN_SECONDS) {
      for (const [name, load] of loads) turns.get(name)?.push(await measure(load, saturated));
    }
    const sample: Record<string, number> = {};
    for (const [name, all] of turns) Object.assign(sample, figuresOf(name, all));
    const ratio =
      (sample["requests per CPU second, Patina"] ?? Number.NaN) /
      (sample["requests per CPU second, HAProxy"] ?? Number.NaN);
    const own = turns.get("Patina") ?? [];
    const last = own.at(-1) as Turn;
    progress(describeThreads(last.cpuMsByThread, last.requests));
    const requestsPerSecond = (500 * sum(own, "requests")) / sum(own, "elapsedMs");
    const burst = await measure(patina, { requestsPerSecond, changesPerSecond: 1_000, seconds });
    progress(`${BURST}, the core was ${rounded((100 * burst.cpuMs) / burst.elapsedMs)}% busy`);
    progress(describeThreads(burst.cpuMsByThread, burst.requests));
    if (burst.overdue > requestsPerSecond)
      note(`${BURST}, Patina could not keep up: ${burst.overdue} requests were not sent.`);
    yield {
      ...sample,
      ...(Number.isFinite(ratio) && { [RATIO]: ratio }),
      [`${BURST}: failed requests`]: burst.failed + burst.retried,
      [`${BURST}: change to traffic, p99`]: percentile(burst.changeTimesMs, 0.99),
      [`${BURST}: requests served`]: (1_000 * burst.requests) / burst.elapsedMs,
    };
  }
}

async function startProxies(stage: Stage, hasHaproxy: boolean): Promise<Map<string, ChangingLoad>> {
  const proxies = new Map<string, PlatformProxy>([["Patina", await startPatina(stage, "put")]]);
  if (hasHaproxy) proxies.set("HAProxy", await startHaproxy(stage));
  const loads = new Map<string, ChangingLoad>();
  for (const proxy of proxies.values()) {
    await waitUntilServing(proxy, stage.apps - 1);
    await verifyHandshake(proxy.tlsPort, hostnameOf(0));
  }
  for (const [name, proxy] of proxies) loads.set(name, new ChangingLoad(proxy, stage));
  return loads;
}

function figuresOf(name: string, turns: readonly Turn[]): Sample {
  const changeTimesMs = turns.flatMap((turn) => turn.changeTimesMs);
  return {
    [`requests per CPU second, ${name}`]: (1_000 * sum(turns, "requests")) / sum(turns, "cpuMs"),
    [`use of the core, ${name}`]: (100 * sum(turns, "cpuMs")) / sum(turns, "elapsedMs"),
    [`failed or retried requests, ${name}`]: sum(turns, "failed") + sum(turns, "retried"),
    [`change to traffic, p99, ${name}`]: percentile(changeTimesMs, 0.99),
  };
}

function sum(
  turns: readonly Turn[],
  field: "requests" | "failed" | "retried" | "cpuMs" | "elapsedMs",
): number {
  return turns.reduce((total, turn) => total + turn[field], 0);
}

/** The proxies take turns, because the speed of a virtual machine varies within seconds. */
const TURN_SECONDS = 2;
/** HAProxy compiles no code at run time, and only needs to fill its connection pools. */
const RIVAL_WARM_UP_SECONDS = 5;
