/**
 * Threads that stall or end by an exception, in real edges. One behind the data plane is replaced alone,
 * under the same actor id, while requests go on being answered; the second time the changeset that did it is
 * held. One of the data plane is replaced alone, once, and then the edge is bounced on the same listening
 * sockets and is back in the cluster at once. A thread stuck in native code cannot be ended: then the process
 * is bounced. A stall of the main thread is in stuck.e2e.
 *
 * `PATINA_LOST_THREADS=1` tries every case; else one of each kind.
 */
import { connect, type Socket } from "node:net";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { get, until } from "./asking-fixture.ts";
import { Cluster, type LogLine, type TestHost, type TestMachine } from "./cluster-fixture.ts";
import { callPatina } from "./command-fixture.ts";
import { Traffic } from "./traffic-fixture.ts";

const STALL_PATH = "/__stall";
const CRASH_PATH = "/__crash";
/** The loop that these paths concern. */
const SECOND_LOOP = "data-plane-1";
/** Of both threads together: more than the tests need at once. */
const CLIENT_CONNECTIONS_MAX = 100;
/** Long enough for a machine without CPU, or with a busy disk, to show that it lives. */
const BUDGET_MS = 2_000;
/** Three edges, of which the last is stuck where no thread can be ended; else the first alone. */
const IS_WHOLE = process.env["PATINA_LOST_THREADS"] === "1";
const EDGES = IS_WHOLE ? ["one", "two", "three"] : ["one"];
let cluster: Cluster;
let worker: TestHost;
let machine: TestMachine;
/** Where the log of the first edge tells of its bounce. */
let bouncedAt = 0;
let restartedAt = 0;
/** Of the worker. */
let actorId: string;
const actors = new Map<TestHost, string>();

beforeAll(async () => {
  const edge = (name: string, ...faults: readonly (readonly [string, string, string])[]) => ({
    name,
    kind: "edge" as const,
    bootstrap: ["worker"],
    config: {
      ...(name === "one" ? { proxy: TWO_DATA_PLANES } : {}),
      fault: {
        enabled: true,
        stall_path: STALL_PATH,
        crash_path: CRASH_PATH,
        loop: SECOND_LOOP,
        stall_changes: faults.map(([loop, at, value]) => {
          return { table: "machines", column: "region", value, loop, at };
        }),
      },
      watchdog: {
        allow_fault_injection: true,
        steady_ms: BUDGET_MS,
        store_ms: BUDGET_MS,
        jitter_ms: 0,
        replace_ms: 60_000,
      },
    },
  });
  cluster = await Cluster.create([
    // It stands still for as long as a replacement takes.
    { name: "worker", kind: "worker", config: { watchdog: { silence_ms: 600_000 } } },
    edge("one", ["replica", "loop", "first"], ["store", "throw", "second"]),
    edge("two", ["replica", "throw", "first"], ["store", "loop", "second"]),
    edge("three", ["store", "native", "third"]),
  ]);
  worker = cluster.host("worker");
  await cluster.start("worker", ...EDGES);
  machine = await cluster.startMachine("one");
  await worker.publish("one.test", machine);
  actorId = (await worker.status()).actor;
  for (const name of EDGES) {
    const edge = cluster.host(name);
    await edge.routes("one.test", "one");
    actors.set(edge, (await edge.status()).actor);
  }
});

afterAll(async () => {
  await cluster.close();
});

test("SQL that takes longer than the store's stall budget is no stall, and other writes wait for it", async () => {
  const edge = cluster.host("one");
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
  expect(late.text).toContain(`interrupted: the transaction took longer than ${seconds * 1000} ms`);
  expect(other).toMatchObject({ status: 200 });
  expect(linesOf(edge, from, "loop-stalled")).toEqual([]);
});

