/**
 * Tests threads that stall or crash in real edges.
 *
 * - A replica or store thread is replaced without restarting the process or changing the actor ID,
 *   and requests keep being served. After the second failure, the offending changeset is
 *   quarantined.
 * - A data-plane thread is replaced. After a second failure within a minute, the edge restarts on the same
 *   listening sockets and rejoins the cluster immediately.
 * - A thread that is stuck in native code cannot be terminated, so the process restarts.
 *
 * Tests that fail a thread do not share a cluster, because a process counts those failures. stuck.e2e
 * covers main thread stalls. By default one case of each kind runs. Set `PATINA_LOST_THREADS=1` to
 * run all of them.
 */
import { connect, type Socket } from "node:net";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { get, until } from "../../support/request-fixture.ts";
import {
  Cluster,
  type LogLine,
  type TestHost,
  type TestMachine,
} from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { Traffic } from "../../support/traffic-fixture.ts";

const STALL_PATH = "/__stall";
const CRASH_PATH = "/__crash";
/** The event loop that stalls or crashes when the test requests a fault-injection URL. */
const SECOND_LOOP = "data-plane-1";
/** A changeset that moves a machine to this region triggers the edge's `ChangesetFault`. */
const FAULTY_REGION = "faulty";
/** Per-client connection limit across both threads. It is more than the tests need at once. */
const CLIENT_CONNECTIONS_MAX = 100;
/**
 * Watchdog stall timeout, long enough that a starved CPU or a busy disk is not mistaken for a
 * stall.
 */
const BUDGET_MS = 2_000;
const RUNS_ALL_CASES = process.env["PATINA_LOST_THREADS"] === "1";
const QUARANTINED = 'patina_quarantine_holds{kind="changeset"}';

describe("with two data-plane threads", () => {
  const cleanups = new AsyncDisposableStack();
  let cluster: Cluster;
  let edge: TestHost;
  beforeAll(async () => {
    ({ cluster, edge } = await startCluster({
      threads: 2,
      defer: (close) => cleanups.defer(close),
    }));
  });
  afterAll(() => cleanups.disposeAsync());

  test("SQL that outlasts the store thread's stall timeout is not a stall, and other writes wait for it", async () => {
    const from = edge.log.length;
    const seconds = (2 * BUDGET_MS) / 1000;
    const endless =
      "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c)" +
      " INSERT INTO apps (id) SELECT 'never' FROM c WHERE x < 0";
    const [late, other] = await Promise.all([
      edge.api("POST", `/v1/transactions?timeout=${seconds}`, [endless]),
      edge.api("POST", "/v1/transactions", ["INSERT INTO apps (id) VALUES ('other')"]),
    ]);
    expect(late).toMatchObject({ status: 500 });
    expect(late.text).toContain(
      `interrupted: the transaction took longer than ${seconds * 1000} ms`,
    );
    expect(other).toMatchObject({ status: 200 });
    expect(linesOf(edge, "loop-stalled", from)).toEqual([]);
  });

  test("a stalled data-plane thread is replaced, and its connections stop counting towards the client's limit", async () => {
    const pid = edge.edgePid();
    const clients = await openClients(edge);
    const all = [...clients, ...(await openRest(edge, clients.length))];
    expectSome(await Promise.all(clients.map((client) => client.get("one.test", STALL_PATH))));

    const alert = await edge.logged("loop-stalled");
    expect(alert).toMatchObject({ kind: "stall", loop: SECOND_LOOP });
    expect(alert["at"]).toContain("blockForEver");
    const line = await edge.logged("data-plane-replaced");
    expect(line).toMatchObject({ loop: SECOND_LOOP, cause: "stall", tookMs: expect.any(Number) });
    expect(edge.edgePid()).toBe(pid);
    // The dead thread's connections must be released from the per-client limit, and no others.
    const alive = await Promise.all(all.map((client) => client.get("one.test")));
    expectSome(alive);
    const opened = await openRest(edge, alive.filter((answer) => answer === "one").length);
    await everyClientGets(opened, "one.test", "one");
  });

  test("a restarted edge serves the last known routing table and reports it as stale until it catches up", async () => {
    await stop(edge);
    const from = edge.log.length;
    await cluster.start("edge");
    expect(await edge.logged("table-stale", { from })).toMatchObject({ source: "file" });
    expect((await edge.request("one.test")).text).toBe("one");
    // These can occur in either order, because the first sync may finish while the replica is still
    // publishing its own row.
    await edge.logged("table-current", { from });
    await edge.logged("replica-started", { from });
    const events = edge.log.slice(from).map(({ event }) => event);
    // The edge must serve before the replica has opened its database.
    expect(events.indexOf("table-stale")).toBeLessThan(events.indexOf("replica-started"));
    expect(events.indexOf("table-stale")).toBeLessThan(events.indexOf("table-current"));
    await until("/readyz reports a current table", async () => {
      const { text } = await get(edge.metricsPort, "/readyz");
      return (JSON.parse(text) as { table: string }).table === "current";
    });
    expect(await edge.metric("patina_route_stale")).toBe(0);
  });
});

