/**
 * Tests that a cluster keeps serving while its databases are replaced: a rebuild after the tables
 * fill with bad rows, a restore from a checkpoint, and a tombstone collection. No request may fail.
 *
 * The full suite first runs a rebuild without the previous routing table, to show that requests
 * fail without it.
 */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { tableFileOf } from "#proxy/table-builder/saved-table/table-file.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { until } from "../../support/request-fixture.ts";
import type { Cluster, TestHost, TestMachine } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";
import { Traffic } from "../../support/traffic-fixture.ts";
import { HAS_IPV6, startServingCluster } from "./serving-cluster.ts";

let cluster: Cluster;
let hosts: readonly TestHost[];
let machines: readonly TestMachine[];

beforeAll(async () => {
  ({ cluster, hosts, machines } = await startServingCluster());
});

afterAll(async () => {
  await cluster.close();
});

test.skipIf(!HAS_IPV6)(
  "gossip, the API, HTTP, metrics and machines all work over IPv6",
  async () => {
    expect(machines[0]!.address).toMatch(/^\[::1\]:\d+$/);
    expect((await edge().request("one.test")).text).toBe("one");
    const { members } = await edge().status();
    expect(members.map(({ address }) => address)).toContain(`[::1]:${hosts[1]!.ports.gossip}`);
    await until(
      "the edge has no missing versions",
      async () => (await edge().status()).needs === 0,
    );
    expect(await edge().metric("patina_http_requests_total")).toBeGreaterThan(0);
  },
);

test.runIf(IS_FULL)(
  "if rebuild finish discards the previous routing table early, requests fail until hosts republish",
  async () => {
    await rebuild(edge(), 3);
    await expectFinishRefused();
    await edge().routes("one.test", "one");
    const finish = ["rebuild", "finish", "--yes", "--config", edge().configFile];
    expect(await callPatina(finish)).toMatchObject({ code: EXIT.ok });
    for (const { id } of machines) await edge().refuses(`${id}.test`, 404);
    for (const [at, machine] of machines.entries()) await rebuild(hosts[at]!, 3, machine);
    for (const { id } of machines) await edge().routes(`${id}.test`, id);
  },
);

test("a rebuild repairs tables full of bad rows without failing any request", async () => {
  const traffic = new Traffic(edge());
  await traffic.flows();
  await corruptRows();
  expect(await counts()).toEqual([202, 202, 202]);
  // The replacement process routes by the table that its predecessor saved.
  await until("the saved routing table has the bad rows", () => {
    return readFileSync(tableFileOf(edge().databaseFile), "utf8").includes("ghost-199");
  });
  const refused = await callPatina(["rebuild", "7", "--config", edge().configFile]);
  expect(refused.code).toBe(EXIT.config);
  expect(refused.stderr).toContain("all data must be published again");
  const from = edge().log.length;
  await rebuild(edge(), 7);
  await rebuild(hosts[0]!, 7, machines[0]);
  await traffic.flows();
  // Only one of two worker hosts has republished, so requests still use the previous routing table,
  // including its bad rows.
  expect(existsSync(`${edge().databaseFile}.rebuilding`)).toBe(true);
  await expectFinishRefused();
  await rebuild(hosts[1]!, 7, machines[1]);
  await edge().logged("rebuild-done", { from });
  for (const host of hosts) expect(existsSync(`${host.databaseFile}.rebuilding`)).toBe(false);
  await edge().refuses("ghost.test", 404);
  await traffic.flows();
  expect(await traffic.stop()).toEqual([]);
  await until("every replica has both machines", async () => {
    return (await counts()).every((count) => count === 2);
  });
  await edge().routes("two.test", "two");
  await until(
    "the settings from the file apply",
    async () => (await edge().request("two.test")).headers["x-app"] === "two",
  );
  // Repeating the command only republishes, which changes nothing.
  const again = await rebuild(hosts[0]!, 7, machines[0]);
  expect(again).toContain("already at generation 7");
  expect(again).toContain("one: no change");
});