test.each([
  ["replica", "first", "one", "two"],
  ["store", "second", "two", "one"],
] as const)(
  "a %s thread that stalls or crashes is replaced alone, twice; then the changeset is held",
  async (loop, region, stalling, crashing) => {
    const cases = [
      { name: stalling, cause: "stall" },
      { name: crashing, cause: "crash" },
    ] as const;
    const watched = cases
      .filter(({ name }) => EDGES.includes(name))
      .map(({ name, cause }) => watch(name, cause));
    const version = await move(region);
    await Promise.all(watched.map(replacedInPeace));
    for (const { edge, cause, from, pid, traffic } of watched) {
      const held = await edge.logged("changeset-held", { from });
      expect(held).toMatchObject({ level: "error", actorId, version, table: "machines" });
      await until(
        "the replica is up again",
        () => linesOf(edge, from, "replica-replaced").length >= 2,
      );
      await traffic.flows();
      expect(await traffic.stop()).toEqual([]);
      expect(edge.edgePid()).toBe(pid);
      const alerts = linesOf(edge, from, cause === "stall" ? "loop-stalled" : "loop-crashed");
      expect(alerts).toHaveLength(2);
      const breadcrumb = { what: "changeset", actor: actorId, version };
      for (const alert of alerts) {
        expect(alert).toMatchObject({ level: "error", kind: cause, loop, breadcrumb });
      }
      for (const line of linesOf(edge, from, "replica-replaced")) {
        expect(line).toMatchObject({ loop, cause });
      }
      expect(linesOf(edge, from, "edge-bounced")).toEqual([]);
      expect((await edge.status()).actor).toBe(actors.get(edge));
    }
  },
);

test("a data-plane thread that crashes is replaced alone, and no connection is refused", async () => {
  const edge = cluster.host("one");
  const from = edge.log.length;
  const pid = edge.edgePid();
  const clients = await openClients();
  await everyClientGets(clients, "one.test", "one");
  const traffic = startTraffic();
  // The thread that has them dies with its connections; those of the other one are answered.
  const answers = await Promise.all(clients.map((client) => client.get("one.test", CRASH_PATH)));
  expectSome(answers);

  const alert = await edge.logged("loop-crashed", { from });
  expect(alert).toMatchObject({ kind: "crash", loop: SECOND_LOOP });
  expect(alert["error"]).toContain("crash_path");
  const line = await edge.logged("data-plane-replaced", { from });
  expect(line).toMatchObject({ loop: SECOND_LOOP, cause: "crash" });
  await expectNoneRefused(traffic);
  expect(edge.edgePid()).toBe(pid);
  const replaced = 'patina_data_plane_replacements_total{cause="crash"}';
  expect(await edge.metric(replaced)).toBe(1);

  await everyClientGets(await openClients(), "one.test", "one");
});

test("when the same thread stalls, its spare used up, the process is bounced", async () => {
  const edge = cluster.host("one");
  const from = edge.log.length;
  const clients = await openClients();
  await everyClientGets(clients, "one.test", "one");
  const traffic = startTraffic();
  const answers = clients.map((client) => client.get("one.test", STALL_PATH));
  const alert = await edge.logged("edge-bounced", { from });
  expectSome(await Promise.all(answers));
  expect(alert).toMatchObject({ signal: "SIGKILL", kind: "stall", loop: SECOND_LOOP });
  bouncedAt = edge.log.indexOf(alert);
  await expectNoneRefused(traffic);
});

test("the first change published after a bounce arrives at once, and broadcasts flow again", async () => {
  const edge = cluster.host("one");
  await edge.logged("replica-started", { from: bouncedAt });
  await worker.publish("both.test", machine);
  const publishedMs = performance.now();
  await edge.routes("both.test", "one");
  const arrivedMs = performance.now() - publishedMs;
  // Without a redial it would take the 30 s after which a silent connection is given up.
  expect(arrivedMs).toBeLessThan(25_000);
  const news = "patina_broadcast_news_total";
  const known = "patina_broadcast_duplicates_total";
  await until("broadcasts have come in", async () => {
    return (await edge.metric(news)) + (await edge.metric(known)) > 0;
  });
});