const REPLICA_FAILURES = [
  { loop: "replica", cause: "stall", isDefault: true },
  { loop: "replica", cause: "crash", isDefault: false },
  { loop: "store", cause: "stall", isDefault: false },
] as const;

test.each(REPLICA_FAILURES.filter(({ isDefault }) => isDefault || RUNS_ALL_CASES))(
  "a $cause of the $loop thread is survived twice without a restart, and the changeset is quarantined",
  async ({ loop, cause }) => {
    await surviveFaultyChangeset(loop, cause);
  },
);

test("a changeset that crashes the store thread twice is quarantined, listed, retained across a restart, and fetched once it is released", async () => {
  const { cluster, edge, worker } = await surviveFaultyChangeset("store", "crash");
  const listed = await quarantine(edge, "list");
  expect(listed.stdout).toMatch(/^s1 +not merged +a changeset of machines +version \d+ from /m);
  const status = await callPatina(["status", "--config", edge.configFile]);
  expect(status.stdout).toContain("MISSING  1 changeset");
  // A newer version of the row does not release a quarantined changeset.
  await move(worker, "repaired");
  await until("the edge has the newer version", async () => (await regionIn(edge)) === "repaired");
  expect(await edge.metric(QUARANTINED)).toBe(1);

  await stop(edge);
  expect((await quarantine(edge, "list")).stdout).toContain("s1");
  // A peer resends its recent broadcasts to a restarted edge, and they include the overwritten value.
  // After a restart, the worker has only its database to offer.
  await stop(worker);
  const from = edge.log.length;
  await cluster.start("worker", "edge");
  await edge.logged("replica-started", { from });
  expect(await quarantine(edge, "release", "s1")).toMatchObject({ code: 0 });
  await until("no version is quarantined or missing", async () => {
    return (await edge.metric(QUARANTINED)) === 0 && (await edge.status()).needs === 0;
  });
  // The offending value has been overwritten, so the changeset causes no further failure.
  expect(linesOf(edge, "loop-stalled", from)).toEqual([]);
  expect(linesOf(edge, "loop-crashed", from)).toEqual([]);
});

test("a crashed data-plane thread is replaced, and a second failure restarts the process, which rejoins the cluster and can again replace a thread once", async () => {
  // The idle timeout exceeds the test timeout, so the worker must redial the new process instead of
  // waiting for its old connection to expire.
  const gossip = { idle_timeout_secs: 600 };
  const { edge, worker, machine } = await startCluster({ threads: 2, gossip });
  await surviveDataPlaneCrash(edge);
  const clients = await openClients(edge);
  const traffic = startTraffic(edge);
  const answers = clients.map((client) => client.get("one.test", STALL_PATH));
  const alert = await edge.logged("edge-bounced");
  expectSome(await Promise.all(answers));
  expect(alert).toMatchObject({ signal: "SIGKILL", kind: "stall", loop: SECOND_LOOP });
  await expectNoneRefused(traffic);

  await edge.logged("replica-started", { from: edge.log.indexOf(alert) });
  await worker.publish("new.test", machine);
  await everyClientGets(await openClients(edge), "new.test", "one");
  await until("a broadcast has been received", async () => {
    const fresh = await edge.metric("patina_broadcast_news_total");
    return fresh + (await edge.metric("patina_broadcast_duplicates_total")) > 0;
  });

  const pid = edge.edgePid();
  await crashDataPlane(edge);
  expect(edge.edgePid()).toBe(pid);
});

