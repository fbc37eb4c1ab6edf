/**
 * Generates a workload from a seed: a platform, an app, its requests and one event.
 *
 * Results of different commits are comparable only while this file and `random-run.ts` stay unchanged.
 * Tune the picker on seeds above 1,000, because the benchmark reports the first 1,000.
 */
import { createPrng, type Prng } from "#base/prng.ts";
import type { Arrival } from "../arrivals.ts";
import type { Endpoint, MachineSpec } from "../scenario.ts";

export interface RandomScenario {
  readonly machines: readonly RandomMachine[];
  readonly edges: number;
  readonly hasClusterPerRegion: boolean;
  /** Fraction of the local workers' time that the requests need, without the event. */
  readonly load: number;
  readonly meanMs: number;
  readonly distribution: (typeof DISTRIBUTIONS)[number];
  readonly paths: readonly Path[];
  readonly requestsPerSecond: number;
  /** Largest number of requests that arrive together. */
  readonly burstMax: number;
  /** Time after which a client abandons a request whose body has not begun. */
  readonly clientTimeoutMs: number;
  /** The end of the warm-up. The event and the measurement start here. */
  readonly eventMs: number;
  readonly endMs: number;
  readonly event: RandomEvent;
}

export interface RandomMachine extends MachineSpec {
  /** Fraction of a remote machine's capacity that its own region uses. */
  readonly ownLoad: number;
}

export interface Path extends Endpoint {
  /** An `early-stream` sends its head before it waits for a worker. A `poll` needs no worker. */
  readonly kind: "plain" | "early-stream" | "late-stream" | "upload" | "poll" | "broken" | "crawl";
}

/** An event that affects one machine affects the first. */
export type RandomEvent =
  | { readonly kind: "none" }
  | { readonly kind: "spike"; readonly load: number; readonly durationMs: number }
  /** Multiplies service times by `factor`. A release does that on all machines. */
  | { readonly kind: "slow" | "fast" | "release"; readonly factor: number }
  /** Like `slow`, but the machine recovers after `durationMs`. */
  | { readonly kind: "slowdown"; readonly factor: number; readonly durationMs: number }
  /** The machine joins at the event. `factor` falls to 1 while it serves its first `requests`. */
  | { readonly kind: "cold"; readonly factor: number; readonly requests: number }
  /** Each local machine stops for `pauseMs` once per `periodMs`, at a different time. */
  | { readonly kind: "pauses"; readonly pauseMs: number; readonly periodMs: number }
  /** Adds `share` times the usual requests, which fail immediately on every machine. */
  | { readonly kind: "broken-path"; readonly status: 500 | 503; readonly share: number }
  /** Adds requests for many paths that take `factor` times as long, and use `load` of the capacity. */
  | { readonly kind: "crawler"; readonly factor: number; readonly load: number };

export interface RandomArrival extends Arrival {
  readonly endpoint: Path;
  /** Duration of the upload or of the stream. */
  readonly transferMs: number;
}

/** Returns the scenario of a seed. Draws again if the simulation would be too expensive or too small. */
export function drawScenario(seed: number): RandomScenario {
  const random = createPrng([seed, 1]);
  // A separate generator keeps the scenarios of all other seeds, which tests refer to.
  const slowdown = drawSlowdown(createPrng([seed, 4]));
  for (;;) {
    const scenario = drawAnyScenario(random, slowdown);
    if (scenario.requestsPerSecond >= 0.5 && scenario.requestsPerSecond <= 250) return scenario;
  }
}

/** Returns the requests that reach the edges, ordered by time. Only ordinary visitors' are measured. */
export function drawRequests(scenario: RandomScenario, random: Prng): RandomArrival[] {
  const { event, eventMs, endMs, requestsPerSecond: rate, load, paths, meanMs } = scenario;
  const usual = (): Path => drawPath(paths, random);
  const sources = [{ fromMs: 0, toMs: endMs, rate, path: usual }];
  const during = { fromMs: eventMs, toMs: endMs };
  if (event.kind === "spike") {
    const toMs = Math.min(endMs, eventMs + event.durationMs);
    sources.push({ fromMs: eventMs, toMs, rate: rate * (event.load / load - 1), path: usual });
  } else if (event.kind === "broken-path") {
    sources.push({ ...during, rate: rate * event.share, path: () => pathOf("broken", 1, 0) });
  } else if (event.kind === "crawler") {
    const crawl = pathOf("crawl", 1, meanMs * event.factor);
    const path = (): Path => ({ ...crawl, name: `archive/${wordOf(random.below(676))}` });
    const workers = workersOf(scenario.machines);
    sources.push({ ...during, rate: (1_000 * workers * event.load) / crawl.meanMs, path });
  }
  const requests: RandomArrival[] = [];
  for (const source of sources) {
    const gapMs = (1_000 * (1 + scenario.burstMax)) / 2 / source.rate;
    for (const atMs of drawTimes(source.fromMs, source.toMs, gapMs, random)) {
      for (let later = random.below(scenario.burstMax); later >= 0; later -= 1)
        requests.push(drawRequest(scenario, source.path(), atMs + later, random));
    }
  }
  return requests.toSorted((one, other) => one.atMs - other.atMs);
}