// checkpoints.e2e.test.ts has a shorter version of this test.
test.runIf(IS_FULL)("restore replaces a running replica's database with a checkpoint", async () => {
  const worker = hosts[0]!;
  const file = join(cluster.folder, "checkpoint");
  const { configFile } = worker;
  expect(await callPatina(["backup", file, "--config", configFile])).toMatchObject({ code: 0 });
  const { actor } = await worker.status();
  const from = worker.log.length;
  const restore = ["restore", file, "--self-actor-id", "--config", configFile];
  const refused = await callPatina(restore);
  expect(refused.stderr).toContain("the old database will be kept");
  expect(refused.code).toBe(EXIT.config);
  // A damaged checkpoint must leave the replica unchanged.
  const damaged = `${file}-damaged`;
  writeFileSync(damaged, readFileSync(file).subarray(0, -1));
  const bad = await callPatina(["restore", damaged, "--yes", "--config", configFile]);
  expect(bad).toMatchObject({ code: EXIT.copyUnusable, stderr: expect.stringContaining(damaged) });
  expect(existsSync(`${worker.databaseFile}.next`)).toBe(false);
  expect((await worker.status()).actor).toBe(actor);
  const done = await callPatina([...restore, "--yes"]);
  expect(done).toMatchObject({ code: EXIT.ok });
  await worker.logged("database-replaced", { from });
  await until(
    "the replica has the same actor ID",
    async () => (await worker.status()).actor === actor,
  );
  // The replica rejects writes until it has recovered its own versions from its peers.
  await worker.logged("own-versions-settled", { from });
  expect(existsSync(`${worker.databaseFile}.before`)).toBe(true);
  await edge().routes("one.test", "one");
});

/** The first restore is rejected up front. The second fails later and is rolled back. */
const FAILED_RESTORES = [
  { how: "refused", from: (host: TestHost) => host.apiAddress, to: "127.0.0.1:1", events: [] },
  { how: "undone", from: () => "server.key", to: "none.key", events: ["database-put-back"] },
];

// upgrade.e2e.test.ts covers the rollback on an edge.
test.runIf(IS_FULL).each(FAILED_RESTORES)(
  "a restore that is $how changes nothing, either immediately or at the next startup",
  async (given) => {
    const worker = hosts[0]!;
    const { from, to, events } = given;
    const { configFile, databaseFile } = worker;
    const file = join(cluster.folder, `checkpoint-${to}`);
    expect(await callPatina(["backup", file, "--config", configFile])).toMatchObject({ code: 0 });
    expect((await worker.api("PUT", `/v1/apps/${to}`, { name: "later" })).status).toBe(200);
    const { actor } = await worker.status();
    const config = readFileSync(configFile, "utf8");
    const logged = worker.log.length;
    writeFileSync(configFile, config.replace(from(worker), to));
    const restored = await callPatina(["restore", file, "--yes", "--config", configFile]);
    writeFileSync(configFile, config);
    expect(restored).toMatchObject({ code: EXIT.upgradeFailed });
    for (const event of events) await worker.logged(event, { from: logged });
    expect(existsSync(`${databaseFile}.next`)).toBe(false);
    const pid = worker.edgePid();
    process.kill(pid, "SIGKILL");
    await until("the process has restarted", () => ![pid, null].includes(worker.childPid()));
    await until("the API responds", async () => (await worker.status()).actor === actor);
    expect((await worker.api("GET", `/v1/apps/${to}`)).status).toBe(200);
  },
);