test.runIf(RUNS_ALL_CASES)(
  "a store stuck in native code restarts the edge without failing requests, and a second stall quarantines the changeset",
  async () => {
    const { edge, worker } = await startCluster({ fault: { loop: "store", at: "native" } });
    const edgeActor = (await edge.status()).actor;
    const actorId = (await worker.status()).actor;
    const traffic = startTraffic(edge);
    const version = await move(worker, FAULTY_REGION);
    expect(await edge.logged("changeset-held")).toMatchObject({ actorId, version });
    expect(linesOf(edge, "loop-stalled")).toMatchObject([{ loop: "store" }, { loop: "store" }]);
    await until("the edge has restarted twice", () => linesOf(edge, "edge-bounced").length === 2);
    await traffic.flows();
    expect(await traffic.stop()).toEqual([]);
    await until("the replica is running", async () => (await edge.status()).actor === edgeActor);
  },
);

/** How a thread fails when it processes a changeset that contains `FAULTY_REGION`. */
interface ChangesetFault {
  readonly loop: "replica" | "store";
  readonly at: "loop" | "throw" | "native";
}

interface ClusterOptions {
  /** Number of the edge's data-plane threads. */
  readonly threads?: number;
  readonly fault?: ChangesetFault;
  /** Keys of the `[gossip]` section, for both hosts. */
  readonly gossip?: Readonly<Record<string, unknown>>;
  /** Registers the cluster's cleanup. By default, it runs after the current test. */
  readonly defer?: (close: () => Promise<void>) => void;
}

interface Hosts {
  readonly cluster: Cluster;
  readonly worker: TestHost;
  readonly edge: TestHost;
  readonly machine: TestMachine;
}

/** Starts a worker and an edge, and waits until the edge routes `one.test`. */
async function startCluster({
  threads = 1,
  fault,
  gossip = {},
  defer = onTestFinished,
}: ClusterOptions = {}): Promise<Hosts> {
  const trigger = { table: "machines", column: "region", value: FAULTY_REGION };
  const edgeConfig = {
    gossip,
    proxy: {
      threads,
      // The drain timeout is so long that a thread must exit by itself for the tests to pass.
      drain_timeout_ms: 600_000,
      connections_per_client_max: CLIENT_CONNECTIONS_MAX,
    },
    fault: {
      enabled: true,
      stall_path: STALL_PATH,
      crash_path: CRASH_PATH,
      loop: SECOND_LOOP,
      stall_changes: fault === undefined ? [] : [{ ...trigger, ...fault }],
    },
    watchdog: {
      allow_fault_injection: true,
      steady_ms: BUDGET_MS,
      store_ms: BUDGET_MS,
      // A restarted replica can receive the faulty changeset again during its startup.
      boot_ms: 5 * BUDGET_MS,
      jitter_ms: 0,
      replace_ms: 60_000,
    },
  };
  const cluster = await Cluster.create([
    { name: "worker", kind: "worker", config: { gossip } },
    { name: "edge", kind: "edge", bootstrap: ["worker"], config: edgeConfig },
  ]);
  defer(() => cluster.close());
  const [worker, edge] = [cluster.host("worker"), cluster.host("edge")];
  await cluster.start("worker", "edge");
  const machine = await cluster.startMachine("one");
  await worker.publish("one.test", machine);
  await edge.routes("one.test", "one");
  // A thread failure before this point would be a startup failure, which restarts the process.
  await until("the replica thread has finished its startup", async () => {
    const { text } = await get(edge.metricsPort, "/healthz");
    const { loops } = JSON.parse(text) as { loops: { name: string; phase: string }[] };
    return loops.some(({ name, phase }) => name === "replica" && phase === "steady");
  });
  return { cluster, worker, edge, machine };
}

const ALERT_EVENTS = { stall: "loop-stalled", crash: "loop-crashed" } as const;

/**
 * Starts a cluster and sends it the faulty changeset. Asserts that the edge replaces its replica twice
 * and quarantines the changeset, without a restart or a failed request.
 */