/** Returns the requests that a remote machine receives from its own region. */
export function drawOwnRequests(
  scenario: RandomScenario,
  { ownLoad, workers }: RandomMachine,
  random: Prng,
): RandomArrival[] {
  if (ownLoad === 0) return [];
  const gapMs = busyMsOf(scenario.paths) / (ownLoad * workers);
  return drawTimes(0, scenario.endMs, gapMs, random).map((atMs) =>
    drawRequest(scenario, drawPath(scenario.paths, random), atMs, random),
  );
}

function drawAnyScenario(random: Prng, slowdown: RandomEvent | null): RandomScenario {
  const hasClusterPerRegion = random.next() < 0.15;
  const machines = drawMachines(hasClusterPerRegion, random);
  const load = uniform(0.05, 0.85, random);
  const meanMs = logUniform(10, 1_500, random);
  const distribution = random.pick(DISTRIBUTIONS)!;
  const paths = drawPaths(meanMs, distribution === "per-path", random);
  const requestsPerSecond = (1_000 * load * workersOf(machines)) / busyMsOf(paths);
  // A quiet app runs for longer, so that chance does not decide its result.
  const eventMs = Math.min(150_000, Math.max(20_000, 400_000 / requestsPerSecond));
  const drawn = drawEvent(random);
  const event = slowdown ?? drawn;
  const first = machines[0]!;
  if (event.kind === "cold") machines.unshift({ ...first, name: "cold", isAddedAtEvent: true });
  return {
    machines,
    edges: random.next() < 0.3 ? 1 : wholeLogUniform(1, 30, random),
    hasClusterPerRegion,
    load,
    meanMs,
    distribution,
    paths,
    requestsPerSecond,
    burstMax: random.next() < 0.2 ? wholeLogUniform(3, 20, random) : 1,
    clientTimeoutMs: random.pick([10_000, 30_000])!,
    eventMs,
    endMs: 3 * eventMs,
    event,
  };
}

function drawMachines(hasOneDistance: boolean, random: Prng): RandomMachine[] {
  const usualWorkers = wholeLogUniform(1, 32, random);
  const areEqual = random.next() < 0.8;
  const workers = (): number => (areEqual ? usualWorkers : wholeLogUniform(1, 32, random));
  const local = Array.from({ length: wholeLogUniform(1, 12, random) }, (_, at): RandomMachine => {
    const rttMs = random.pick([0.3, 2])!;
    return { name: `local${at}`, region: "local", rttMs, workers: workers(), ownLoad: 0 };
  });
  const distances = hasOneDistance ? 1 : 1 + random.below(2);
  const rttsMs = Array.from({ length: distances }, () => wholeLogUniform(12, 200, random));
  const ownLoad = random.next() < 0.4 ? uniform(0.1, 0.7, random) : 0;
  const remote = Array.from({ length: random.below(5) }, (_, at): RandomMachine => {
    const rttMs = rttsMs[at % distances]!;
    return { name: `remote${at}`, region: "remote", rttMs, workers: workers(), ownLoad };
  });
  return [...local, ...remote];
}

function drawPaths(meanMs: number, differsByPath: boolean, random: Prng): Path[] {
  const paths = Array.from({ length: differsByPath ? 3 + random.below(6) : 1 }, (_, at) => ({
    ...pathOf("plain", 1 / (at + 1), logUniform(1, 100, random)),
    name: `pages/${wordOf(at)}`,
  }));
  const total = paths.reduce((sum, { share }) => sum + share, 0);
  const scale = (meanMs * total) / busyMsOf(paths);
  const all: Path[] = paths.map((one) => ({
    ...one,
    share: one.share / total,
    meanMs: one.meanMs * scale,
  }));
  if (random.next() < 0.25) {
    const kind = random.pick(["early-stream", "late-stream"] as const)!;
    const stream = pathOf(kind, logUniform(0.05, 9, random), meanMs);
    all.push({ ...stream, method: "POST", streamMs: logUniform(200, 8_000, random) });
  }
  if (random.next() < 0.15)
    all.push({ ...pathOf("upload", uniform(0.02, 0.2, random), meanMs), method: "POST" });
  if (random.next() < 0.15) all.push(pathOf("poll", uniform(0.02, 0.2, random), 0));
  const shares = all.reduce((sum, { share }) => sum + share, 0);
  return all.map((one) => ({ ...one, share: one.share / shares }));
}

