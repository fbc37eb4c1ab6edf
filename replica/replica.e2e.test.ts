/**
 * Runs several replicas in one process on loopback, each with a store thread, to test startup,
 * shutdown and convergence. `PATINA_CROWD=30` runs the convergence test at the size that
 * Corrosion's stress test uses.
 */
import { createSocket } from "node:dgram";
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import Database from "better-sqlite3";
import { afterAll, afterEach, beforeAll, expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { createPrng } from "#base/prng.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import { roundsOf } from "#tests/support/rounds.ts";
import { CHUNK_BYTES_DEFAULT } from "./core/wire/chunker.ts";
import { apiSection, dbSection, gossipSection, perfSection, replicaSection } from "./config.ts";
import {
  createCertificateAuthority,
  issueClientCertificate,
  issueServerCertificate,
  type CertificatePems,
} from "./driver/certificates/certificates.ts";
import { BROADCAST_CHUNKS_MAX } from "./store/thread/store-messages.ts";
import { StoreClient } from "./store/thread/store-client.ts";
import { startStore, type StoreThread } from "./store/thread/store-thread.ts";
import { REPLICA_METRICS } from "./metrics.ts";
import { startReplica, type Replica } from "./replica.ts";

/**
 * Cluster size. At full scale (30 replicas, ten links each, 800 rows) the test takes 25 s of CPU.
 */
const CROWD = roundsOf("PATINA_CROWD", { usual: 5, full: 12 });
const CROWD_LINKS = Math.ceil(CROWD / 3);
const CROWD_ROWS = Math.ceil((CROWD * 800) / 30);

/** `PATINA_STORM=1` runs the write storm test at full size. */
const STORM =
  process.env["PATINA_STORM"] === "1"
    ? { isWhole: true, replicas: 10, workers: 4, machines: 50 }
    : { isWhole: false, replicas: 3, workers: 2, machines: 20 };
/** ID of the row that is deleted during the storm. No storm writer uses it. */
const DOOMED = 999_999;

let issuer: CertificatePems;
const folder = mkdtempSync(join(tmpdir(), "patina-replica-"));
const closers: (() => Promise<void>)[] = [];

beforeAll(writeCertificates);
afterAll(() => rmSync(folder, { recursive: true, force: true }));
afterEach(async () => {
  for (const close of closers.splice(0).toReversed()) await close();
});

test("a replica without peers reports synced at startup, but not if a bootstrap name fails to resolve", async () => {
  const alone = await startHost("alone", {});
  expect(alone.events).toEqual(["synced"]);
  const lost = await startHost("lost", { bootstrap: ["nobody.invalid:8787"] });
  expect(lost.events).toEqual([]);
});

test("a replica's API listens before the replica reports synced, which makes an edge ready", async () => {
  const { events } = await startHost("prompt", { recordsApi: true });
  expect(events).toEqual(["API listening", "synced"]);
});

test("a replica's API listens before the replica resolves its bootstrap names", async () => {
  const dns = createSocket("udp4").bind(0, "127.0.0.1");
  closers.push(() => dns[Symbol.asyncDispose]());
  await once(dns, "listening");
  const [apiPort = 0] = await freePorts(1);
  const bootstrap = [`peer.test:8787@127.0.0.1:${dns.address().port}`];
  const starting = startHost("slow-dns", { apiPort, bootstrap });
  const [query, from] = (await once(dns, "message")) as [Buffer, AddressInfo];
  try {
    expect((await fetch(`http://127.0.0.1:${apiPort}/v1/status`)).status).toBe(200);
  } finally {
    // These flags turn the query into an NXDOMAIN response.
    query.writeUInt16BE(0x8183, 2);
    dns.send(query, from.port, from.address);
    await starting;
  }
});

test("a restarted replica rejoins through its saved members, which survive a failed startup", async () => {
  const seed = await startHost("seed", {});
  const first = await startHost("keeper", { bootstrap: [seed.replica.gossipAddress] });
  await first.waitFor("synced");
  await first.stop();
  expect((await membersIn("keeper")).map(({ actorId }) => actorId)).toEqual([seed.replica.actorId]);

  const taken = createServer().listen(0, "127.0.0.1");
  await once(taken, "listening");
  const apiPort = (taken.address() as AddressInfo).port;
  await expect(startHost("keeper", { apiPort })).rejects.toMatchObject({ code: "API_BIND" });
  taken.close();
  expect((await membersIn("keeper")).map(({ actorId }) => actorId)).toEqual([seed.replica.actorId]);
  const second = await startHost("keeper", {});
  await second.waitFor(`up ${seed.replica.actorId}`);
});

test("a replica with an expired certificate reports isolation, does not write on retries, and joins after renewal", async () => {
  const seed = await startHost("seed-4", {});
  const files = ["server.pem", "server.key", "client.pem", "client.key"] as const;
  const expired = await issueClientCertificate(issuer, {
    nowMs: Date.now() - 40 * DAY_MS,
    validityDays: 30,
  });
  for (const file of files) {
    writeFileSync(join(folder, `old-${file}`), readFileSync(join(folder, file)));
  }
  writeFileSync(join(folder, "old-client.pem"), expired.certificatePem);
  writeFileSync(join(folder, "old-client.key"), expired.keyPem);
  const bootstrap = [seed.replica.gossipAddress];
  const options = { bootstrap, certificates: "old-", isolationLimitMs: 500 };
  const host = await startHost("expired", options);
  expect(host.replica.status()).toMatchObject({ certificate: { isExpired: true } });
  const failures = async (count: number): Promise<void> => {
    while (host.metric("patina_quic_dials_failed_total") < count) await setTimeout(20);
  };
  await host.write(1, "own");
  await host.rowCount(1);
  await failures(1);
  // `data_version` changes after any commit by another connection.
  const onlooker = new Database(join(folder, "expired.db"), { readonly: true });
  const commits = (): unknown => onlooker.pragma("data_version", { simple: true });
  const before = commits();
  await failures(3);
  expect(commits()).toBe(before);
  await host.write(2, "counted");
  expect(commits()).not.toBe(before);
  onlooker.close();
  expect(host.events).not.toContain(`up ${seed.replica.actorId}`);
  const isolated = `isolated: ${seed.replica.gossipAddress}: refused by the peer: certificate expired`;
  await host.waitFor(isolated);
  expect(host.errors).toContain("replica-isolated");
  expect(host.replica.status()).toMatchObject({ isolation: { cause: isolated.slice(10) } });
  for (const file of files) {
    writeFileSync(join(folder, `old-${file}`), readFileSync(join(folder, file)));
  }
  await host.waitFor(`up ${seed.replica.actorId}`);
  await host.waitFor("let in");
  expect(host.replica.status()).toMatchObject({
    certificate: { isExpired: false },
    isolation: null,
  });
  await seed.rowCount(2);
});

test("replicas with different member IDs see each other as members but do not exchange changes", async () => {
  const one = await startHost("member-1", { memberId: 7 });
  const bootstrap = [one.replica.gossipAddress];
  const two = await startHost("member-2", { memberId: 7, bootstrap });
  const other = await startHost("member-3", { bootstrap });
  await one.waitFor(`up ${other.replica.actorId}`);
  await two.waitFor(`up ${other.replica.actorId}`);
  await other.write(2, "of none");
  await one.write(1, "of seven");
  await two.rowIs(1, "of seven");
  expect(headsOf(two.replica)).not.toContain(other.replica.actorId);
  expect(headsOf(other.replica)).toEqual([other.replica.actorId]);
});

test("a transaction too large to broadcast reaches a peer through its first changeset and sync", async () => {
  const one = await startHost("bulk-1", {});
  const two = await startHost("bulk-2", { bootstrap: [one.replica.gossipAddress] });
  await one.waitFor(`up ${two.replica.actorId}`);
  const text = "x".repeat(CHUNK_BYTES_DEFAULT);
  const rows = Array.from({ length: BROADCAST_CHUNKS_MAX + 1 }, (_, id) => [
    "INSERT INTO t (id, v) VALUES (?, ?)",
    [id, text],
  ]);
  await transact(one.replica.apiAddress, rows);
  await two.rowCount(rows.length);
});

test("after a database loss, the host's nodes row ends up with its new actor ID", async () => {
  const seed = await startHost("seed-3", {});
  const bootstrap = [seed.replica.gossipAddress];
  const actorIds: string[] = [];
  // In a merge tie the greater value wins. Repeat so that the new ID sorts both ways.
  for (const life of ["a", "b", "c", "d"]) {
    const host = await startHost("loser", { bootstrap, life });
    await host.waitFor("synced");
    actorIds.push(host.replica.actorId);
    await host.rowNames(host.replica.actorId);
    await seed.rowNames(host.replica.actorId);
    await host.stop();
  }
  expect(new Set(actorIds).size).toBe(4);
});

test(
  `${CROWD} replicas with random bootstrap peers converge after concurrent writes`,
  { timeout: 300_000 },
  async ({ signal }) => {
    // Corrosion's stress test. Links are random, so bootstrap lists are not always mutual.
    const prng = createPrng(Math.floor(Math.random() * 2 ** 32));
    const ports = await freePorts(CROWD);
    const crowd = await Promise.all(
      ports.map((gossipPort, at) => {
        const others = ports.filter((port) => port !== gossipPort);
        const bootstrap = prng.sample(others, CROWD_LINKS).map((port) => `127.0.0.1:${port}`);
        return startHost(`crowd-${at}`, { gossipPort, bootstrap });
      }),
    );
    await Promise.all(
      crowd.map(async (host, at) => {
        for (let id = at; id < CROWD_ROWS; id += CROWD) await host.write(id, `by ${at}`);
      }),
    );
    await Promise.all(crowd.map((host) => host.rowCount(CROWD_ROWS)));
    const standings = (): ConvergenceState[] =>
      crowd.map(({ replica }) => convergenceStateOf(replica));
    await waitForConvergence(standings, signal);
    const tables = await Promise.all(crowd.map((host) => host.rows()));
    expect(tables[0]).toHaveLength(CROWD_ROWS + CROWD);
    for (const table of tables) expect(table).toEqual(tables[0]);
    await Promise.all(crowd.map((host) => host.stop()));
  },
);

test(
  `a delete reaches every replica while ${STORM.workers} of ${STORM.replicas} replicas write in a loop`,
  { timeout: 300_000 },
  async () => {
    const bytesPerSecond = 65_536;
    const brake = { rows_per_second_min: 5, rows_per_second_max: 5 };
    const startedMs = performance.now();
    const seed = await startHost("storm-0", { brake, bytesPerSecond });
    const bootstrap = [seed.replica.gossipAddress];
    const hosts = [seed];
    for (let at = 1; at < STORM.replicas; at += 1) {
      hosts.push(await startHost(`storm-${at}`, { bootstrap, brake, bytesPerSecond }));
    }
    for (const host of hosts) {
      for (const { replica } of hosts)
        if (replica !== host.replica) await host.waitFor(`up ${replica.actorId}`);
    }
    await seed.write(DOOMED, "a machine that goes down");
    await Promise.all(hosts.map((host) => host.rowIs(DOOMED, "a machine that goes down")));

    const workers = hosts.slice(-STORM.workers);
    const storm = new AbortController();
    const loops = workers.map((host, at) =>
      rewriteInLoop(host.replica.apiAddress, at, storm.signal),
    );
    // Each writer has used up its ten-second burst allowance, so further writes are throttled.
    await Promise.all(loops.map(({ turns }) => turns(10)));
    for (const { replica } of workers) expect(brakedBy(replica)).toContain(replica.actorId);
    // Each writer logs one error, and the other replicas log none.
    for (const host of hosts) {
      expect(host.errors).toEqual(workers.includes(host) ? ["brake-on"] : []);
    }
    const before = loops.map(({ count }) => count());
    const removedMs = performance.now();
    await seed.remove(DOOMED);
    await Promise.all(hosts.map((host) => host.rowIs(DOOMED, null)));
    if (STORM.isWhole) expect(performance.now() - removedMs).toBeLessThan(1_000);
    // The writers kept running throughout.
    await Promise.all(loops.map(({ turns }, at) => turns((before[at] ?? 0) + 1)));
    for (const { replica } of workers) expect(brakedBy(replica)).toContain(replica.actorId);
    storm.abort();
    const last = await Promise.all(loops.map(({ done }) => done));
    // The final values reach every replica, although most intermediate values were never sent.
    for (const host of hosts) {
      for (const [at, value] of last.entries()) await host.rowIs(stormRow(at, 0), value);
    }
    const seconds = (performance.now() - startedMs) / 1_000;
    for (const host of hosts) {
      const sent =
        host.metric("patina_broadcast_sent_bytes_total") +
        host.metric("patina_uplink_sync_bytes_total") +
        host.metric("patina_uplink_swim_bytes_total");
      // Allow one second of burst, plus the overshoot of one urgent change and one sync response.
      expect(sent).toBeLessThan(bytesPerSecond * (seconds + 2) + 200_000);
    }
    const coalesced = workers.map((host) => host.metric("patina_brake_coalesced_rows_total"));
    for (const rows of coalesced) expect(rows).toBeGreaterThan(STORM.machines);
    await Promise.all(hosts.map((host) => host.stop()));
  },
);

/** Rewrites all rows of one writer every 100 ms until `signal` aborts. */
function rewriteInLoop(apiAddress: string, worker: number, signal: AbortSignal) {
  let count = 0;
  const waiting = new Set<() => void>();
  const run = async (): Promise<string> => {
    let value = "";
    while (!signal.aborted) {
      value = `${"x".repeat(200)} ${count}`;
      const rows = Array.from({ length: STORM.machines }, (_, at) => stormRow(worker, at));
      const sql = "INSERT INTO t (id, v) VALUES (?, ?) ON CONFLICT DO UPDATE SET v = excluded.v";
      await transact(
        apiAddress,
        rows.map((id) => [sql, [id, value]]),
      );
      count += 1;
      for (const look of waiting) look();
      await setTimeout(100);
    }
    return value;
  };
  const turns = (wanted: number): Promise<void> =>
    new Promise((resolve) => {
      const look = (): void => {
        if (count < wanted) return;
        waiting.delete(look);
        resolve();
      };
      waiting.add(look);
      look();
    });
  return { done: run(), turns, count: () => count };
}

function stormRow(worker: number, machine: number): number {
  return 1_000 * (worker + 1) + machine;
}

function brakedBy(replica: Replica): readonly string[] {
  return (replica.status() as { braked: readonly string[] }).braked;
}

interface TestHost {
  readonly replica: Replica;
  /** Recorded replica events: `synced`, `up <actor id>`, `down <actor id>`. */
  readonly events: readonly string[];
  /** Event names of the errors that the replica logged. */
  readonly errors: readonly string[];
  waitFor(event: string): Promise<void>;
  /** Waits until the `nodes` row of the host `loser` has this actor ID. */
  rowNames(actorId: string): Promise<void>;
  /** Writes a row of `t` through the API. */
  write(id: number, v: string): Promise<void>;
  /** Deletes a row of `t` through the API. */
  remove(id: number): Promise<void>;
  /** Waits until a row of `t` has the value `v`, or is deleted if `v` is null. */
  rowIs(id: number, v: string | null): Promise<void>;
  /** Returns the value of a counter or gauge, which can be up to a second old. */
  metric(name: string): number;
  /** Waits until `t` has `count` rows. */
  rowCount(count: number): Promise<void>;
  /** Returns every row of `t` and `nodes` as a string. */
  rows(): Promise<string[]>;
  stop(): Promise<void>;
}

/** Starts a replica. Different values of `life` give the same node separate databases. */
async function startHost(
  node: string,
  options: {
    bootstrap?: readonly string[];
    apiPort?: number;
    gossipPort?: number;
    memberId?: number;
    life?: string;
    brake?: { rows_per_second_min: number; rows_per_second_max: number };
    bytesPerSecond?: number;
    /** Prefix of the certificate file names. */
    certificates?: string;
    isolationLimitMs?: number;
    /** Adds `API listening` to the recorded events. */
    recordsApi?: boolean;
  },
): Promise<TestHost> {
  const path = join(folder, `${node}${options.life ?? ""}.db`);
  const store = await openStore(path, node);
  const { events, record, waitFor } = createEventLog();
  const errors: string[] = [];
  const { bytesPerSecond, brake, memberId } = options;
  const metrics = MetricSlots.allocate(REPLICA_METRICS, 1);
  const prefix = options.certificates ?? "";
  const starting = startReplica({
    db: dbSection.parse({ path }),
    gossip: gossipSection.parse({
      addr: `127.0.0.1:${options.gossipPort ?? 0}`,
      bootstrap: options.bootstrap ?? [],
      preset: "lan",
      member_id: memberId,
      ...(bytesPerSecond === undefined ? {} : { uplink: { bytes_per_second: bytesPerSecond } }),
      tls: {
        cert_file: join(folder, `${prefix}server.pem`),
        key_file: join(folder, `${prefix}server.key`),
        ca_file: join(folder, "ca.pem"),
        client: {
          cert_file: join(folder, `${prefix}client.pem`),
          key_file: join(folder, `${prefix}client.key`),
        },
      },
    }),
    api: apiSection.parse({
      addr: `127.0.0.1:${options.apiPort ?? 0}`,
      authz: { required: false },
    }),
    perf: perfSection.parse({}),
    identity: replicaSection.parse({ node, region: "here", ...(brake ? { brake } : {}) }),
    kind: "worker",
    storePort: store.connect(),
    extensionPath: crsqlitePath(),
    deadlinePath: sqlDeadlinePath(),
    log: createLogger({
      level: "error",
      nowMs: () => 0,
      write: (line) => errors.push((JSON.parse(line) as { event: string }).event),
    }),
    metrics: metrics.writer(0),
    ...(options.isolationLimitMs ? { isolationLimitMs: options.isolationLimitMs } : {}),
    ...(options.recordsApi ? { onApiBound: () => record("API listening") } : {}),
    events: {
      rtt: () => undefined,
      host: (actorId, isDown) => record(`${isDown ? "down" : "up"} ${actorId}`),
      synced: () => record("synced"),
      storeFault: () => undefined,
      isolation: (state) => {
        if (state !== null) record(`isolated: ${state.cause}`);
        else if (errors.includes("replica-isolated")) record("let in");
      },
      failed: (error) => record(`failed ${error.message}`),
    },
  });
  const listening = starting.then(async (started) => {
    await started.listen();
    return started;
  });
  const replica = await listening.catch(async (error: unknown) => {
    await store.close();
    throw error;
  });
  const client = await StoreClient.connect(store.connect());
  let isStopped = false;
  const stop = async (): Promise<void> => {
    if (isStopped) return;
    isStopped = true;
    await replica.stop({ leave: true });
    client.close();
    await store.close();
  };
  closers.push(stop);
  const { apiAddress } = replica;
  return {
    replica,
    events,
    errors,
    waitFor,
    stop,
    rowNames: (actorId) => rowNames(client, actorId),
    write: (id, v) => writeRow(apiAddress, id, v),
    remove: (id) => transact(apiAddress, [["DELETE FROM t WHERE id = ?", [id]]]),
    rowIs: (id, v) => waitForRow(client, id, v),
    metric: (name) => valueOf(metrics, name),
    rowCount: (count) => waitForRows(client, count),
    rows: () => rowsOf(client),
  };
}

/** Inserts one row into `t` in its own transaction. */
function writeRow(apiAddress: string, id: number, v: string): Promise<void> {
  return transact(apiAddress, [["INSERT INTO t (id, v) VALUES (?, ?)", [id, v]]]);
}

async function transact(apiAddress: string, statements: readonly unknown[]): Promise<void> {
  const answer = await fetch(`http://${apiAddress}/v1/transactions`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(statements),
  });
  if (!answer.ok) throw new Error(`${answer.status}: ${await answer.text()}`);
}