async function surviveFaultyChangeset(
  loop: ChangesetFault["loop"],
  cause: "stall" | "crash",
): Promise<Hosts> {
  const hosts = await startCluster({ fault: { loop, at: cause === "stall" ? "loop" : "throw" } });
  const { edge, worker } = hosts;
  const pid = edge.edgePid();
  const edgeActor = (await edge.status()).actor;
  const actorId = (await worker.status()).actor;
  const traffic = startTraffic(edge);
  const version = await move(worker, FAULTY_REGION);

  const held = await edge.logged("changeset-held");
  expect(held).toMatchObject({ level: "error", actorId, version, table: "machines" });
  // The supervisor logs the alerts and the edge logs the replacements, so they can arrive in any order.
  await until("both failures have been reported and repaired", () => {
    expect(linesOf(edge, "edge-bounced")).toEqual([]);
    const events = [ALERT_EVENTS[cause], "replica-replaced"];
    return events.every((event) => linesOf(edge, event).length >= 2);
  });
  await traffic.flows();
  expect(await traffic.stop()).toEqual([]);
  expect(edge.edgePid()).toBe(pid);
  const breadcrumb = { what: "changeset", actor: actorId, version };
  const alert = { level: "error", kind: cause, loop, breadcrumb };
  expect(linesOf(edge, ALERT_EVENTS[cause])).toMatchObject([alert, alert]);
  const replaced = { loop, cause };
  expect(linesOf(edge, "replica-replaced")).toMatchObject([replaced, replaced]);
  expect((await edge.status()).actor).toBe(edgeActor);
  return hosts;
}

/** Crashes a data-plane thread, and asserts that it is replaced without a restart or a refused connection. */
async function surviveDataPlaneCrash(edge: TestHost): Promise<void> {
  const pid = edge.edgePid();
  const traffic = startTraffic(edge);
  expect(await crashDataPlane(edge)).toMatchObject({ loop: SECOND_LOOP, cause: "crash" });
  const alert = await edge.logged("loop-crashed");
  expect(alert).toMatchObject({ kind: "crash", loop: SECOND_LOOP });
  expect(alert["error"]).toContain("crash_path");
  await expectNoneRefused(traffic);
  expect(edge.edgePid()).toBe(pid);
  expect(await edge.metric('patina_data_plane_replacements_total{cause="crash"}')).toBe(1);
}

/** Crashes the second data-plane thread and returns the log line that reports its replacement. */
async function crashDataPlane(edge: TestHost): Promise<LogLine> {
  const from = edge.log.length;
  const clients = await openClients(edge);
  // The faulty thread dies with its connections. The other thread's connections get responses.
  expectSome(await Promise.all(clients.map((client) => client.get("one.test", CRASH_PATH))));
  for (const client of clients) client.close();
  return await edge.logged("data-plane-replaced", { from });
}

/** Stops a host, which exits as soon as no request is in flight. */
async function stop(host: TestHost): Promise<void> {
  host.signal("SIGTERM");
  expect(await host.ending()).toMatchObject({ code: 0, signal: null });
}

/** Sets the machine's region and returns the resulting version. */
async function move(worker: TestHost, region: string): Promise<number> {
  const update = `UPDATE machines SET region = '${region}' WHERE id = 'one'`;
  const { status, text } = await worker.api("POST", "/v1/transactions", [update]);
  expect(status).toBe(200);
  return (JSON.parse(text) as { version: number }).version;
}

async function regionIn(edge: TestHost): Promise<string> {
  const sql = "SELECT region FROM machines WHERE id = 'one'";
  const { text } = await edge.api("POST", "/v1/queries", sql);
  return /"row":\[\d+,\["(\w+)"\]\]/.exec(text)?.[1] ?? "";
}

function quarantine(edge: TestHost, ...args: readonly string[]): ReturnType<typeof callPatina> {
  return callPatina(["quarantine", ...args, "--config", edge.configFile]);
}

function linesOf(edge: TestHost, event: string, from = 0): LogLine[] {
  return edge.log.slice(from).filter((line) => line.event === event);
}