function drawEvent(random: Prng): RandomEvent {
  const between = (least: number, most: number): number => logUniform(least, most, random);
  const events: RandomEvent[] = [
    { kind: "none" },
    { kind: "spike", load: between(0.9, 2), durationMs: between(3_000, 30_000) },
    { kind: "slow", factor: between(2, 10) },
    { kind: "fast", factor: between(0.1, 0.5) },
    { kind: "cold", factor: between(2, 10), requests: between(10, 200) },
    { kind: "pauses", pauseMs: between(100, 1_500), periodMs: between(5_000, 20_000) },
    { kind: "release", factor: random.next() < 0.5 ? between(0.3, 0.7) : between(1.3, 3) },
    { kind: "broken-path", status: random.pick([500, 503] as const)!, share: between(0.01, 0.3) },
    { kind: "crawler", factor: between(1, 10), load: between(0.05, 0.3) },
  ];
  return random.pick(events)!;
}

/** Returns a slowdown as often as any other kind of event occurs, and otherwise null. */
function drawSlowdown(random: Prng): RandomEvent | null {
  if (random.next() >= 0.1) return null;
  const factor = logUniform(2, 50, random);
  return { kind: "slowdown", factor, durationMs: logUniform(1_000, 30_000, random) };
}

function drawRequest(
  { distribution, edges, eventMs }: RandomScenario,
  endpoint: Path,
  atMs: number,
  random: Prng,
): RandomArrival {
  const { kind, meanMs, streamMs = 0 } = endpoint;
  const isVisitor = kind !== "poll" && kind !== "broken" && kind !== "crawl";
  return {
    atMs,
    endpoint,
    serviceMs:
      kind === "poll" ? uniform(1_000, 25_000, random) : meanMs * drawFactor(distribution, random),
    transferMs: (kind === "upload" ? 2_000 : streamMs) * uniform(0.25, 1.75, random),
    edge: random.below(edges),
    isMeasured: isVisitor && atMs >= eventMs,
  };
}

/** Returns a service time with a mean of 1. */
function drawFactor(distribution: RandomScenario["distribution"], random: Prng): number {
  if (distribution === "constant") return 1;
  if (distribution === "exponential") return exponential(random);
  if (distribution === "bimodal") return random.next() < 0.1 ? 7 : 1 / 3;
  const sigma = distribution === "long-tailed" ? 1.2 : 0.4;
  const normal = Math.sqrt(2 * exponential(random)) * Math.cos(2 * Math.PI * random.next());
  return Math.exp(sigma * normal - (sigma * sigma) / 2);
}

function drawPath(paths: readonly Path[], random: Prng): Path {
  let rest = random.next();
  return paths.find(({ share }) => (rest -= share) < 0) ?? paths[0]!;
}

function drawTimes(fromMs: number, toMs: number, gapMs: number, random: Prng): number[] {
  const times: number[] = [];
  for (let atMs = fromMs; (atMs += gapMs * exponential(random)) < toMs;) times.push(atMs);
  return times;
}

function pathOf(kind: Path["kind"], share: number, meanMs: number): Path {
  return { kind, name: kind, share, method: "GET", meanMs, shape: 1 };
}

/** Returns the mean time for which a request occupies a worker. */
function busyMsOf(paths: readonly Path[]): number {
  return paths.reduce((sum, one) => sum + one.share * (one.meanMs + (one.streamMs ?? 0)), 0);
}

function workersOf(machines: readonly RandomMachine[]): number {
  return machines
    .filter(({ region, isAddedAtEvent }) => region === "local" && !isAddedAtEvent)
    .reduce((sum, { workers }) => sum + workers, 0);
}

/** Returns a path segment without digits, because the edge ignores segments that look like IDs. */
function wordOf(index: number): string {
  return String.fromCodePoint(97 + (index % 26), 97 + Math.floor(index / 26));
}

function uniform(least: number, most: number, random: Prng): number {
  return least + (most - least) * random.next();
}

function logUniform(least: number, most: number, random: Prng): number {
  return least * (most / least) ** random.next();
}

function wholeLogUniform(least: number, most: number, random: Prng): number {
  return Math.floor(logUniform(least, most + 1, random));
}

function exponential(random: Prng): number {
  return -Math.log(1 - random.next());
}

const DISTRIBUTIONS = ["constant", "exponential", "long-tailed", "bimodal", "per-path"] as const;