test("after the bounce both threads learn changes, and one that stalls is replaced alone", async () => {
  const edge = cluster.host("one");
  const others = await openClients();
  await everyClientGets(others, "both.test", "one");

  const from = edge.log.length;
  const pid = edge.edgePid();
  const clients = await openClients();
  await everyClientGets(clients, "both.test", "one");
  const rest = await openRest(others.length + clients.length);
  const all = [...others, ...clients, ...rest];
  const answers = await Promise.all(clients.map((client) => client.get("both.test", STALL_PATH)));
  expectSome(answers);
  const alert = await edge.logged("loop-stalled", { from });
  expect(alert).toMatchObject({ kind: "stall", loop: SECOND_LOOP });
  expect(alert["at"]).toContain("blockForEver");
  const line = await edge.logged("data-plane-replaced", { from });
  expect(line).toMatchObject({ loop: SECOND_LOOP, cause: "stall", tookMs: expect.any(Number) });
  expect(edge.edgePid()).toBe(pid);
  // What the thread had of the client's share of connections is free again, and no more than that.
  const alive = await Promise.all(all.map((client) => client.get("both.test")));
  expectSome(alive);
  const opened = await openRest(alive.filter((answer) => answer === "one").length);
  await everyClientGets(opened, "both.test", "one");
});

test("what is held is listed, and outlives the process", async () => {
  const edge = cluster.host("one");
  const listed = await quarantine(edge, "list");
  expect(listed.stdout).toMatch(/^s1 +not taken +a changeset of machines +version \d+ of /m);
  expect(await edge.metric('patina_quarantine_holds{kind="changeset"}')).toBe(2);
  const status = await callPatina(["status", "--config", edge.configFile]);
  expect(status.stdout).toContain("MISSING  2 changesets");
  // A newer version of the row has nothing to do with it.
  await move("mended");
  await until("the newer version is there", async () => (await regionIn(edge)) === "mended");
  // It ends as soon as nothing is in flight.
  edge.signal("SIGTERM");
  expect(await edge.ending()).toMatchObject({ code: 0, signal: null });
  expect((await quarantine(edge, "list")).stdout).toContain("s1");
  restartedAt = edge.log.length;
  await cluster.start("one");
});

test("after a drain it answers from the last known table, and says so until it has caught up", async () => {
  const edge = cluster.host("one");
  const from = restartedAt;
  expect(await edge.logged("table-stale", { from })).toMatchObject({ source: "file" });
  expect((await edge.request("one.test")).text).toBe("one");
  // In either order: the first sync may end while the replica still publishes its own row.
  await edge.logged("table-current", { from });
  await edge.logged("replica-started", { from });
  const events = edge.log.slice(from).map(({ event }) => event);
  // It answers before the replica, whose database it would otherwise have waited for.
  expect(events.indexOf("table-stale")).toBeLessThan(events.indexOf("replica-started"));
  expect(events.indexOf("table-stale")).toBeLessThan(events.indexOf("table-current"));
  await until("the ready state says so too", async () => {
    const { text } = await get(edge.metricsPort, "/readyz");
    return (JSON.parse(text) as { table: string }).table === "current";
  });
  expect(await edge.metric("patina_route_stale")).toBe(0);
});

test("what is released comes in again", async () => {
  const edge = cluster.host("one");
  const from = restartedAt;
  for (const id of ["s1", "s2"])
    expect(await quarantine(edge, "release", id)).toMatchObject({ code: 0 });
  await until("nothing is held or needed any more", async () => {
    const held = await edge.metric('patina_quarantine_holds{kind="changeset"}');
    return held === 0 && (await edge.status()).needs === 0;
  });
  // What was written over meanwhile has nothing in it that stalls any more.
  expect(linesOf(edge, from, "loop-stalled")).toEqual([]);
  expect(linesOf(edge, from, "loop-crashed")).toEqual([]);
});

test.runIf(IS_WHOLE)(
  "a store stuck in native code is a bounce that cuts nothing; the second time the changeset is held",
  async () => {
    const { edge, from, traffic } = watch("three", "stall");
    const version = await move("third");
    const held = await edge.logged("changeset-held", { from });
    expect(held).toMatchObject({ actorId, version });
    expect(linesOf(edge, from, "loop-stalled")).toMatchObject([
      { loop: "store" },
      { loop: "store" },
    ]);
    await until("it was bounced twice", () => linesOf(edge, from, "edge-bounced").length === 2);
    await traffic.flows();
    expect(await traffic.stop()).toEqual([]);
    await until("its replica is up", async () => (await edge.status()).actor === actors.get(edge));
  },
);

interface Watched {
  readonly edge: TestHost;
  readonly cause: "stall" | "crash";
  readonly from: number;
  readonly pid: number;
  readonly traffic: Traffic;
}