async function waitForRows(client: StoreClient, count: number): Promise<void> {
  const ids = new Set<unknown>();
  for await (const event of client.changes({ from: null, tables: ["t"] })) {
    if (event.kind === "rows") for (const { key } of event.rows) ids.add(key[0]);
    if (ids.size >= count) return;
  }
}

async function waitForRow(client: StoreClient, id: number, v: string | null): Promise<void> {
  let value: unknown = null;
  let isCaughtUp = false;
  for await (const event of client.changes({ from: null, tables: ["t"] })) {
    if (event.kind === "caughtUp") isCaughtUp = true;
    if (event.kind === "rows") {
      const mine = event.rows.findLast(({ key }) => key[0] === BigInt(id));
      if (mine !== undefined) value = mine.row?.["v"] ?? null;
    }
    if (isCaughtUp && value === v) return;
  }
}

function valueOf(metrics: MetricSlots, name: string): number {
  const metric = metrics.snapshot().find(({ declaration }) => declaration.name === name);
  const [only] = metric?.series ?? [];
  return typeof only?.value === "number" ? only.value : 0;
}

/** Returns the rows of `t` and `nodes`, each with its writer's actor ID, as sorted strings. */
async function rowsOf(client: StoreClient): Promise<string[]> {
  const lines: string[] = [];
  for await (const event of client.changes({ from: null, tables: ["t", "nodes"] })) {
    if (event.kind === "caughtUp") break;
    if (event.kind !== "rows") continue;
    for (const { table, row, actorId } of event.rows) {
      const values = Object.entries(row ?? {}).map(
        ([column, value]) => `${column}=${String(value)}`,
      );
      lines.push(`${table} ${values.toSorted().join(" ")} by ${actorId}`);
    }
  }
  return lines.toSorted();
}

