/** Starts a copy of a secure worker host's directory next to the original. */
import { cpSync, lstatSync } from "node:fs";
import Database from "better-sqlite3";
import { expect, onTestFinished, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { Platform } from "../../support/enrollment-fixture.ts";
import { RelayHosts } from "../../support/relay-hosts-fixture.ts";
import { awaitProblem } from "../../support/remedy-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";

test("a clone that has the original's name changes neither its address nor its services", async () => {
  const hosts = await RelayHosts.create("worker");
  onTestFinished(() => hosts.close());
  await hosts.start("worker");
  await hosts.serve("worker");
  await hosts.supervisor("worker").end();
  copyWorker(hosts.platform);
  await hosts.start("worker");
  const before = readRows(hosts, "worker");

  const { gossip, api, env } = await otherPorts();
  await hosts.start("clone", { env });
  expect(hosts.count("clone", "node-name-copied")).toBe(1);
  await hosts.put("first", "hostnames/later.test", { app: "worker" });
  const headers = { authorization: `Bearer ${hosts.platform.adminToken("clone")}` };
  await until(
    "the clone follows the cluster",
    async () => (await send(api, "/v1/hostnames/later.test", { headers })).status === 200,
  );
  const write = await send(api, "/v1/machines/worker", { method: "DELETE", headers });
  expect([write.status, JSON.parse(write.text).code]).toEqual([409, "STORE_COPY"]);
  await awaitProblem(hosts.configFile("first"), new RegExp(`the clone at 127.0.0.1:${gossip} `));
  await hosts.supervisor("clone").end();
  for (const host of ["clone", "first"]) expect(readRows(hosts, host)).toEqual(before);
  expect(await hosts.request("worker")).toBe("ok");
}, 300_000);

test("the remaining host gets the services when one of two copies at one IP address stops", async () => {
  const hosts = await RelayHosts.create("worker");
  onTestFinished(() => hosts.close());
  await hosts.start("worker");
  await hosts.serve("worker");
  await hosts.supervisor("worker").end();
  copyWorker(hosts.platform);
  const { gossip, env } = await otherPorts();
  await hosts.start("clone", { env });
  const leadsToCopy = (): boolean =>
    JSON.stringify(readRows(hosts, "first")[1]).includes(`@127.0.0.1:${gossip}"`);
  await until("the services lead to the moved host", leadsToCopy);

  await hosts.start("worker");
  // The hosts compare their names once a minute.
  const hasReported = (host: string): boolean => hosts.count(host, "node-name-conflict") > 0;
  await until("both report the conflict", () => ["worker", "clone"].every(hasReported), 240_000);
  // The old computer overwrites the services only if it has synced before its relay starts.
  const hasCopyWon = leadsToCopy();
  await hosts.supervisor(hasCopyWon ? "clone" : "worker").end();
  await until("the services lead to the remaining host", () => leadsToCopy() !== hasCopyWon);
  await until("the edge serves the app", async () => (await hosts.request("worker")) === "ok");
}, 600_000);

test("a host keeps its certificate after a copy has joined from another address", async () => {
  await using platform = await Platform.create();
  const token = await platform.token();
  await platform.join("worker", token, "--addr", "127.0.0.2");
  copyWorker(platform);
  const join = ["join", token, "--name", "worker", "--addr"];
  await platform.succeed("clone", ...join, "127.0.0.3");
  const before = platform.read("worker", "tls/server.pem");

  const { code, stderr } = await platform.run("worker", "tls", "renew");
  expect(code).not.toBe(0);
  expect(stderr).toContain("the signer has recorded the address 127.0.0.3 for worker");
  expect(platform.read("worker", "tls/server.pem")).toBe(before);

  await platform.succeed("worker", ...join, "127.0.0.2");
  await platform.succeed("worker", "tls", "renew");
});

test("patina check rejects a name that differs from the relay's certificate", async () => {
  const hosts = await RelayHosts.create("worker", "restricted");
  onTestFinished(() => hosts.close());
  for (const host of ["worker", "restricted"]) {
    const check = ["check", "--agent", "--config", hosts.configFile(host)];
    expect(await callPatina(check)).toMatchObject({ code: 0 });
    const { code, stderr } = await callPatina([...check, "--set", "replica.node=other"]);
    expect(code).not.toBe(0);
    expect(stderr).toMatch(new RegExp(`replica.node is other, but .* is for ${host};`));
  }
}, 300_000);

/** Copies the directory of the stopped host `worker` to the host `clone`. */
function copyWorker(platform: Platform): void {
  cpSync(platform.path("worker", ".."), platform.path("clone", ".."), {
    recursive: true,
    filter: (path) => !lstatSync(path).isSocket(),
  });
}

/** Returns the environment with which a copy runs on the original's IP address. */
async function otherPorts() {
  const [gossip = 0, api = 0, metrics, relay] = await freePorts(4);
  const env = {
    PATINA__GOSSIP__ADDR: `127.0.0.1:${gossip}`,
    PATINA__API__ADDR: `127.0.0.1:${api}`,
    PATINA__TELEMETRY__PROMETHEUS__ADDR: `127.0.0.1:${metrics}`,
    PATINA__RELAY__PORT: String(relay),
  };
  return { gossip, api, env };
}

/** Returns the rows by which edges reach the worker host, from the database of `host`. */
function readRows(hosts: RelayHosts, host: string): unknown[] {
  return [
    select(hosts, host, "SELECT actor_id, address FROM nodes WHERE id = 'worker'"),
    select(hosts, host, "SELECT address FROM services"),
  ];
}

function select({ platform }: RelayHosts, host: string, sql: string): unknown[] {
  const database = new Database(platform.path(host, "patina.db"), { readonly: true });
  try {
    return database.prepare(sql).all();
  } finally {
    database.close();
  }
}