/** Sends requests to the edge continuously, until the end of the test at the latest. */
function startTraffic(edge: TestHost): Traffic {
  const traffic = new Traffic(edge);
  onTestFinished(async () => void (await traffic.stop()));
  return traffic;
}

/**
 * Asserts that requests succeed again and that no connection was refused. In-flight requests may
 * have been aborted.
 */
async function expectNoneRefused(traffic: Traffic): Promise<void> {
  await traffic.flows();
  expect(await traffic.stop()).not.toContain("ECONNREFUSED");
}

/**
 * Opens enough connections that the kernel's SO_REUSEPORT balancing gives some to each thread, and
 * waits until all of them are served.
 */
async function openClients(edge: TestHost): Promise<readonly Client[]> {
  const clients = await Promise.all(Array.from({ length: 24 }, () => Client.open(edge)));
  onTestFinished(() => {
    for (const client of clients) client.close();
  });
  await everyClientGets(clients, "one.test", "one");
  return clients;
}

/**
 * Opens more connections until the per-client limit is reached, and asserts that the total equals
 * that limit.
 */
async function openRest(edge: TestHost, openCount: number): Promise<readonly Client[]> {
  const clients: Client[] = [];
  onTestFinished(() => {
    for (const client of clients) client.close();
  });
  await until("the client has reached its connection limit", async () => {
    for (;;) {
      const client = await Client.open(edge);
      const answer = await client.get("one.test");
      // Recently closed connections may still be counted, so `until` tries again.
      if (answer?.includes("CLIENT_CONNECTIONS")) break;
      // Any response will do, because a new thread may not know the hostname yet.
      expect(answer).not.toBeNull();
      clients.push(client);
    }
    return openCount + clients.length >= CLIENT_CONNECTIONS_MAX;
  });
  expect(openCount + clients.length).toBe(CLIENT_CONNECTIONS_MAX);
  return clients;
}

/** Asserts that some, but not all, of the connections were aborted. */
function expectSome(answers: readonly (string | null)[]): void {
  const answered = answers.filter((answer) => answer === "one").length;
  expect(answered).toBeGreaterThan(0);
  expect(answered).toBeLessThan(answers.length);
}

/**
 * Waits until every connection gets `body` for `host`, which shows that both threads have the
 * change.
 */
async function everyClientGets(
  clients: readonly Client[],
  host: string,
  body: string,
): Promise<void> {
  await Promise.all(
    clients.map(async (client) => {
      await until(`${host} is served on every connection`, async () => {
        return (await client.get(host)) === body;
      });
    }),
  );
}

/** A keep-alive connection, which stays with the thread that accepted it. */
class Client {
  readonly #socket: Socket;
  #text = "";
  #isOver = false;
  #wake: () => void = () => undefined;

  private constructor(socket: Socket) {
    this.#socket = socket;
    socket.setEncoding("utf8");
    socket.on("data", (text: string) => {
      this.#text += text;
      this.#wake();
    });
    socket.on("error", () => this.#end());
    socket.on("close", () => this.#end());
  }

  static async open(edge: TestHost): Promise<Client> {
    const socket = connect(edge.httpPort, edge.ip);
    await new Promise<void>((resolve, reject) => {
      socket.once("connect", resolve);
      socket.once("error", reject);
    });
    return new Client(socket);
  }

  ask(host: string, path = "/"): void {
    this.#socket.write(`GET ${path} HTTP/1.1\r\nHost: ${host}\r\n\r\n`);
  }

  /** Sends a GET and returns the response body, or null if the connection closed first. */
  async get(host: string, path = "/"): Promise<string | null> {
    this.#text = "";
    this.ask(host, path);
    for (;;) {
      const body = bodyOf(this.#text);
      if (body !== null || this.#isOver) return body;
      await new Promise<void>((resolve) => (this.#wake = resolve));
    }
  }

  close(): void {
    this.#socket.destroy();
  }

  #end(): void {
    this.#isOver = true;
    this.#wake();
  }
}

function bodyOf(text: string): string | null {
  const end = text.indexOf("\r\n\r\n");
  if (end < 0) return null;
  const length = Number(/content-length: (\d+)/i.exec(text)?.[1] ?? 0);
  const body = text.slice(end + 4);
  return body.length >= length ? body : null;
}