async function rowNames(client: StoreClient, actorId: string): Promise<void> {
  for await (const event of client.changes({ from: null, tables: ["nodes"] })) {
    if (event.kind !== "rows") continue;
    const mine = event.rows.findLast(({ key }) => key[0] === "loser");
    if (mine?.row?.["actor_id"] === actorId) return;
  }
}

function createEventLog() {
  const events: string[] = [];
  const waiting = new Set<() => void>();
  return {
    events,
    record: (event: string): void => {
      events.push(event);
      for (const look of waiting) look();
    },
    waitFor: (event: string): Promise<void> =>
      new Promise((resolve) => {
        const look = (): void => {
          if (!events.includes(event)) return;
          waiting.delete(look);
          resolve();
        };
        waiting.add(look);
        look();
      }),
  };
}

async function membersIn(node: string) {
  const store = await openStore(join(folder, `${node}.db`), node);
  const client = await StoreClient.connect(store.connect());
  const members = await client.loadMembers();
  client.close();
  await store.close();
  return members;
}

function openStore(path: string, nodeId: string): Promise<StoreThread> {
  const schema = new URL("schema/", import.meta.url);
  const own = readdirSync(schema)
    .filter((name) => name.endsWith(".sql"))
    .map((name) => ({ name, text: readFileSync(new URL(name, schema), "utf8") }));
  const text = "CREATE TABLE t (id INTEGER NOT NULL PRIMARY KEY, v TEXT NOT NULL DEFAULT '');";
  const schemaFiles = [...own, { name: "t.sql", text }];
  return startStore({
    path,
    extensionPath: crsqlitePath(),
    deadlinePath: sqlDeadlinePath(),
    nodeId,
    schemaFiles,
  });
}

