/**
 * Compares Patina with nginx, HAProxy and Caddy on a hosting platform's workload: many apps, each with its
 * own hostname and certificate, whose machines change all the time. The method is in
 * bench/README.md.
 *
 * Flags: `--apps N`, `--seconds N` per turn, `--warm-up SECONDS`, `--reload-ms N` between the reloads of
 * nginx and Caddy, `--rival NAMES` and `--load NAMES` (both comma-separated), `--requests N` per second for
 * all loads, and `--svg FILE`. Patina is `patina` with changes by gossip, and `patina-put` with changes
 * through its own API. `control` is HAProxy next to Patina's worker hosts. This is a short run:
 *
 *     npm run bench -- platform --rival patina,haproxy --apps 1000 --load recommended --runs 1
 */
import { existsSync, writeFileSync } from "node:fs";
import type { Socket } from "node:net";
import { errorText } from "#base/errors.ts";
import { describeHandshakes, verifyHandshake } from "../support/handshake.ts";
import { sleep } from "../support/local-cluster.ts";
import { rounded, type Bench, type BenchContext, type Sample } from "../support/measure.ts";
import { ATTEMPTS_MAX } from "../support/steal.ts";
import { findRivals } from "../proxy/installed.ts";
import { waitUntilQuiet } from "../proxy/process-tree.ts";
import { rotated } from "../proxy/turns.ts";
import { startCaddy } from "./caddy.ts";
import { drawChart } from "./chart.ts";
import { Client } from "./client.ts";
import { Contender, type TurnPlan } from "./contender.ts";
import { startControl } from "./control.ts";
import {
  addTargets,
  figureName,
  FIGURES,
  isPatina,
  isRival,
  LOAD_NAMES,
  LOADS,
  PROXY_LABELS,
  PROXY_NAMES,
  TARGET_RATE,
  type LoadName,
  type ProxyName,
  type Quantity,
} from "./figures.ts";
import { startHaproxy } from "./haproxy.ts";
import { WORKER_HOSTS } from "./machine-owners.ts";
import { PROBED_PER_SECOND, type Measurement } from "./measurement.ts";
import { startNginx } from "./nginx.ts";
import { startPatina } from "./patina.ts";
import { describePlatform } from "./report.ts";
import { createStage, type Stage } from "./stage.ts";
import { CLIENTS, REQUESTS_PER_CLIENT, WEBSOCKETS } from "./traffic.ts";
import { hostnameOf, type PlatformProxy } from "./workload.ts";

export const bench: Bench = {
  about: "Patina, nginx, HAProxy and Caddy with 10,000 apps whose machines keep changing",
  defaultRuns: 3,
  figures: FIGURES,
  run,
  format: describePlatform,
  write(report, flags) {
    const file = flags.get("svg");
    if (file !== undefined) writeFileSync(file, drawChart(report));
  },
};

interface Plan {
  readonly apps: number;
  readonly warmUpSeconds: number;
  readonly reloadMs: number;
  readonly turnByLoad: ReadonlyMap<LoadName, Omit<TurnPlan, "seed">>;
}

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const { runs, note } = context;
  const plan = planOf(context.flags);
  const names = chooseProxies(context);
  describePlan(plan, note);
  const perRun = [...plan.turnByLoad.values()].reduce(
    (sum, turn) => sum + ATTEMPTS_MAX * turn.changesPerSecond * turn.seconds + WORKER_HOSTS,
    0,
  );
  const changes = plan.warmUpSeconds * TARGET_RATE + WORKER_HOSTS + runs * perRun;
  const stage = await createStage(context, { ...plan, changes });
  context.progress(`the certificates and machines are ready after ${rounded(process.uptime())} s`);
  const contenders = new Map<ProxyName, Contender>();
  const dropRival = (name: ProxyName, error: unknown): void => {
    if (isPatina(name) || context.stack.disposed) throw error;
    contenders.delete(name);
    note(`${PROXY_LABELS[name]} could not finish: ${errorText(error)}.`);
  };
  const exchanges = new Map<string, string>();
  for (const name of names) {
    await startContender(name, { context, stage, plan }).then(
      ({ contender, exchange }) => {
        if (name !== "control")
          exchanges.set(PROXY_LABELS[isPatina(name) ? "patina" : name], exchange);
        return contenders.set(name, contender);
      },
      (error: unknown) => dropRival(name, error),
    );
  }
  if (exchanges.size > 0) note(describeHandshakes(exchanges));
  const overloaded = new Set<string>();
  for (let index = 0; index < runs; index++) {
    const sample: Record<string, number> = {};
    for (const [load, turn] of plan.turnByLoad) {
      // Every proxy gets the same sequence of clients and requests.
      const seed = index * LOAD_NAMES.length + LOAD_NAMES.indexOf(load) + 1;
      for (const [name, contender] of rotated([...contenders], index)) {
        if (!takesPart(name, load) || overloaded.has(`${name} ${load}`)) continue;
        const where = { name, load, run: index + 1, plan: { ...turn, seed } };
        try {
          const { figures, isOverloaded } = await measureTurn(context, contender, where);
          Object.assign(sample, figures);
          if (isOverloaded) overloaded.add(`${name} ${load}`);
        } catch (error) {
          dropRival(name, error);
        }
      }
    }
    addTargets(sample);
    yield sample;
  }
}

