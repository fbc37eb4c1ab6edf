/**
 * Tests that the watchdog restarts a real edge only when it is actually stuck.
 *
 * The edge must not be restarted when it is starved of CPU, paused with SIGSTOP, waiting on hung
 * upstreams for five watchdog budgets, or offered more connections than it can open. A database
 * locked by another process only raises an alert. A blocked or livelocked main loop must cause a
 * restart.
 *
 * For a longer run, set `PATINA_STARVED_SECONDS=600 PATINA_STOP_ROUNDS=100`.
 */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { availableParallelism } from "node:os";
import { join } from "node:path";
import Database from "better-sqlite3";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { readStall } from "#watchdog/stall-files.ts";
import { get, until } from "../../support/request-fixture.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";
import { Traffic } from "../../support/traffic-fixture.ts";

const STALL_PATH = "/__stall";
const LIVELOCK_PATH = "/__livelock";
/** The edge's open file limit. About 70 files are open with no clients connected. */
const OPEN_FILES_MAX = 300;
/** The default of `watchdog.steady_ms`. */
const STEADY_MS = 1_000;
const BUDGETS = 5;
/** Interval between the heartbeats that an event loop sends to the watchdog. */
const BEAT_MS = 100;
const STARVED_SECONDS = Number(process.env["PATINA_STARVED_SECONDS"] ?? 2);
const STOP_ROUNDS = Number(process.env["PATINA_STOP_ROUNDS"] ?? 2);
/** Number of CPU-bound processes per core. */
const OVERSUBSCRIPTION = 4;
const LONG_MS = STARVED_SECONDS * 3_000 + STOP_ROUNDS * 8 * STEADY_MS + 60_000;
let cluster: Cluster;
let worker: TestHost;
let edge: TestHost;
const sockets: Socket[] = [];
/** An upstream that accepts connections and reads requests, but never responds. */
const silent = createServer((socket) => {
  sockets.push(socket);
  socket.on("error", () => socket.destroy());
  socket.resume();
});

beforeAll(async () => {
  const config = {
    fault: { enabled: true, stall_path: STALL_PATH, livelock_path: LIVELOCK_PATH },
    perf: { apply_limit_secs: 1 },
    watchdog: {
      allow_fault_injection: true,
      steady_ms: STEADY_MS,
      apply_ms: 2_000,
      boot_ms: 15_000,
      silence_ms: 10_000,
    },
  };
  ({ cluster, worker, edge } = await Cluster.pair(config, { openFilesMax: OPEN_FILES_MAX }));
  silent.listen(0, "127.0.0.1");
  await once(silent, "listening");
  await cluster.start("worker", "edge");
  const machine = await cluster.startMachine("good");
  const { port } = silent.address() as AddressInfo;
  const services = [{ name: "web", address: `127.0.0.1:${port}` }];
  await publish("good", machine.document("good"));
  await publish("silent", { app: "silent", region: "test", state: "started", services });
  await edge.routes("good.test", "good");
  // `Traffic` sends its requests to this hostname.
  await worker.put("/v1/hostnames/one.test", { app: "good" });
  await edge.routes("one.test", "good");
  const taken = once(silent, "connection");
  await until("the edge routes to the unresponsive machine", async () => {
    const answered = edge.request("silent.test").catch((error: unknown) => error);
    await Promise.race([answered, taken]);
    return sockets.length > 0;
  });
});

afterAll(async () => {
  await cluster.close();
  for (const socket of sockets) socket.destroy();
  silent.close();
});

// This starves the tests that run concurrently, so CI relies on `starvation.e2e.test.ts` instead.
test.runIf(IS_FULL || "PATINA_STARVED_SECONDS" in process.env)(
  `${STARVED_SECONDS} s of ${OVERSUBSCRIPTION}x CPU oversubscription is not reported as a stall`,
  { timeout: LONG_MS },
  async () => {
    const hogs = Array.from({ length: OVERSUBSCRIPTION * availableParallelism() }, () => hog());
    onTestFinished(() => hogs.forEach((one) => one.kill("SIGKILL")));
    const before = await figures();
    const traffic = new Traffic(edge);
    await beatsOver(STARVED_SECONDS);
    await traffic.flows();
    expect(await traffic.stop()).toEqual([]);
    for (const one of hogs) one.kill("SIGKILL");
    await expectNoStall(before);
  },
);

