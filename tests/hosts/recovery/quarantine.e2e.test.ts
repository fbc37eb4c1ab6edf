/**
 * Tests a change that stalls or crashes every thread that applies it, gossiped through a real
 * cluster. Each edge must keep serving from its current routing table, restart the table thread,
 * identify and quarantine the change, and keep using the row's previous value.
 *
 * One edge deadlocks on the row, one loops while it builds candidates for a batch, and one throws
 * an exception.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { afterAll, beforeAll, expect, test } from "vitest";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { until } from "../../support/request-fixture.ts";
import {
  Cluster,
  type HostOptions,
  type LogLine,
  type TestHost,
} from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { Traffic } from "../../support/traffic-fixture.ts";

const EDGES = ["at-row", "at-batch", "by-exception"] as const;
let cluster: Cluster;
let worker: TestHost;
let atRow: TestHost;
let actorId: string;
let poisonVersion = 0;

beforeAll(async () => {
  const edge = (name: string, at: string): HostOptions => ({
    name,
    kind: "edge",
    bootstrap: ["worker"],
    config: {
      fault: {
        enabled: true,
        stall_row: { table: "machines", column: "region", value: POISON, at },
      },
      watchdog: {
        allow_fault_injection: true,
        apply_ms: 1_000,
        jitter_ms: 0,
      },
    },
  });
  cluster = await Cluster.create([
    { name: "worker", kind: "worker" },
    edge("at-row", "deadlock"),
    edge("at-batch", "rebuild"),
    edge("by-exception", "throw"),
  ]);
  worker = cluster.host("worker");
  atRow = cluster.host("at-row");
  await cluster.start("worker", ...EDGES);
  for (const id of ["one", "two"]) {
    const machine = await cluster.startMachine(id);
    await worker.publish(`${id}.test`, machine);
  }
  for (const name of EDGES) {
    await cluster.host(name).routes("one.test", "one");
    await cluster.host(name).routes("two.test", "two");
  }
  actorId = (await worker.status()).actor;
});

afterAll(async () => {
  await cluster.close();
});

test("every edge quarantines the change and serves the previous row, without restarting or losing a request", async () => {
  const traffic = EDGES.map((name) => new Traffic(cluster.host(name)));
  await execute(
    "UPDATE machines SET region = 'moved' WHERE id = 'two'",
    `UPDATE machines SET region = '${POISON}' WHERE id = 'one'`,
  );
  poisonVersion = (await worker.status()).heads[actorId] ?? 0;
  for (const name of EDGES) {
    const edge = cluster.host(name);
    const held = await edge.logged("change-held");
    expect(held).toMatchObject({
      level: "error",
      id: "c1",
      actorId,
      version: poisonVersion,
      table: "machines",
      key: "one",
      app: "one",
    });
    // The other change in the same version is applied.
    await edge.serves("two.test", "moved");
    expect(await edge.regionOf("one.test")).toBe("test");
    expect(await edge.metric('patina_quarantine_holds{kind="change"}')).toBe(1);
    expect(edge.log.filter(({ event }) => event === "edge-bounced")).toEqual([]);
  }
  await Promise.all(traffic.map((one) => one.flows()));
  expect((await Promise.all(traffic.map((one) => one.stop()))).flat()).toEqual([]);
  // A failure while applying a single row terminates one thread. A failure in a batch terminates a
  // second thread, because the rows are retried one by one to identify the cause.
  expect(losses(atRow)).toEqual(["stall"]);
  expect(losses(cluster.host("by-exception"))).toEqual(["crash"]);
  expect(losses(cluster.host("at-batch"))).toEqual(["stall", "stall"]);
});

test("later changes reach the rebuilt routing table", async () => {
  await worker.put("/v1/hostnames/later.test", { app: "two" });
  for (const name of EDGES) await cluster.host(name).routes("later.test", "two");
});

test("a wait for the quarantined version gets 409, and a wait for a later version reports it", async () => {
  const wait = (version: number) => atRow.api("GET", `/v1/wait?version=${actorId}:${version}`);
  expect((await wait(poisonVersion)).status).toBe(409);
  const { text } = await wait(poisonVersion + 1);
  expect(JSON.parse(text)).toEqual({ reached: "table", quarantined: [poisonVersion] });
});

test("quarantine drop excludes a change permanently, and requires --yes", async () => {
  const { configFile } = cluster.host("at-batch");
  const drop = ["quarantine", "drop", "c1", "--config", configFile];
  const refused = await callPatina(drop);
  expect(refused).toMatchObject({ code: EXIT.config, stdout: "" });
  expect(refused.stderr).toContain("permanently excludes c1 from the routing table");
  expect(await callPatina([...drop, "--yes"])).toMatchObject({ code: EXIT.ok });
  const { stdout } = await callPatina(["quarantine", "list", "--config", configFile]);
  expect(stdout).toMatch(/^c1 .* dropped$/m);
  // The remaining tests use only the first edge.
  await Promise.all(["at-batch", "by-exception"].map((name) => cluster.host(name).end()));
});

test("a quarantine survives a restart, and the list shows its actor, version, table, key and app", async () => {
  atRow.signal("SIGTERM");
  expect(await atRow.ending()).toMatchObject({ code: 0 });
  const list = ["quarantine", "list", "--config", atRow.configFile];
  const offline = await callPatina(list);
  expect(offline.stderr).toContain("is not running");
  // From here on, the fault is an infinite loop instead of a deadlock.
  const config = readFileSync(atRow.configFile, "utf8");
  writeFileSync(atRow.configFile, config.replace('at = "deadlock"', 'at = "apply"'));
  const from = atRow.log.length;
  await cluster.start("at-row");
  // Until the replica has started, `list` reads from the file and `show` cannot reach the edge.
  await atRow.logged("replica-started", { from });
  const running = await callPatina(list);
  for (const { stdout } of [offline, running]) {
    expect(stdout).toMatch(
      new RegExp(`^c1 +held +machines one +app one +version ${poisonVersion} from ${actorId}`),
    );
  }
  const show = await callPatina(["quarantine", "show", "c1", "--config", atRow.configFile]);
  expect(JSON.parse(show.stdout)).toMatchObject({ previous: { id: "one", region: "test" } });
  const unknown = await callPatina(["quarantine", "show", "c9", "--config", atRow.configFile]);
  expect(unknown).toMatchObject({
    stderr: expect.stringContaining("no quarantine entry has the ID c9"),
  });
  expect(unknown.code).not.toBe(0);
  await atRow.routes("one.test", "one");
  await atRow.serves("one.test", "test");
});

test("a released change that still stalls is quarantined again with a higher stall count", async () => {
  const from = atRow.log.length;
  const released = await callPatina(["quarantine", "release", "c1", "--config", atRow.configFile]);
  expect(released).toMatchObject({ code: 0 });
  expect(await atRow.logged("hold-ended", { from })).toMatchObject({ why: "released" });
  const held = await atRow.logged("change-held", { from });
  expect(held).toMatchObject({ version: poisonVersion, key: "one", stalls: 2 });
  await atRow.logged("table-replaced", { from });
  expect(losses(atRow, from)).toEqual(["stall"]);
  const stalls = await callPatina(["stalls", "--config", atRow.configFile]);
  expect(stalls.stdout).toContain("table");
  await atRow.routes("one.test", "one");
});

test("a stalling change that stops a machine still takes effect, and does not stall again", async () => {
  const from = atRow.log.length;
  await execute("UPDATE machines SET state = 'stopped' WHERE id = 'one'");
  expect(await atRow.logged("origin-held", { from })).toMatchObject({ actorId });
  await atRow.refuses("one.test", 503);
  await atRow.logged("table-replaced", { from });
  await atRow.refuses("one.test", 503);
  expect(losses(atRow, from)).toHaveLength(1);
  // All changes from the replica that wrote the row are now quarantined, but those that stop
  // machines still take effect.
  await atRow.routes("two.test", "two");
  await execute("UPDATE machines SET state = 'stopped' WHERE id = 'two'");
  await atRow.refuses("two.test", 503);
  // The metric lags until the replacement table thread is running.
  await until("both machines are in the deny set", async () => {
    return (await atRow.metric("patina_quarantine_denied_machines")) === 2;
  });
});

test("a newer version of the row ends its quarantine once the replica that wrote it is released from quarantine", async () => {
  await until("the origin is quarantined", async () => {
    return (await atRow.metric('patina_quarantine_holds{kind="origin"}')) === 1;
  });
  const listed = await callPatina(["quarantine", "list", "--json", "--config", atRow.configFile]);
  const { origins } = JSON.parse(listed.stdout) as { origins: { id: string }[] };
  await execute("UPDATE machines SET state = 'started', region = 'mended' WHERE id = 'one'");
  const from = atRow.log.length;
  const id = origins[0]?.id ?? "";
  expect(
    await callPatina(["quarantine", "release", id, "--config", atRow.configFile]),
  ).toMatchObject({
    code: 0,
  });
  await atRow.serves("one.test", "mended");
  expect(await atRow.logged("hold-ended", { from })).toMatchObject({ why: "released" });
  await until("nothing is quarantined", async () => {
    return (await atRow.metric("patina_quarantine_holds")) === 0;
  });
  await atRow.routes("one.test", "one");
});

const POISON = "poison";

/** Runs the statements in one transaction, so that they share a version. */
async function execute(...statements: readonly string[]): Promise<void> {
  expect(await worker.api("POST", "/v1/transactions", statements)).toMatchObject({ status: 200 });
}

/** Returns the cause of each table thread termination. */
function losses(edge: TestHost, from = 0): unknown[] {
  const lines = edge.log.slice(from).filter(({ event }) => event === "table-lost");
  return lines.map((line: LogLine) => line["cause"]);
}