export function positiveFlag(flags: BenchContext["flags"], flag: string, preset: number): number {
  const value = Number(flags.get(flag) ?? preset);
  if (Number.isInteger(value) && value > 0) return value;
  throw new Error(`--${flag} must be a positive integer`);
}

function planOf(flags: BenchContext["flags"]): Plan {
  const read = (flag: string, preset: number): number => positiveFlag(flags, flag, preset);
  if (flags.has("rates")) throw new Error(`--rates was removed; use --load ${LOAD_NAMES.join()}`);
  const wanted = flags.get("load")?.split(",") ?? LOAD_NAMES;
  const loads = LOAD_NAMES.filter((load) => wanted.includes(load));
  if (loads.length !== wanted.length)
    throw new Error(`--load must list some of ${LOAD_NAMES.join(", ")}`);
  const turnOf = (load: LoadName): Omit<TurnPlan, "seed"> => ({
    requestsPerSecond: read("requests", LOADS[load].requestsPerSecond),
    changesPerSecond: LOADS[load].changesPerSecond,
    seconds: read("seconds", load === "static" ? STATIC_TURN_SECONDS : TURN_SECONDS),
  });
  return {
    apps: read("apps", 10_000),
    warmUpSeconds: read("warm-up", 20),
    reloadMs: read("reload-ms", 3_000),
    turnByLoad: new Map(loads.map((load) => [load, turnOf(load)])),
  };
}

function describePlan({ apps, reloadMs, turnByLoad }: Plan, note: BenchContext["note"]): void {
  const count = (value: number): string => value.toLocaleString("en");
  note(
    `The platform has ${count(apps)} apps and ${CLIENTS} clients. Each client leaves after` +
      ` ${REQUESTS_PER_CLIENT} requests, and at least ${WEBSOCKETS} WebSockets are open.`,
  );
  for (const [load, { requestsPerSecond, changesPerSecond, seconds }] of turnByLoad) {
    const changes = changesPerSecond > 0 ? ` and ${changesPerSecond} changes` : "";
    note(
      `"${LOADS[load].label}" is ${count(requestsPerSecond)} requests${changes} per second, in turns of ${seconds} s.`,
    );
  }
  note(`Probes time ${PROBED_PER_SECOND} changes per second.`);
  note(
    `nginx and Caddy reload at most every ${reloadMs / 1_000} s.` +
      ` Patina receives changes by gossip from ${WORKER_HOSTS} worker hosts, or by \`PUT\` to its own API.` +
      " The write rate limit is off on all hosts (`replica.brake.enabled = false`).",
  );
}

/** Without changes, Patina's modes are the same. The control experiment needs only one load. */
function takesPart(name: ProxyName, load: LoadName): boolean {
  if (name === "control") return load === "recommended";
  return name !== "patina-put" || load !== "static";
}

function chooseProxies({ flags, note }: BenchContext): ProxyName[] {
  const wanted = flags.get("rival")?.split(",") ?? PROXY_NAMES;
  const unknown = wanted.find((name) => !Object.hasOwn(PROXY_LABELS, name));
  if (unknown !== undefined)
    throw new Error(`unknown rival ${unknown}; use one of ${PROXY_NAMES.join(", ")}`);
  const programOf = (name: string): string => (name === "control" ? "haproxy" : name);
  const installed = [...PROXY_NAMES.filter(isPatina), ...findRivals(wanted.map(programOf), note)];
  return PROXY_NAMES.filter((name) => wanted.includes(name) && installed.includes(programOf(name)));
}

/** Starts a proxy, warms it up and finds its key exchange. It is stopped until its first turn. */
async function startContender(
  name: ProxyName,
  parts: { readonly context: BenchContext; readonly stage: Stage; readonly plan: Plan },
): Promise<{ contender: Contender; exchange: string }> {
  const { context, stage, plan } = parts;
  const startMs = performance.now();
  const stack = context.stack.use(new AsyncDisposableStack());
  try {
    const proxy = await STARTERS[name]({ ...stage, context: { stack, note: context.note } });
    await waitUntilServing(proxy, plan.apps - 1);
    const exchange = await verifyHandshake(proxy.tlsPort, hostnameOf(0));
    if (isPatina(name)) await waitUntilQuiet(proxy.pid);
    const seconds = rounded((performance.now() - startMs) / 1_000);
    context.progress(`${PROXY_LABELS[name]} serves all apps after ${seconds} s`);
    const contender = stack.use(new Contender(proxy, plan.apps));
    // Only Patina's hosts have code that is compiled at run time. The rivals just need to fill their caches.
    const secondsMax = isRival(name) ? RIVAL_WARM_UP_SECONDS : Infinity;
    const warmUp = { ...LOADS.heavy, seconds: Math.min(plan.warmUpSeconds, secondsMax), seed: 0 };
    await contender.takeTurn(() => contender.measure(warmUp));
    return { contender, exchange };
  } catch (error) {
    await stack.disposeAsync();
    throw error;
  }
}