async function writeCertificates(): Promise<void> {
  const nowMs = Date.now();
  const authority = await createCertificateAuthority({ nowMs });
  issuer = authority;
  const server = await issueServerCertificate(authority, { nowMs, addresses: ["127.0.0.1"] });
  const client = await issueClientCertificate(authority, { nowMs });
  const files = {
    "ca.pem": authority.certificatePem,
    "server.pem": server.certificatePem,
    "server.key": server.keyPem,
    "client.pem": client.certificatePem,
    "client.key": client.keyPem,
  };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(folder, name), text);
}

/** The parts of a replica's status that show whether a cluster has converged. */
interface ConvergenceState {
  readonly heads: string;
  readonly needs: number;
  readonly members: number;
}

function convergenceStateOf(replica: Replica): ConvergenceState {
  const status = replica.status() as {
    heads: Readonly<Record<string, number>>;
    needs: number;
    members: readonly { state: string }[];
  };
  const heads = Object.entries(status.heads).map(([actor, head]) => `${actor} ${head}`);
  const members = status.members.filter(({ state }) => state === "alive").length;
  return { heads: heads.toSorted().join("\n"), needs: status.needs, members };
}

/** Returns the actors of which the replica has versions. */
function headsOf(replica: Replica): string[] {
  return Object.keys((replica.status() as { heads: object }).heads);
}

/** Waits until no replica needs a version, all heads are equal and all members are alive. */
async function waitForConvergence(
  standings: () => readonly ConvergenceState[],
  signal: AbortSignal,
): Promise<void> {
  const isAgreed = (): boolean => {
    const all = standings();
    const heads = new Set(all.map((one) => one.heads));
    const isWhole = all.every(({ needs, members }) => needs === 0 && members === all.length - 1);
    return isWhole && heads.size === 1;
  };
  while (!isAgreed()) await setTimeout(25, undefined, { signal });
}
