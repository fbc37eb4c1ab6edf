/** Moves hosts from 127.0.0.1 to 127.0.0.2 as the manual describes, and then starts their old disks. */
import { cpSync, lstatSync, readFileSync, writeFileSync } from "node:fs";
import Database from "better-sqlite3";
import { expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { RelayHosts, WAIT_MS } from "../../support/relay-hosts-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";

const [OLD, NEW] = ["127.0.0.1", "127.0.0.2"];

test("a worker's old disk that reaches no signer changes nothing, until a join moves the name back", async () => {
  const { hosts, join } = await createStopped("worker");
  await join("moved", NEW);
  await hosts.start("moved");
  await awaitServedAt(hosts, "worker", NEW);
  const restoreSigner = await hideSigner(hosts, "worker");
  await hosts.start("worker");
  await expectSuperseded(hosts, "worker", NEW);
  expect(endpointsOf(hosts, "first")).toEqual([NEW, NEW]);
  expect(await hosts.request("worker")).toBe("ok");

  for (const host of ["moved", "worker", "first"]) await hosts.supervisor(host).end();
  await hosts.start("worker");
  await expectSuperseded(hosts, "worker", NEW);

  await hosts.start("first");
  restoreSigner();
  await join("worker", OLD);
  await awaitServedAt(hosts, "worker", OLD);
  await until("the host accepts writes", async () => (await write(hosts, "worker")) === 200);
  await hosts.start("moved");
  await expectSuperseded(hosts, "moved", OLD);
  expect(await hosts.request("worker")).toBe("ok");
}, 300_000);

test("a host that has joined at a new address takes over from its old disk, which started first and reached no host", async () => {
  const { hosts, join } = await createStopped("worker");
  await join("moved", NEW);
  await hosts.supervisor("first").end();
  await hosts.start("worker");
  expect(await write(hosts, "worker")).toBe(200);
  await hosts.start("moved");
  await hosts.start("first");
  await awaitServedAt(hosts, "worker", NEW);
  await until("the old disk is superseded", () => hosts.count("worker", "own-host-moved") > 0);
  await expectSuperseded(hosts, "worker", NEW);
  expect(hosts.count("moved", "node-name-copied")).toBe(0);
}, 300_000);

test("a restricted host's old disk is superseded, and keeps its own certificate", async () => {
  // An agent's connections come from 127.0.0.1, so that must be the current copy's address.
  const { hosts, join } = await createStopped("restricted");
  await join("restricted", NEW);
  await join("moved", OLD);
  await hosts.start("moved");
  await awaitServedAt(hosts, "restricted", OLD);
  const before = hosts.platform.read("restricted", "tls/client.pem");
  const [relay] = await freePorts(1);
  await hosts.start("restricted", { env: { PATINA__RELAY__PORT: `${relay}` } });
  await expectSuperseded(hosts, "restricted", OLD);
  const renewal = await hosts.platform.run("restricted", "tls", "renew");
  expect(renewal.stderr).toContain(`has recorded the address ${OLD}`);
  expect(hosts.platform.read("restricted", "tls/client.pem")).toBe(before);
  expect(await hosts.request("restricted")).toBe("ok");
}, 300_000);

test("a clone that is given another address without a join publishes nothing while its original is stopped", async () => {
  const { hosts } = await createStopped("worker");
  const file = hosts.configFile("moved");
  const text = readFileSync(file, "utf8").replaceAll(/^addr = "127.0.0.1:/gm, `addr = "${NEW}:`);
  writeFileSync(file, text);
  await hosts.start("moved");
  await expectSuperseded(hosts, "moved", OLD);
  await hosts.start("worker");
  await awaitServedAt(hosts, "worker", OLD);
}, 300_000);

test("the old disk of a signer's edge learns of its move from a member, and patina init --ca moves it back", async () => {
  const hosts = await RelayHosts.create("worker");
  onTestFinished(() => hosts.close());
  const { platform } = hosts;
  const init = (host: string, ip: string) =>
    platform.succeed(host, "init", "--ca", platform.path(host, "ca"), "--addr", ip);
  await hosts.start("worker");
  await hosts.serve("worker");
  await hosts.supervisor("first").end();
  copyDisk(hosts, "first");
  await init("moved", NEW);
  const [relay, https] = await freePorts(2);
  const env = { PATINA__RELAY__PORT: `${relay}`, PATINA__PROXY__TLS__ADDR: `${NEW}:${https}` };
  await hosts.start("moved", { env });
  const isAt = (ip: string) => () => endpointsOf(hosts, "worker", "first")[0] === ip;
  await until("the worker host knows of the move", isAt(NEW), WAIT_MS);

  await hosts.start("first");
  await expectSuperseded(hosts, "first", NEW);
  expect(await hosts.request("worker")).not.toBe("ok");

  for (const host of ["first", "moved"]) await hosts.supervisor(host).end();
  await init("first", OLD);
  await hosts.start("first");
  await until("the worker host knows of the return", isAt(OLD), WAIT_MS);
  await until("the edge serves", async () => (await hosts.request("worker")) === "ok", WAIT_MS);
}, 300_000);

/** Serves an app on a host, stops that host, and copies its disk to the host `moved`. */
async function createStopped(role: "worker" | "restricted") {
  const hosts = await RelayHosts.create(role);
  onTestFinished(() => hosts.close());
  await hosts.start(role);
  await hosts.serve(role);
  await hosts.supervisor(role).end();
  copyDisk(hosts, role);
  const token = await hosts.platform.token(`--role=${role}`, `--name=${role}`);
  const join = (host: string, ip: string) =>
    hosts.platform.succeed(host, "join", token, "--addr", ip, "--wait", "1m");
  return { hosts, join };
}

function copyDisk({ platform }: RelayHosts, host: string): void {
  cpSync(platform.path(host, ".."), platform.path("moved", ".."), {
    recursive: true,
    filter: (path) => !lstatSync(path).isSocket(),
  });
}

/** Replaces the signer's address in a host's files with a closed port. Returns a function that reverts it. */
async function hideSigner(hosts: RelayHosts, host: string): Promise<() => void> {
  const signer = hosts.platform.config("first").signer!.addr;
  const closed = `${OLD}:${(await freePorts(1))[0]}`;
  const replace = (from: string, to: string): void => {
    for (const file of [hosts.configFile(host), hosts.platform.path(host, "tls/signers.json")])
      writeFileSync(file, readFileSync(file, "utf8").replaceAll(from, to));
  };
  replace(signer, closed);
  return () => replace(closed, signer);
}

/** The first write must already be rejected, so this does not wait for the host to find out. */
async function expectSuperseded(hosts: RelayHosts, host: string, currentIp: string): Promise<void> {
  expect(await write(hosts, host)).toBe(409);
  const { stdout } = await hosts.platform.run(host, "status");
  expect(stdout).toMatch(new RegExp(`^MOVED .*the address ${currentIp} `, "m"));
  expect(stdout).toContain("repeat `patina join` here");
}

/** Returns the status of an API write. */
async function write({ platform }: RelayHosts, host: string): Promise<number> {
  const { host: ip, port } = splitHostPort([platform.config(host).api.addr].flat()[0]!);
  const headers = { authorization: `Bearer ${platform.adminToken(host)}` };
  const body = JSON.stringify({ app: "other", state: "stopped", services: [] });
  return (await send(port, "/v1/machines/new", { ip, method: "PUT", headers, body })).status;
}

async function awaitServedAt(hosts: RelayHosts, name: string, ip: string): Promise<void> {
  const isServed = async (): Promise<boolean> =>
    endpointsOf(hosts, "first", name).join() === `${ip},${ip}` &&
    (await hosts.request(name)) === "ok";
  await until(`${name} is served at ${ip}`, isServed, WAIT_MS);
}

/** Returns the IP addresses in the row of the host `name` and in the services, from the database of `host`. */
function endpointsOf({ platform }: RelayHosts, host: string, name = "worker"): string[] {
  const database = new Database(platform.path(host, "patina.db"), { readonly: true });
  const sql = "SELECT address FROM nodes WHERE id = ? UNION ALL SELECT address FROM services";
  try {
    const addresses = database.prepare(sql).pluck().all(name) as string[];
    return addresses.map((address) => address.replace(/^.*@/, "").replace(/:.*/, ""));
  } finally {
    database.close();
  }
}