test(
  `${STOP_ROUNDS} SIGSTOP pauses of up to three times the stall timeout are not reported as stalls`,
  { timeout: LONG_MS },
  async () => {
    const seed = Number(process.env["PATINA_SEED"] ?? 1);
    const prng = createPrng(seed);
    const before = await figures();
    const pauseDuring = async (traffic: Traffic, pauseMs: number): Promise<void> => {
      process.kill(before.pid, "SIGSTOP");
      // This delay is the injected fault, not a wait for a condition.
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
      process.kill(before.pid, "SIGCONT");
      await traffic.flows();
      expect(await traffic.stop()).toEqual([]);
    };
    for (let round = 0; round < STOP_ROUNDS; round++) {
      await pauseDuring(new Traffic(edge), 100 + prng.below(3 * STEADY_MS));
      await beatsOver(prng.below(STEADY_MS) / 1_000);
    }
    // The watchdog counts its own pause only if that is long, and it has seen that the edge is busy.
    const oversleeps = () => edge.metric("patina_watchdog_oversleeps_total");
    const counted = await oversleeps();
    await until("the watchdog has detected that it was paused too", async () => {
      const traffic = new Traffic(edge, { pauseMs: 0 });
      await traffic.waitForResults(200);
      await pauseDuring(traffic, 3 * STEADY_MS);
      return (await oversleeps()) > counted;
    });
    await expectNoStall(before, `seed ${seed}`);
  },
);

test("hung upstreams and long polls do not restart the edge, even after five times the stall timeout", async () => {
  const pid = edge.edgePid();
  const waiting = Array.from({ length: 20 }, (_, index) => {
    const [host, path] = index % 2 === 0 ? ["silent.test", "/"] : ["good.test", "/slow"];
    return edge.request(host, path).catch((error: unknown) => error);
  });
  await until("the upstream has received the requests", () => sockets.length >= 10);
  const from = await beatsOfMain();
  await until("five watchdog budgets have passed", async () => {
    return (await beatsOfMain()) - from > (BUDGETS * STEADY_MS) / BEAT_MS;
  });
  expect(await edge.metric('patina_loop_suspicions_total{loop="main"}')).toBe(0);
  expect(edge.edgePid()).toBe(pid);
  expect(edge.log.filter(({ event }) => event === "edge-bounced")).toEqual([]);
  // No request completed during that time, so the edge made no visible progress.
  for (const socket of sockets) socket.destroy();
  await edge.request("good.test", "/finish");
  await Promise.all(waiting);
  await edge.routes("good.test", "good");
});

test("connections beyond the open file limit are refused and logged, and the edge stays healthy", async () => {
  const pid = edge.edgePid();
  expect(await edge.logged("connections-limited")).toMatchObject({
    level: "warn",
    msg: expect.stringMatching(
      /open file limit, 300, .* proxy\.connections_max is \d+0000.*LimitNOFILE/,
    ),
  });
  const open = new Set<Socket>();
  onTestFinished(() => open.forEach((socket) => socket.destroy()));
  const crowd = Array.from({ length: OPEN_FILES_MAX + 100 }, async () => {
    const socket = connect(edge.httpPort, "127.0.0.1").on("error", () => undefined);
    open.add(socket);
    socket.resume().on("close", () => open.delete(socket));
    await Promise.race([once(socket, "connect"), once(socket, "close")]);
  });
  await Promise.all(crowd);
  await until("the excess connections are closed", () => open.size < OPEN_FILES_MAX / 4);
  expect(open.size).toBeGreaterThan(0);
  expect((await get(edge.metricsPort, "/healthz")).status).toBe(200);
  expect(await edge.metric('patina_http_connections_refused_total{limit="all"}')).toBeGreaterThan(
    0,
  );
  const loggedEvents = () => edge.log.filter(({ event }) => event === "connections-refused");
  await until("the 100th refused connection is logged", () => loggedEvents().length >= 3);
  expect(loggedEvents().map(({ times }) => times)).toEqual([1, 10, 100]);
  for (const socket of open) socket.destroy();
  await edge.routes("good.test", "good");
  expect(edge.edgePid()).toBe(pid);
});

test("a locked database raises an alert that names the pending change, and the edge keeps serving", async () => {
  const pid = edge.edgePid();
  const other = new Database(edge.databaseFile);
  other.exec("BEGIN IMMEDIATE");
  const { actor, heads } = await worker.status();
  const machine = { app: "good", region: "test", state: "started", services: [] };
  expect(await worker.api("PUT", "/v1/machines/late", machine)).toMatchObject({ status: 200 });
  const version = (heads[actor] ?? 0) + 1;
  const alert = await edge.logged("replica-stuck");
  expect(alert).toMatchObject({ level: "error", process: "supervisor", actorId: actor, version });
  expect((await edge.request("good.test")).text).toBe("good");
  // The edge stays ready and reports how many changesets are waiting.
  await until("/readyz reports waiting changesets", async () => {
    const { status, text } = await get(edge.metricsPort, "/readyz");
    const { waitingChangesets } = JSON.parse(text) as { waitingChangesets: number };
    return status === 200 && waitingChangesets > 0;
  });
  other.exec("ROLLBACK");
  other.close();
  await edge.logged("replica-applies-again");
  expect(edge.edgePid()).toBe(pid);
});

