/** Tests the admin commands against a running worker host and edge. */
import { existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { stringify } from "smol-toml";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { sendAdminRequest } from "#replica/admin/admin-client.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { ROOT } from "../../support/source-tree.ts";
import { until } from "../../support/request-fixture.ts";
import { callPatina, type CommandOutcome } from "../../support/command-fixture.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { runPatina } from "../../support/process-fixture.ts";

let cluster: Cluster;
let worker: TestHost;
let edge: TestHost;

beforeAll(async () => {
  const schema = { db: { path: "./patina.db", schema_paths: ["./schema.sql"] } };
  cluster = await Cluster.create([
    { name: "worker", kind: "worker", config: schema },
    { name: "edge", kind: "edge", bootstrap: ["worker"] },
  ]);
  worker = cluster.host("worker");
  edge = cluster.host("edge");
  writeFileSync(join(worker.folder, "schema.sql"), NOTES);
  await cluster.start("worker", "edge");
  await until("the two hosts see each other as alive", async () => {
    const all = [await worker.status(), await edge.status()];
    return all.every(({ members }) => members.some(({ state }) => state === "alive"));
  });
});

afterAll(async () => {
  await cluster.close();
});

describe("cluster", () => {
  test("members and membership-states print Corrosion's output format", async () => {
    const members = valuesOf(await runAdminCommand(worker, "cluster", "members"));
    expect(members).toEqual([
      {
        id: expect.any(String),
        state: expect.objectContaining({ addr: edge.gossip, cluster_id: 0, member_id: null }),
        rtts: expect.any(Array),
      },
    ]);
    expect(valuesOf(await runAdminCommand(worker, "cluster", "membership-states"))).toEqual([
      {
        id: expect.objectContaining({ addr: edge.gossip }),
        incarnation: expect.any(Number),
        state: "Alive",
      },
    ]);
  });

  test("rejoin renews the replica's identity, and the peer receives the new one", async () => {
    const stampOf = async (): Promise<unknown> => {
      const [state] = await valuesAt(edge, { Cluster: "MembershipStates" });
      return (state as { id: { ts: string } }).id.ts;
    };
    const before = await stampOf();
    expect((await runAdminCommand(worker, "cluster", "rejoin")).stderr).toContain(
      "renewed identity",
    );
    await until("the peer has the new identity", async () => (await stampOf()) !== before);
  });

  test("set-id changes the cluster ID, which survives a restart, and setting it back rejoins the cluster", async () => {
    const refused = await runAdminCommand(edge, "cluster", "set-id", "9");
    expect(refused.code).toBe(EXIT.config);
    expect(refused.stderr).toContain("removes the replica from its cluster");
    expect((await runAdminCommand(edge, "cluster", "set-id", "9", "--yes")).code).toBe(EXIT.ok);
    const clusterOfEdge = async (): Promise<unknown> => {
      const [member] = await valuesAt(worker, { Cluster: "Members" });
      return (member as { state: { cluster_id: number } } | undefined)?.state.cluster_id;
    };
    await until(
      "the worker sees the edge's new cluster ID",
      async () => (await clusterOfEdge()) === 9,
    );
    await stop(edge);
    // The edge cannot become ready until its ID is set back, because no peer has the new ID.
    edge.start();
    await until("the edge has kept the new cluster ID", async () => (await clusterOfEdge()) === 9);
    await runAdminCommand(edge, "cluster", "set-id", "0", "--yes");
    await edge.ready();
    await until(
      "the worker sees the edge's original cluster ID",
      async () => (await clusterOfEdge()) === 0,
    );
    expect((await runAdminCommand(edge, "cluster", "set-id", "65536")).stderr).toContain(
      "0 to 65535",
    );
  });
});

describe("sync and actor", () => {
  test("sync generate reports each actor's highest version and no missing versions", async () => {
    const [state] = valuesOf(await runAdminCommand(worker, "sync", "generate"));
    const { actor } = await worker.status();
    expect(state).toMatchObject({ actor_id: actor, need: {}, partial_need: {} });
    expect((state as { heads: Record<string, number> }).heads[actor]).toBeGreaterThan(0);
  });

  test("check-bookie-consistency and reconcile-gaps succeed on a consistent database", async () => {
    const ending = await runAdminCommand(edge, "sync", "check-bookie-consistency");
    expect(ending.code).toBe(EXIT.ok);
    expect(valuesOf(ending)).toMatchObject([{ ok: true, findings: [], db_actors: 2 }]);
    expect((await runAdminCommand(edge, "sync", "reconcile-gaps")).code).toBe(EXIT.ok);
  });

  test("actor version distinguishes a current version, an unknown version and an unknown actor", async () => {
    const { actor } = await worker.status();
    expect(valuesOf(await runAdminCommand(edge, "actor", "version", actor, "1"))).toEqual([
      { current: { db_version: 1, last_seq: expect.any(Number) } },
    ]);
    expect(valuesOf(await runAdminCommand(edge, "actor", "version", actor, "99999"))).toEqual([
      null,
    ]);
    const nobody = "00000000-0000-4000-8000-000000000000";
    expect(lineOf(await runAdminCommand(edge, "actor", "version", nobody, "1"))).toContain(
      "unknown actor",
    );
    expect((await runAdminCommand(edge, "actor", "version", "no one", "1")).stderr).toContain(
      "Expected a UUID",
    );
    const merge = await runAdminCommand(
      edge,
      "sync",
      "process-buffered-changes",
      actor,
      "1",
      "--chunk-size",
      "9",
    );
    expect(merge.stderr.split("\n").filter((line) => line.startsWith("patina: "))).toEqual([
      expect.stringContaining("--chunk-size has no effect"),
      expect.stringContaining("nothing is buffered"),
    ]);
  });
});

test("a second process on the same database exits with code 5 and does not disturb the running replica", async () => {
  // This must run before any machine is published. An edge that finds machines in a database starts
  // serving them before it locks the database.
  const inForce = join(worker.folder, "state", "effective-config.json");
  const before = readFileSync(inForce, "utf8");
  const start = ["run", "--config", edge.configFile, "--set", `db.path=${worker.databaseFile}`];
  // The second process also shares the replica's state directory, unless it is given another.
  const beside = await callPatina(start);
  const listeners = ["proxy.http", "api.addr", "gossip.addr", "telemetry.prometheus.addr"];
  const ports = listeners.map((key) => `${key}=127.0.0.1:0`);
  const elsewhere = [`watchdog.state_folder=${cluster.folder}/elsewhere`, ...ports];
  const alone = await runPatina([...start, ...elsewhere]);
  for (const { code, stderr } of [beside, alone]) {
    expect(code).toBe(EXIT.storeLocked);
    const failures = stderr
      .split("\n")
      .filter((line) => !/^$|^\{"level":"(?:info|warn)"/.test(line));
    expect(failures).toEqual([expect.stringContaining(worker.databaseFile)]);
  }
  expect(readFileSync(inForce, "utf8")).toBe(before);
  expect(readFileSync(join(worker.folder, "patina.node-name"), "utf8")).toBe("worker\n");
  expect((await worker.api("GET", "/v1/status")).status).toBe(200);
});

test("reload creates new tables and rejects an invalid schema file", async () => {
  writeFileSync(join(worker.folder, "schema.sql"), `${NOTES}${MORE}`);
  expect((await runAdminCommand(worker, "reload")).stderr).toContain("1 tables created");
  const insert = "INSERT INTO more (id) VALUES ('x')";
  expect((await runAdminCommand(worker, "exec", insert)).stdout).toMatch(/^Rows affected: 1/);
  writeFileSync(join(worker.folder, "schema.sql"), `${NOTES}CREATE TABLE bad (x);`);
  const refused = await runAdminCommand(worker, "reload");
  expect(refused.code).toBe(EXIT.refused);
  expect(lineOf(refused)).toContain("bad");
  writeFileSync(join(worker.folder, "schema.sql"), `${NOTES}${MORE}`);
});

test("SIGHUP reloads the schema and logs the outcome", async () => {
  const said = (event: string, text: string) => (): Promise<boolean> =>
    Promise.resolve(
      worker.log.some((line) => line.event === event && String(line["msg"]).includes(text)),
    );
  writeFileSync(join(worker.folder, "schema.sql"), `${NOTES}${MORE}CREATE TABLE bad (\n x);`);
  worker.signal("SIGHUP");
  await until("the schema is rejected", said("schema-not-reloaded", "schema.sql:3: table"));
  const last = "CREATE TABLE last (id TEXT NOT NULL PRIMARY KEY);\n";
  writeFileSync(join(worker.folder, "schema.sql"), `${NOTES}${MORE}${last}`);
  worker.signal("SIGHUP");
  await until("the schema is reloaded", said("schema-reloaded", "1 tables created"));
  const insert = "INSERT INTO last (id) VALUES ('x')";
  expect((await runAdminCommand(worker, "exec", insert)).stdout).toMatch(/^Rows affected: 1/);
});

test("schema plan and schema apply work on a running replica, and one invalid file rejects all files", async () => {
  const file = join(cluster.folder, "planned.sql");
  const planned = "CREATE TABLE planned (id TEXT NOT NULL PRIMARY KEY, v);";
  writeFileSync(file, planned);
  const plan = await runAdminCommand(worker, "schema", "plan", file);
  expect(plan.code).toBe(EXIT.ok);
  expect(plan.stdout).toMatch(/^planned {2}\(.*planned\.sql:1\)\n {2}CREATE TABLE planned/);
  expect((await runAdminCommand(worker, "query", "SELECT id FROM planned")).code).not.toBe(EXIT.ok);
  expect((await runAdminCommand(worker, "schema", "apply", file)).stdout).toContain(
    "1 tables created",
  );
  const insert = "INSERT INTO planned (id) VALUES ('x')";
  expect((await runAdminCommand(worker, "exec", insert)).stdout).toMatch(/^Rows affected: 1/);
  const second = join(cluster.folder, "second.sql");
  writeFileSync(second, "CREATE TABLE second (id TEXT NOT NULL PRIMARY KEY);\n");
  writeFileSync(file, "\nCREATE TABLE planned (id TEXT NOT NULL PRIMARY KEY,\n v INTEGER);");
  const refused = await runAdminCommand(worker, "schema", "apply", second, file);
  expect(refused.code).toBe(EXIT.config);
  expect(lineOf(refused)).toMatch(/planned\.sql:3: table "planned": .*"v" cannot be changed/);
  expect((await runAdminCommand(worker, "query", "SELECT id FROM second")).code).not.toBe(EXIT.ok);
  const nowhere = ["--admin-path", join(cluster.folder, "nobody.sock")];
  expect((await runAdminCommand(worker, ...nowhere, "schema", "apply", second)).code).toBe(
    EXIT.storeLocked,
  );
});

test("subs list and subs info show a subscription by hash or ID, with Corrosion's field names", async () => {
  expect(valuesOf(await runAdminCommand(worker, "subs", "list"))).toEqual([[]]);
  const aborter = new AbortController();
  const response = await fetch(`http://${worker.apiAddress}/v1/subscriptions`, {
    method: "POST",
    headers: { ...worker.authorization, "content-type": "application/json" },
    body: JSON.stringify("SELECT id,\n  text\nFROM notes"),
    signal: aborter.signal,
  });
  const id = response.headers.get("corro-query-id") ?? "";
  const hash = response.headers.get("corro-query-hash") ?? "";
  const common = { id, hash, ms_per_sec_cost: 0, readers: 1 };
  expect(valuesOf(await runAdminCommand(worker, "subs", "list"))).toEqual([
    [{ ...common, sql: "SELECT id, text FROM notes" }],
  ]);
  const info = {
    ...common,
    path: join(worker.folder, "subscriptions", id.replaceAll("-", "")),
    last_change_id: 0,
    original_query: "SELECT id, text FROM notes",
    statements: [{ notes: expect.stringMatching(/^SELECT id[^]*WHERE .*"id" IN \(\?\)/) }],
  };
  expect(valuesOf(await runAdminCommand(worker, "subs", "info", "--hash", hash))).toEqual([info]);
  expect(valuesOf(await runAdminCommand(worker, "subs", "info", "--id", id))).toEqual([info]);
  expect(lineOf(await runAdminCommand(worker, "subs", "info", "--hash", "0".repeat(16)))).toContain(
    "unknown",
  );
  expect(lineOf(await runAdminCommand(worker, "subs", "info"))).toContain("specify hash or id");
  aborter.abort();
});

test("log set and log reset change the log level of a running replica", async () => {
  expect((await runAdminCommand(worker, "log", "set", "debug")).code).toBe(EXIT.ok);
  await until("a debug line is logged", async () => {
    await runAdminCommand(worker, "status");
    return worker.log.some(({ level }) => level === "debug");
  });
  expect((await runAdminCommand(worker, "log", "reset")).code).toBe(EXIT.ok);
  expect(lineOf(await runAdminCommand(worker, "log", "set", "loud"))).toContain(
    "does not contain a log level",
  );
});

test("status prints a summary, and status --json prints the full status", async () => {
  const text = (await runAdminCommand(worker, "status")).stdout;
  expect(text).toMatch(/^actor {4}[0-9a-f-]{36} {2}incarnation \d+\n/);
  expect(text).toContain("needs    nothing");
  expect(text).toMatch(new RegExp(`${edge.gossip} +alive .* edge \\(test\\)\n`));
  const value = JSON.parse((await runAdminCommand(worker, "status", "--json")).stdout) as object;
  expect(value).toMatchObject({ gossip: worker.gossip, store: { queued: expect.any(Number) } });
});

test("routes and explain show an edge's routing, and routes fails on an agent", async () => {
  await worker.api("PUT", "/v1/apps/shop", { name: "Shop" });
  await worker.api("PUT", "/v1/hostnames/shop.test", { app: "shop" });
  for (const [id, state] of [
    ["one", "started"],
    ["two", "stopped"],
  ]) {
    await worker.api("PUT", `/v1/machines/${id}`, {
      app: "shop",
      region: "test",
      state,
      services: [{ name: "web", address: "127.0.0.1:9", protocol: "http", soft_limit: 5 }],
      checks: [],
    });
  }
  await until("the route is listed", async () =>
    /nearest one/.test((await runAdminCommand(edge, "routes")).stdout),
  );
  expect((await runAdminCommand(edge, "routes")).stdout).toMatch(
    /^shop\.test {2}shop {2}1 taking traffic {2}1 excluded {2}nearest one \(test, [\d.]+ ms\)\n$/,
  );
  const explained = await runAdminCommand(edge, "explain", "SHOP.test:80");
  expect(explained.stdout).toMatch(
    /1\. {2}one\/web {2}127\.0\.0\.1:9 .*0 in flight \(soft limit 5, hard limit none\)/,
  );
  expect(explained.stdout).toContain('two/web  the machine\'s state is "stopped"');
  expect((await runAdminCommand(edge, "explain", "nobody.test")).stdout).toContain("no app");
  // The edge must not route customer traffic to its own API or metrics listener.
  const ports = [edge.ports.api, edge.metricsPort, edge.httpPort];
  const addresses = ports.map((port) => `127.0.0.1:${port}`);
  const services = addresses.map((address, at) => ({ name: `s${at}`, address }));
  await worker.put("/v1/hostnames/self.test", { app: "self", service: "s0" });
  await worker.put("/v1/hostnames/metrics.test", { app: "self", service: "s1" });
  await worker.put("/v1/machines/self", {
    app: "self",
    region: "test",
    state: "started",
    services,
  });
  expect((await edge.logged("machine-is-edge"))["service"]).toMatch(/^self\/s\d@127/);
  expect((await edge.request("self.test", "/v1/health")).status).toBe(503);
  expect((await edge.request("metrics.test", "/metrics")).status).toBe(503);
  expect((await runAdminCommand(edge, "explain", "self.test")).stdout).toContain(
    `self/s0  "${addresses[0]}" is this edge's own API listener and cannot be used as an upstream`,
  );
  await worker.api("DELETE", "/v1/hostnames/self.test");
  await worker.api("DELETE", "/v1/hostnames/metrics.test");
  // Insert more hostnames than fit in one page of an admin socket response.
  const others = `WITH RECURSIVE counted(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM counted WHERE n < 2100)
    INSERT INTO hostnames (hostname, app_id) SELECT n || '.test', 'empty' FROM counted`;
  expect((await runAdminCommand(worker, "exec", others)).code).toBe(EXIT.ok);
  const allOf = async (): Promise<string[]> => {
    const { stdout } = await runAdminCommand(edge, "routes", "--limit", "0");
    return stdout.trim().split("\n");
  };
  await until("all hostnames are listed", async () => (await allOf()).length === 2101);
  expect(new Set((await allOf()).map((line) => line.split(" ")[0])).size).toBe(2101);
  const some = await runAdminCommand(edge, "routes", "--limit", "1500");
  expect([some.stdout.trim().split("\n").length, some.stderr]).toEqual([
    1500,
    expect.stringContaining("1500 of 2101 hostnames; use --limit 0 to list all"),
  ]);
  expect((await runAdminCommand(edge, "explain", "7.test")).stdout).toMatch(
    /no machines for empty,.*\n.*publish/,
  );
  expect(lineOf(await runAdminCommand(worker, "routes"))).toContain("has no routing table");
  // An agent does not route, but it can still quarantine changesets.
  expect((await runAdminCommand(worker, "quarantine", "list")).stderr).toBe(
    "nothing is in quarantine\n",
  );
  expect(lineOf(await runAdminCommand(worker, "quarantine", "release", "s1"))).toContain(
    "no quarantine entry has the ID s1",
  );
});

test("debug decode prints a captured message as JSON and rejects invalid input", async () => {
  const [vector] = JSON.parse(readFileSync(join(ROOT, "tests/vectors/swim.json"), "utf8")) as {
    hex: string;
    decoded: unknown;
  }[];
  const { hex, decoded } = vector!;
  const shown = await runPatina(["debug", "decode", "swim", "-"], { stdin: `${hex}\n` });
  expect(JSON.parse(shown.stdout)).toEqual(decoded);
  expect((await callPatina(["debug", "decode", "sync", hex])).code).toBe(EXIT.config);
  expect(lineOf(await callPatina(["debug", "decode", "swim", "xyz"]))).toContain("hexadecimal");
});

test("plumtree stats fails when Plumtree is not in use, and reload-dicts succeeds", async () => {
  expect(lineOf(await runAdminCommand(worker, "plumtree", "stats"))).toContain(
    "the gossip broadcast method",
  );
  expect((await runAdminCommand(worker, "reload-dicts")).code).toBe(EXIT.ok);
});

test("the admin socket has mode 0600, and a missing socket is reported as unreachable", async () => {
  const socket = join(worker.folder, "state", "admin.sock");
  expect(statSync(socket).mode & 0o777).toBe(0o600);
  const nowhere = ["--admin-path", join(cluster.folder, "nobody.sock")];
  const ending = await callPatina([...nowhere, "cluster", "members"]);
  expect(ending.code).toBe(EXIT.unreachable);
  expect(lineOf(ending)).toMatch(/^patina: .*nobody\.sock: .*--admin-path/);
});

test("a backup of a running replica can be restored, given a new schema offline, and started as a new actor", async () => {
  const file = join(cluster.folder, "worker.backup");
  const taken = await runAdminCommand(worker, "backup", file);
  expect(taken).toMatchObject({ code: EXIT.ok, stdout: expect.stringContaining("bytes") });
  expect((await runAdminCommand(worker, "backup", file)).code).not.toBe(EXIT.ok);
  const plain = join(cluster.folder, "worker.db");
  expect((await runAdminCommand(worker, "backup", plain)).code).toBe(EXIT.ok);
  expect(readFileSync(plain, "latin1")).toMatch(/^SQLite format 3\0/);
  // With only --db-path, the command cannot ask the running replica to release the database.
  const refused = await callPatina(["--db-path", worker.databaseFile, "restore", file, "--yes"]);
  expect(refused.code).toBe(EXIT.storeLocked);
  const { actor } = await worker.status();
  await stop(worker);
  expect(existsSync(join(worker.folder, "state", "admin.sock"))).toBe(false);
  const kept = join(worker.folder, "subscriptions", "0".repeat(32));
  mkdirSync(kept, { recursive: true });
  const unasked = await runAdminCommand(worker, "restore", file);
  expect(unasked.code).toBe(EXIT.config);
  expect(lineOf(unasked)).toContain("--yes");
  expect(unasked.stderr).toMatch(
    /^this replaces the database .* with .*worker\.backup \(taken at /,
  );
  const restored = await runAdminCommand(worker, "restore", file, "--yes");
  expect(restored).toMatchObject({ code: EXIT.ok, stdout: expect.stringContaining("as actor") });
  expect(existsSync(kept)).toBe(false);
  const schema = join(cluster.folder, "third.sql");
  writeFileSync(schema, "CREATE TABLE third (id TEXT NOT NULL PRIMARY KEY);\n");
  expect((await runAdminCommand(worker, "schema", "apply", schema)).stdout).toContain(
    "1 tables created",
  );
  await cluster.start("worker");
  expect((await runAdminCommand(worker, "query", "SELECT id FROM third")).code).toBe(EXIT.ok);
  const status = await worker.status();
  expect(status.actor).not.toBe(actor);
  expect(status.heads[actor]).toBeGreaterThan(0);
  expect((await runAdminCommand(worker, "query", "SELECT id FROM apps")).stdout).toBe("shop\n");
});

test("check accepts an unmodified Corrosion config file and warns about each ignored key", async () => {
  const file = join(cluster.folder, "corrosion.toml");
  const folder = join(cluster.folder, "corrosion");
  const config = {
    db: { path: `${folder}/corrosion.db`, schema_paths: [], cache_size_kib: -1_048_576 },
    gossip: { addr: "127.0.0.1:0", bootstrap: [], plaintext: true, disable_gso: true },
    api: { bind_addr: ["127.0.0.1:0"], pg: { addr: "127.0.0.1:0" } },
    admin: { uds_path: `${folder}/admin.sock` },
    perf: { apply_channel_len: 2048, apply_queue_timeout: 10 },
    telemetry: { prometheus: { addr: "127.0.0.1:0" } },
    log: { format: "json", colors: false },
  };
  writeFileSync(file, stringify(config));
  const checked = await callPatina(["-c", file, "check"]);
  expect(checked.code).toBe(EXIT.ok);
  const warned = checked.stderr.split("\n").filter((line) => line.includes("Corrosion key"));
  const keys = warned.map((line) => /: ([a-z._-]+): Corrosion key/.exec(line)?.[1] ?? "");
  expect(keys.toSorted((one, other) => (one < other ? -1 : 1))).toEqual([
    "api.pg",
    "db.cache_size_kib",
    "gossip.disable_gso",
    "log.colors",
    "log.format",
    "perf.apply_channel_len",
    "perf.apply_queue_timeout",
  ]);
  expect(JSON.parse(checked.stdout)).toMatchObject({
    api: { addr: ["127.0.0.1:0"] },
    admin: { path: `${folder}/admin.sock` },
    gossip: { plaintext: true },
  });
  const unknown = join(cluster.folder, "unknown.toml");
  writeFileSync(unknown, `${readFileSync(file, "utf8")}\n[gosip]\naddr = "x"\n`);
  const refused = await callPatina(["--config", unknown, "check"]);
  expect(refused.code).toBe(EXIT.config);
  expect(lineOf(refused)).toContain("gosip: unknown key");
  const taken = await callPatina(["check", "--agent", "--config", unknown]);
  expect(taken.code).toBe(EXIT.ok);
  expect(taken.stderr).toContain("gosip: unknown key, ignored");
});

/** Runs a command with a host's config file. The flag comes before the command, as in Corrosion. */
async function runAdminCommand(
  host: TestHost,
  ...args: readonly string[]
): Promise<CommandOutcome> {
  return await callPatina(["-c", host.configFile, ...args]);
}

/**
 * Sends a command directly to a host's admin socket. For polling, this is cheaper than running the
 * CLI.
 */
async function valuesAt(host: TestHost, command: unknown): Promise<unknown[]> {
  const values: unknown[] = [];
  const path = join(host.folder, "state", "admin.sock");
  for await (const reply of sendAdminRequest({ path }, command)) {
    if (reply.kind === "json") values.push(reply.value);
  }
  return values;
}

/** Shuts a host down gracefully. */
async function stop(host: TestHost): Promise<void> {
  host.signal("SIGTERM");
  expect((await host.ending()).code).toBe(EXIT.ok);
}

/** Parses the sequence of JSON values that a command printed. */
function valuesOf(ending: CommandOutcome): unknown[] {
  return ending.stdout
    .split(/\n(?=[{["\dn])/)
    .filter((text) => text.trim() !== "")
    .map((text) => JSON.parse(text) as unknown);
}

function lineOf(ending: CommandOutcome): string {
  const lines = ending.stderr.split("\n").filter((line) => line.startsWith("patina: "));
  expect(lines).toHaveLength(1);
  return lines[0] ?? "";
}

const NOTES = "CREATE TABLE notes (id TEXT NOT NULL PRIMARY KEY, text TEXT);\n";
const MORE = "CREATE TABLE more (id TEXT NOT NULL PRIMARY KEY, text TEXT);\n";
