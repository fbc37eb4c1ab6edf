/** Lets hosts of every kind leave one running platform, and checks the rows that remain. */
import { cpSync, rmSync } from "node:fs";
import { afterAll, beforeAll, expect, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { HookedMachines } from "../../support/autostart-fixture.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";
import { type PatinaProcess, startPatina } from "../../support/process-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";

let platform: Platform;
const machines = new HookedMachines();
const processes = new Map<string, PatinaProcess>();

beforeAll(async () => {
  const flags = ["--cluster-per-region", "--set=gossip.cluster_id=7", ...(await freePortFlags())];
  platform = await Platform.createPlain(...flags);
  await platform.addOnFreePorts("second", "--role=edge", "--ephemeral=1h");
  await platform.addOnFreePorts("far", "--role=edge", "--region=fra", "--new-region");
  await platform.addOnFreePorts("w", "--ephemeral=2s");
  await platform.addOnFreePorts("r", "--role=restricted", "--name=r", "--ephemeral=2s");
  await platform.stopSigner("first");
  await start("first");
  await Promise.all(["second", "far", "w", "r"].map(start));
}, 240_000);

afterAll(async () => {
  await Promise.all([...processes.values()].map((running) => running.end()));
  machines[Symbol.dispose]();
  await platform[Symbol.asyncDispose]();
});

test("an ephemeral worker and a restricted host expire with their records, and republish when they return", async () => {
  await until("the grant is accepted", async () => {
    return (await platform.run("first", "grants", "set", "--host=r", "--app=a")).code === 0;
  });
  const services = [{ name: "web", address: "192.0.2.1:80" }];
  await put("w", "/v1/hostnames/a.test", { app: "a" });
  await put("w", "/v1/machines/m", { app: "a", state: "started", services });
  await put("r", "/v1/machines/m", { app: "a", state: "stopped", services: [] });
  const hasMachines = async () => (await query("SELECT id FROM machines ORDER BY id")) === "m\nr~m";
  await until("the edge has both machines", hasMachines);

  await Promise.all([stop("w"), stop("r")]);
  await until("both have expired", async () => (await query("SELECT id FROM machines")) === "");
  expect(await recordsOf("r")).toBe("");
  // The owner rule still needs the registration of the hostname's writer.
  expect(await recordsOf("w")).toMatch(/^actor\/[^\n]*\/w$/);
  expect(await query("SELECT hostname FROM hostnames")).toBe("a.test");
  await expectNameKeptByNewSigner("w");

  await Promise.all([start("w"), start("r")]);
  await until("both machines are back", hasMachines);
  expect(await query("SELECT address FROM services")).toBe("192.0.2.1:80");
  expect(await recordsOf("r")).toContain("settings/@grant/identity/r");
});

test("patina regions rm rejects a running region, and leaves no row of a stopped one", async () => {
  await put("far", "/v1/apps/b", { settings: { ip_allow: ["192.0.2.0/24"] } });
  await put("far", "/v1/hostnames/b.test", { app: "b" });
  await put("far", "/v1/machines/b", await machines.create("b"));
  const rows = () => query(REGION_ROWS, "--global");
  await until("the region is published", async () => (await rows()).includes("b.test"));
  const running = await platform.run("first", "regions", "rm", "fra");
  expect(running.stderr).toContain("still has running edges: far");

  await stop("far");
  await until("the region is removed", async () => {
    return (await platform.run("first", "regions", "rm", "fra")).stdout.includes("remain");
  });
  expect(await platform.succeed("first", "regions")).not.toContain("fra");
  await platform.succeed("first", "regions", "rm", "FRA", "--objects=delete");
  expect(await rows()).toBe("");
});

test("an edge that is gone is listed and does not block autostop, and its removal leaves no records", async () => {
  await stop("second");
  await until("the status lists it", async () =>
    /^gone hosts.*\n +second +edge +down for .* expires/m.test(
      await platform.succeed("first", "status"),
    ),
  );
  await put("w", "/v1/apps/nap", {
    settings: { auto_start_machines: true, auto_stop_after_ms: "1s" },
  });
  await put("w", "/v1/hostnames/nap.test", { app: "nap" });
  await put("w", "/v1/machines/nap", await machines.create("nap"));
  const { port } = splitHostPort(platform.config("first").proxy.http);
  await until("the machine has started", async () => {
    return (await send(port, "/", { headers: { host: "nap.test" } })).status === 200;
  });
  await until("the machine has stopped", () => machines.hooksOf("nap").includes("stop"));

  await platform.succeed("first", "hosts", "remove", "second", "--objects=delete");
  await until("no record remains", async () => (await recordsOf("second")) === "");
});

/** Restores a signer from the CA keys, and offers it the name of an expired host with another token. */
async function expectNameKeptByNewSigner(name: string): Promise<void> {
  const keys = platform.path("keys", "ca");
  cpSync(platform.path("first", "ca"), keys, { recursive: true });
  rmSync(`${keys}/hosts`, { recursive: true });
  const flags = [`--member=${platform.config("first").gossip.addr}`, ...(await freePortFlags())];
  flags.push(`--set=signer.addr=127.0.0.1:${(await freePorts(1))[0]}`, "--addr=127.0.0.1");
  await platform.succeed(
    "new",
    "init",
    `--ca=${keys}`,
    "--role=worker",
    "--region=ams",
    "--name=new",
    ...flags,
  );
  await platform.startSigner("new");
  const command = await platform.succeed("new", "join-token", "create", "--region=ams");
  const token = command.trim().replace("patina join ", "");
  const { stderr } = await platform.run("other", "join", token, `--name=${name}`);
  expect(stderr).toContain(`a host named ${name} has already joined; to replace it`);
}

async function start(host: string): Promise<void> {
  const command = host === "w" || host === "r" ? "agent" : "run";
  const hooks = Object.entries(host === "w" ? machines.config : {}).map(
    ([key, value]) => `--set=autostart.${key}=${JSON.stringify(value)}`,
  );
  const config = ["--config", platform.path(host, "../patina.toml")];
  const args = [command, ...config, "--set=replica.gone_after_secs=1", ...hooks];
  const running = startPatina(args, { env: TOLERANT_CONFIG });
  processes.set(host, running);
  await until(`${host} has started`, () => {
    const { stderr } = running.output;
    return stderr.includes("replica-started") && stderr.includes("edge-ready");
  });
}

async function stop(host: string): Promise<void> {
  const running = processes.get(host)!;
  running.child.kill("SIGTERM");
  await running.ending;
}

async function put(host: string, path: string, body: object): Promise<void> {
  expect(await platform.callApi(host, "PUT", path, body)).toMatchObject({ status: 200 });
}

async function query(sql: string, ...flags: string[]): Promise<string> {
  return (await platform.succeed("first", ...flags, "query", sql)).trim();
}

/** Returns the IDs of a host's row, its registrations and identity, and the leases that it holds. */
function recordsOf(name: string): Promise<string> {
  return query(`SELECT id FROM nodes WHERE id = '${name}' OR id GLOB 'actor/*/${name}'
    OR (address GLOB '*"epoch"*' AND substr(id, 7, 36) NOT IN (SELECT actor_id FROM nodes))
    UNION ALL SELECT id FROM apps WHERE id = 'settings/@grant/identity/${name}'`);
}

const REGION_ROWS = `SELECT id FROM nodes WHERE id GLOB '*far'
  UNION ALL SELECT id FROM apps WHERE node_id = 'region/fra'
  UNION ALL SELECT hostname FROM hostnames WHERE node_id = 'region/fra'
  UNION ALL SELECT region FROM patina_regions WHERE region = 'fra'
  UNION ALL SELECT region FROM patina_gateways WHERE region = 'fra'
  UNION ALL SELECT region FROM patina_region_apps WHERE region = 'fra'`;