test("a livelocked main loop restarts the edge and is recorded in the stall report", async () => {
  const from = edge.log.length;
  await edge.request("good.test", LIVELOCK_PATH);
  const alert = await edge.logged("edge-bounced", { from });
  expect(alert).toMatchObject({ signal: "SIGKILL", kind: "stall", loop: "main", isLivelock: true });
  expect(alert["msg"]).toContain("loop main was busy without making progress");
  const evidence = readStall(join(edge.folder, "state"), String(alert["stall"]));
  const stack = evidence.ok ? evidence.value.stack : null;
  if (stack?.kind === "javascript") {
    // The top frame is usually `spinForEver`, but a livelocked loop can be sampled in any callback.
    expect(stack.frames.map((frame) => frame.function)).not.toEqual([]);
  } else {
    // Under CPU pressure the inspector may not pause the thread in time. The stall report then has
    // only what the kernel reports about the thread.
    expect(stack).toMatchObject({ kind: "native", reason: expect.stringContaining("inspector") });
  }
  await edge.routes("good.test", "good");
  // Edges of earlier versions count restarts by this row.
  const bouncedMs = evidence.ok ? Date.parse(evidence.value.time) : 0;
  const query = "SELECT bounced_at FROM edge_stalls WHERE node_id = 'edge'";
  await until("the restart has replicated to the worker", async () => {
    return (await worker.api("POST", "/v1/queries", query)).text.includes(`[${bouncedMs}]`);
  });
});

test("a request that blocks the main loop restarts the edge without refusing connections, and the alert names the function", async () => {
  const from = edge.log.length;
  const traffic = new Traffic(edge);
  onTestFinished(async () => void (await traffic.stop()));
  await traffic.flows();
  await edge.request("good.test", STALL_PATH).catch(() => null);
  const alert = await edge.logged("edge-bounced", { from });
  expect(alert).toMatchObject({ level: "error", signal: "SIGKILL", kind: "stall", loop: "main" });
  expect(alert["at"]).toContain("blockForEver");
  expect(alert["breadcrumb"]).toMatchObject({
    what: "request",
    line: expect.stringContaining(STALL_PATH),
  });
  await traffic.flows();
  // In-flight requests may have been aborted.
  expect(await traffic.stop()).not.toContain("ECONNREFUSED");

  const id = String(alert["stall"]);
  const list = await callPatina(["stalls", "--config", edge.configFile]);
  expect(list.stdout).toMatch(new RegExp(`${id} +stall of main, unresponsive for \\d+ ms`));
  const one = await callPatina(["stalls", "show", id, "--config", edge.configFile]);
  const short = await callPatina(["stalls", id, "--config", edge.configFile]);
  expect(short.stdout).toBe(one.stdout);
  const configHash = expect.stringMatching(/^[0-9a-f]{64}$/);
  expect(JSON.parse(one.stdout)).toMatchObject({ id, kind: "stall", configHash });
});

async function publish(app: string, document: unknown): Promise<void> {
  await worker.put(`/v1/apps/${app}`, { name: app });
  await worker.put(`/v1/hostnames/${app}.test`, { app });
  await worker.put(`/v1/machines/${app}`, document);
}

interface Figures {
  readonly pid: number;
  readonly log: number;
  readonly stalls: number;
}

async function figures(): Promise<Figures> {
  const stalls = await edge.metric("patina_loop_stalls_total");
  return { pid: edge.edgePid(), log: edge.log.length, stalls };
}

async function expectNoStall(before: Figures, hint = ""): Promise<void> {
  const loggedEvents = edge.log.slice(before.log).filter(({ event }) => STALL_EVENTS.has(event));
  expect(loggedEvents, hint).toEqual([]);
  expect(await figures(), hint).toMatchObject({ pid: before.pid, stalls: before.stalls });
}

/** Waits until the main event loop has sent `seconds` worth of heartbeats to the watchdog. */
async function beatsOver(seconds: number): Promise<void> {
  const first = await beatsOfMain();
  while ((await beatsOfMain()) - first < seconds * (1_000 / BEAT_MS)) {
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}

async function beatsOfMain(): Promise<number> {
  const { text } = await get(edge.metricsPort, "/healthz");
  const { loops } = JSON.parse(text) as { loops: { name: string; beats: number }[] };
  return loops.find(({ name }) => name === "main")?.beats ?? 0;
}

function hog(): ChildProcess {
  return spawn(process.execPath, ["-e", "for (;;);"], { stdio: "ignore" });
}

const STALL_EVENTS: ReadonlySet<string> = new Set([
  "edge-bounced",
  "loop-stalled",
  "loop-crashed",
  "loop-recovered",
]);