// tombstone-collection.e2e and generation.sim have shorter versions of this test.
test.runIf(IS_FULL)(
  "patina collect purges tombstones across the cluster without failing any request",
  async () => {
    const traffic = new Traffic(edge());
    await traffic.flows();
    const worker = hosts[1]!;
    const ghosts = async (): Promise<number[]> => await counts("apps WHERE id = 'ghost'");
    await worker.api("POST", "/v1/transactions", ["INSERT INTO apps (id) VALUES ('ghost')"]);
    await until("all hosts have the row", async () =>
      (await ghosts()).every((count) => count === 1),
    );
    await worker.api("POST", "/v1/transactions", ["DELETE FROM apps WHERE id = 'ghost'"]);
    await until("no host has the row", async () => (await ghosts()).every((count) => count === 0));
    const horizon = join(cluster.folder, "horizon");
    const collect = async (host: TestHost, ...args: readonly string[]): Promise<string> => {
      const done = await callPatina(["collect", ...args, "--config", host.configFile]);
      const said = done.code === EXIT.ok ? "" : `${done.stderr}\n${host.tail()}`;
      expect({ code: done.code, said }).toEqual({ code: EXIT.ok, said: "" });
      return done.stdout;
    };
    const drawn = await collect(worker, "draw", horizon, "--older-than", "0");
    expect(drawn).toMatch(/[1-9]\d* rows deleted before .* generation 7/);
    await Promise.all(hosts.map(async (host) => await collect(host, "run", horizon, "--yes")));
    for (const host of hosts) {
      await until("the host has collected the tombstone", async () => {
        return (await host.metric("patina_store_tombstones_collected_total")) > 0;
      });
    }
    // A new row with the same key restarts its causal length (count of inserts and deletes) at 1,
    // and every replica must accept it.
    await worker.api("POST", "/v1/transactions", ["INSERT INTO apps (id) VALUES ('ghost')"]);
    await until("all hosts have the new row", async () =>
      (await ghosts()).every((count) => count === 1),
    );
    await hosts[0]!.publish("three.test", machines[0]!);
    await edge().routes("three.test", "one");
    expect(await traffic.stop()).toEqual([]);
    expect(await collect(worker, "run", horizon)).toContain("already at generation 8");
  },
);

/** Asserts that `rebuild finish` does not discard the previous routing table without `--yes`. */
async function expectFinishRefused(): Promise<void> {
  const refused = await callPatina(["rebuild", "finish", "--config", edge().configFile]);
  expect(refused.code).toBe(EXIT.config);
  expect(refused.stderr).toContain("only to the machines published so far");
}

function edge(): TestHost {
  return hosts[2]!;
}

/**
 * Corrupts the cluster's data: adds 200 machines that do not exist and writes wrong values to the
 * real rows.
 */
async function corruptRows(): Promise<void> {
  const numbers = Array.from({ length: 200 }, (_, at) => at);
  const statements = [
    "UPDATE machines SET region = 'nowhere'",
    "UPDATE apps SET name = 'rubbish'",
    "INSERT INTO apps (id, name) VALUES ('ghost', 'ghost')",
    "INSERT INTO hostnames (hostname, app_id) VALUES ('ghost.test', 'ghost')",
    ...numbers.map((at) => `INSERT INTO machines (id, app_id) VALUES ('ghost-${at}', 'ghost')`),
  ];
  const { status, text } = await hosts[0]!.api("POST", "/v1/transactions", statements);
  expect({ status, text }).toMatchObject({ status: 200 });
  await until("all hosts have the bad rows", async () =>
    (await counts()).every((count) => count === 202),
  );
}

async function counts(rows = "machines"): Promise<number[]> {
  return await Promise.all(
    hosts.map(async (host) => {
      const sql = `SELECT count(*) FROM ${rows}`;
      const { text } = await host.api("POST", "/v1/queries", sql).catch(() => ({ text: "" }));
      return Number(/"row":\[1,\[(\d+)\]\]/.exec(text)?.[1] ?? -1);
    }),
  );
}

async function rebuild(host: TestHost, generation: number, machine?: TestMachine): Promise<string> {
  const flags: string[] = [];
  if (machine !== undefined) {
    const { id } = machine;
    const file = join(host.folder, "truth.json");
    const truth = {
      apps: [{ id, name: id, settings: { response_headers: { "x-app": id } } }],
      hostnames: [{ id: `${id}.test`, app: id }],
      machines: [{ id, ...(machine.document(id) as object) }],
    };
    writeFileSync(file, JSON.stringify(truth));
    flags.push("--from", file);
  }
  const args = ["rebuild", `${generation}`, "--yes", "--config", host.configFile, ...flags];
  const { code, stdout, stderr } = await callPatina(args);
  // The cause of a failure is only in the host's log.
  const said = code === EXIT.ok ? "" : `${stderr}\n${host.tail()}`;
  expect({ code, said }).toEqual({ code: EXIT.ok, said: "" });
  return stdout;
}