/** An edge under traffic. */
function watch(name: string, cause: "stall" | "crash"): Watched {
  const edge = cluster.host(name);
  const traffic = new Traffic(edge);
  onTestFinished(async () => void (await traffic.stop()));
  return { edge, cause, from: edge.log.length, pid: edge.edgePid(), traffic };
}

/**
 * Waits until the thread has been replaced once. What is lost before the replica has said that it is up is a
 * matter for the whole process, so the worker, which sends the changeset again, stands still until then.
 */
async function replacedInPeace({ edge, cause, from }: Watched): Promise<void> {
  await edge.logged(cause === "stall" ? "loop-stalled" : "loop-crashed", { from });
  const pid = worker.edgePid();
  process.kill(pid, "SIGSTOP");
  try {
    await edge.logged("replica-replaced", { from });
  } finally {
    process.kill(pid, "SIGCONT");
  }
}

/** The version that moved the machine. */
async function move(region: string): Promise<number> {
  const update = `UPDATE machines SET region = '${region}' WHERE id = 'one'`;
  expect(await worker.api("POST", "/v1/transactions", [update])).toMatchObject({ status: 200 });
  return (await worker.status()).heads[actorId] ?? 0;
}

async function regionIn(edge: TestHost): Promise<string> {
  const sql = "SELECT region FROM machines WHERE id = 'one'";
  const { text } = await edge.api("POST", "/v1/queries", sql);
  return /"row":\[\d+,\["(\w+)"\]\]/.exec(text)?.[1] ?? "";
}

function quarantine(edge: TestHost, ...args: readonly string[]): ReturnType<typeof callPatina> {
  return callPatina(["quarantine", ...args, "--config", edge.configFile]);
}

function linesOf(edge: TestHost, from: number, event: string): LogLine[] {
  return edge.log.slice(from).filter((line) => line.event === event);
}

/** Clients of an edge that is about to lose a thread or the process. */
function startTraffic(): Traffic {
  const traffic = new Traffic(cluster.host("one"));
  onTestFinished(async () => void (await traffic.stop()));
  return traffic;
}

/** It is answered again, and what was in flight may have been cut, but no connection was refused. */
async function expectNoneRefused(traffic: Traffic): Promise<void> {
  await traffic.flows();
  expect(await traffic.stop()).not.toContain("ECONNREFUSED");
}

/** Enough that each thread has some: the kernel spreads them over the sockets of the group. */
async function openClients(): Promise<readonly Client[]> {
  const clients = await Promise.all(
    Array.from({ length: 24 }, () => Client.open(cluster.host("one"))),
  );
  onTestFinished(() => {
    for (const client of clients) client.close();
  });
  return clients;
}

/** Opens connections beside those that are open, until the client has all that it may have and no more. */
async function openRest(openCount: number): Promise<readonly Client[]> {
  const clients: Client[] = [];
  onTestFinished(() => {
    for (const client of clients) client.close();
  });
  await until("the client has all its connections", async () => {
    for (;;) {
      const client = await Client.open(cluster.host("one"));
      const answer = await client.get("both.test");
      // What others have closed may count for a moment yet.
      if (answer?.includes("CLIENT_CONNECTIONS")) break;
      // A thread that is new may have to learn of the host yet.
      expect(answer).not.toBeNull();
      clients.push(client);
    }
    return openCount + clients.length >= CLIENT_CONNECTIONS_MAX;
  });
  expect(openCount + clients.length).toBe(CLIENT_CONNECTIONS_MAX);
  return clients;
}

/** Some connections were cut, and some were not. */
function expectSome(answers: readonly (string | null)[]): void {
  const answered = answers.filter((answer) => answer === "one").length;
  expect(answered).toBeGreaterThan(0);
  expect(answered).toBeLessThan(answers.length);
}

/** Both threads get the change, each through its own table: every connection must see it. */
async function everyClientGets(
  clients: readonly Client[],
  host: string,
  body: string,
): Promise<void> {
  await Promise.all(
    clients.map(async (client) => {
      await until(`${host} is answered on every connection`, async () => {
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

  /** The body of the answer; null when the connection was cut first. */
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

/** A thread that does not end by itself would be ended after the longest drain: never, here. */
const TWO_DATA_PLANES = {
  threads: 2,
  drain_timeout_ms: 600_000,
  connections_per_client_max: CLIENT_CONNECTIONS_MAX,
};