async function measureTurn(
  { steal, note, progress }: BenchContext,
  contender: Contender,
  turn: { name: ProxyName; load: LoadName; run: number; plan: TurnPlan },
): Promise<{ figures: Sample; isOverloaded: boolean }> {
  const { name, load, plan } = turn;
  const label = PROXY_LABELS[name];
  const { figures, failuresByReason, cpuMsByThread, pauses, generatorCollections } =
    await contender.takeTurn(() => steal.measure(() => contender.measure(plan), hasFailures));
  const entries = Object.entries(figures) as [Quantity, number][];
  const values = entries.map(([quantity, value]) => `${quantity} ${rounded(value)}`);
  progress(`${label}, ${load}: ${values.join(", ")}`);
  if (isPatina(name)) {
    progress(describeThreads(cpuMsByThread, plan.requestsPerSecond * plan.seconds));
    if (pauses.length > 0) progress(describePauses(pauses));
  }
  const reasons = [...failuresByReason].map(([reason, times]) => `${reason} (${times})`);
  const when = `In run ${turn.run} with the ${load} load`;
  if (reasons.length > 0) note(`${when}, requests to ${label} failed: ${reasons.join(", ")}.`);
  if (generatorCollections > 0)
    note(`${when}, the load generator's garbage collection delayed requests to ${label}.`);
  const lateMax = LATE_SHARE_MAX * plan.changesPerSecond * plan.seconds;
  const isOverloaded =
    (figures["late changes"] ?? 0) > lateMax || failuresByReason.has("a timeout");
  if (isOverloaded)
    note(
      `${label} did not keep up with the ${load} load in run ${turn.run}, and was not measured with it again.`,
    );
  const named = entries.map(([quantity, value]) => [figureName(name, load, quantity), value]);
  return { figures: Object.fromEntries(named) as Sample, isOverloaded };
}

function hasFailures({ figures }: Measurement): boolean {
  return (["failed", "dropped", "late changes"] as const).some((one) => (figures[one] ?? 0) > 0);
}

function describePauses(pauses: Measurement["pauses"]): string {
  const longest = pauses
    .toSorted((left, right) => right.lengthMs - left.lengthMs)
    .slice(0, PAUSES_SHOWN)
    .map(({ startMs, lengthMs }) => `${rounded(lengthMs)} ms at ${(startMs / 1_000).toFixed(2)} s`);
  return `  Longest pauses: ${longest.join(", ")}`;
}

export function describeThreads(
  cpuMsByThread: Measurement["cpuMsByThread"],
  requests: number,
): string {
  const threads = [...cpuMsByThread]
    .toSorted(([, left], [, right]) => right - left)
    .filter(([, ms]) => ms >= 1)
    .map(([name, ms]) => `${name} ${rounded((ms * 1_000) / requests)}`);
  return `  CPU per request by thread (µs): ${threads.join(", ")}`;
}

export async function waitUntilServing(proxy: PlatformProxy, app: number): Promise<void> {
  const deadlineMs = performance.now() + START_LIMIT_MS;
  for (;;) {
    const sockets = new Set<Socket>();
    const client = new Client({ port: proxy.tlsPort, app, sockets });
    const result = await Promise.race([
      new Promise<number | string>((finish) => client.send({ app, attempts: 0, finish })),
      sleep(1_000).then(() => "a timeout"),
    ]);
    client.stop();
    for (const socket of sockets) socket.destroy();
    if (result === app) return;
    if (!existsSync(`/proc/${proxy.pid}`)) throw new Error("it exited during startup");
    if (performance.now() > deadlineMs) throw new Error(`it did not start serving: ${result}`);
    await sleep(100);
  }
}

/** By default, the standby would run its only warm-up during the first turns that leave it CPU time. */
const WARM_STANDBY = { warmUp: "always" } as const;
const STARTERS: Readonly<Record<ProxyName, (stage: Stage) => Promise<PlatformProxy>>> = {
  patina: (stage) => startPatina(stage, "gossip", WARM_STANDBY),
  "patina-put": (stage) => startPatina(stage, "put", WARM_STANDBY),
  nginx: startNginx,
  haproxy: startHaproxy,
  control: startControl,
  caddy: startCaddy,
};
/** Share of the changes that traffic may fail to follow before a proxy is treated as overloaded. */
const LATE_SHARE_MAX = 0.01;
/** A multiple of the interval between reloads, so that every turn has the same number of them. */
const TURN_SECONDS = 9;
const STATIC_TURN_SECONDS = 6;
const PAUSES_SHOWN = 8;
const RIVAL_WARM_UP_SECONDS = 3;
const START_LIMIT_MS = 90_000;
