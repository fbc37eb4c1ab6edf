/** Starts a copy of a secure worker host's directory next to the running original. */
import { cpSync, lstatSync } from "node:fs";
import { dirname } from "node:path";
import Database from "better-sqlite3";
import { expect, onTestFinished, test } from "vitest";
import { freePorts } from "../../bin/demo/ports.ts";
import { callPatina } from "../support/command-fixture.ts";
import { RelayHosts } from "../support/relay-hosts-fixture.ts";
import { awaitProblem } from "../support/remedy-fixture.ts";
import { send, until } from "../support/request-fixture.ts";

test("a clone that has the original's name changes neither its address nor its services", async () => {
  const hosts = await RelayHosts.create("worker");
  onTestFinished(() => hosts.close());
  await hosts.start("worker");
  await hosts.serve("worker");
  await hosts.supervisor("worker").end();
  cpSync(dirname(hosts.configFile("worker")), dirname(hosts.configFile("clone")), {
    recursive: true,
    filter: (path) => !lstatSync(path).isSocket(),
  });
  await hosts.start("worker");
  const before = readRows(hosts, "worker");

  const [gossip, api, metrics, relay] = await freePorts(4);
  const env = {
    PATINA__GOSSIP__ADDR: `127.0.0.1:${gossip}`,
    PATINA__API__ADDR: `127.0.0.1:${api}`,
    PATINA__TELEMETRY__PROMETHEUS__ADDR: `127.0.0.1:${metrics}`,
    PATINA__RELAY__PORT: String(relay),
  };
  await hosts.start("clone", { env });
  expect(hosts.count("clone", "node-name-copied")).toBe(1);
  await hosts.put("first", "hostnames/later.test", { app: "worker" });
  await until(
    "the clone follows the cluster",
    async () => (await send(api!, "/v1/hostnames/later.test")).status === 200,
  );
  await awaitProblem(hosts.configFile("first"), new RegExp(`the clone at 127.0.0.1:${gossip} `));
  await hosts.supervisor("clone").end();
  for (const host of ["clone", "first"]) expect(readRows(hosts, host)).toEqual(before);
  expect(await hosts.request("worker")).toBe("ok");
}, 300_000);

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

/** Returns the rows by which edges reach the worker host, from the database of `host`. */
function readRows({ platform }: RelayHosts, host: string): unknown[] {
  const database = new Database(platform.path(host, "patina.db"), { readonly: true });
  try {
    return [
      database.prepare("SELECT actor_id, address FROM nodes WHERE id = 'worker'").all(),
      database.prepare("SELECT address FROM services").all(),
    ];
  } finally {
    database.close();
  }
}
