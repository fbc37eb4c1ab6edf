/**
 * Measures the outage when an edge's event loop stalls permanently, from the request that blocks
 * the loop to the first routed response. The edge runs under the real supervisor, with 1,000
 * machines and steady open-loop traffic. It has been running long enough to have a standby process.
 *
 * The breakdown comes from the processes' log lines and from the stall report.
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { request } from "undici";
import { Traffic } from "#cli/demo/load.ts";
import {
  LocalCluster,
  machineOn,
  sleep,
  startMachine,
  type Host,
} from "./support/local-cluster.ts";
import type { Bench, BenchContext, Sample } from "./support/measure.ts";

/** The target allows half of the 1,000 ms stall budget, plus 500 ms for everything after that. */
export const bench: Bench = {
  about:
    "time from a stalled event loop to the first routed response, with 1,000 machines and a" +
    " supervisor",
  figures: [
    { name: "stall to answer", unit: "ms", target: { atMost: 1_000 } },
    { name: "stall to order", unit: "ms" },
    { name: "order to listening", unit: "ms" },
    { name: "listening to answer", unit: "ms" },
    { name: "stall to evidence", unit: "ms" },
    { name: "of which beyond budget and jitter", unit: "ms", target: { atMost: 500 } },
    { name: "evidence to ready again", unit: "ms" },
    { name: "refused connections", unit: "", target: { atMost: 0 } },
    { name: "requests lost", unit: "" },
  ],
  canRepeatRuns: true,
  run,
};

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const { stack } = context;
  const cluster = await LocalCluster.create(context);
  const machinePort = await startMachine(stack);
  const log = new Log();
  let standby = log.next("standby");
  const edge = await cluster.start({
    name: "edge",
    kind: "edge",
    bootstrap: [],
    config: {
      fault: { enabled: true, stall_path: STALL_PATH },
      watchdog: { allow_fault_injection: true, standby_ms: 10_000 },
    },
    onLog: (line) => log.note(line),
  });
  await edge.ready();
  await publish(edge, machinePort);
  const traffic = new Traffic({
    pop: edge.name,
    origin: `http://127.0.0.1:${edge.httpPort}`,
    host: HOSTNAME,
    ratePerSecond: RATE_PER_SECOND,
  });
  traffic.start();
  stack.defer(() => traffic.stop());
  context.note(
    '"order" is when the supervisor commands the standby process to serve alongside the stuck one',
  );
  for (;;) {
    await standby;
    await sleep(LOADED_MS);
    await settle(traffic);
    standby = log.next("standby");
    yield await stallOnce(edge, { traffic, log });
  }
}

async function stallOnce(
  edge: Host,
  watched: { readonly traffic: Traffic; readonly log: Log },
): Promise<Sample> {
  const { traffic, log } = watched;
  traffic.startWindow();
  const [covering, listening] = [log.next("covering"), log.next("listening")];
  const ready = log.next("edge-ready");
  const stalledAtMs = performance.timeOrigin + performance.now();
  const stalledMs = performance.now();
  void blockLoop(`http://127.0.0.1:${edge.httpPort}${STALL_PATH}`);
  // Ignore responses that were already in flight when the stall began.
  const first = await traffic.nextResponse(
    (answer) => answer.sentMs + answer.latencyMs > stalledMs + IN_FLIGHT_MS,
    RESPONSE_TIMEOUT_MS,
  );
  if (first === null)
    throw new Error(`no response within ${RESPONSE_TIMEOUT_MS} ms; see ${edge.folder}`);
  const answeredAtMs = stalledAtMs + first.sentMs + first.latencyMs - stalledMs;
  const orderedAtMs = (await covering).atMs;
  const listeningAtMs = (await listening).atMs;
  const readyAtMs = (await ready).atMs;
  const report = newestReport(join(edge.folder, "state", "stalls"));
  return {
    "stall to answer": answeredAtMs - stalledAtMs,
    "stall to order": orderedAtMs - stalledAtMs,
    "order to listening": listeningAtMs - orderedAtMs,
    "listening to answer": answeredAtMs - listeningAtMs,
    "stall to evidence": report.atMs - stalledAtMs,
    // The jitter is random. The report's `silentMs` includes both the budget and the jitter.
    "of which beyond budget and jitter": report.atMs - stalledAtMs - report.silentMs,
    "evidence to ready again": readyAtMs - report.atMs,
    "refused connections": traffic.window.refused,
    "requests lost": traffic.window.failed,
  };
}

/** Waits for one second without failures, so that one run does not affect the next. */
async function settle(traffic: Traffic): Promise<void> {
  for (let calm = 0; calm < RATE_PER_SECOND;) {
    traffic.startWindow();
    await sleep(250);
    const { answered, failed, refused } = traffic.window;
    calm = failed + refused === 0 ? calm + answered : 0;
  }
}

/**
 * Sends the request that blocks the loop. It never gets a response, because the process is killed.
 */
async function blockLoop(url: string): Promise<void> {
  try {
    const response = await request(url, { headers: { host: HOSTNAME } });
    await response.body.dump();
  } catch (error) {
    if (!(error instanceof Error)) throw error;
  }
}

/** Publishes 100 apps with 10 machines each. */
async function publish(edge: Host, port: number): Promise<void> {
  await edge.put("hostnames/" + HOSTNAME, { app: "app-0" });
  for (let at = 0; at < MACHINES; at++) {
    await edge.put(`machines/machine-${at}`, machineOn(port, `app-${Math.floor(at / 10)}`));
  }
}

interface LogLine {
  readonly event: string;
  /** Unix time in milliseconds. */
  readonly atMs: number;
}

/** Lets the benchmark wait for log events. */
class Log {
  readonly #waiting = new Map<string, (line: LogLine) => void>();

  note(text: string): void {
    const { time, ...line } = JSON.parse(text) as LogLine & { readonly time: string };
    this.#waiting.get(line.event)?.({ ...line, atMs: Date.parse(time) });
  }

  next(event: string): Promise<LogLine> {
    return new Promise((resolve) => this.#waiting.set(event, resolve));
  }
}

function newestReport(folder: string): { atMs: number; silentMs: number } {
  const name = readdirSync(folder)
    .filter((file) => file.endsWith(".json"))
    .toSorted()
    .at(-1);
  if (name === undefined) throw new Error(`no stall report in ${folder}`);
  const { time, silentMs } = JSON.parse(readFileSync(join(folder, name), "utf8")) as {
    time: string;
    silentMs: number;
  };
  return { atMs: Date.parse(time), silentMs };
}

const STALL_PATH = "/bench-stall";
const HOSTNAME = "hello.bench";
const MACHINES = 1_000;
const RATE_PER_SECOND = 200;
/** Much longer than a request, and much shorter than half of the smallest stall budget. */
const IN_FLIGHT_MS = 200;
/** Time for the standby process to load its code. */
const LOADED_MS = 3_000;
const RESPONSE_TIMEOUT_MS = 20_000;
