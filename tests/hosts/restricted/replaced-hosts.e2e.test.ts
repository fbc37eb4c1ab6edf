/** Replaces the hosts of one cluster: an address passes to another host, and a member is removed. */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { stringify } from "smol-toml";
import { afterAll, beforeAll, expect, test } from "vitest";
import { recordMove } from "#proxy/control/hosts/addresses/former-addresses.ts";
import { type Removal, signRemoval } from "#proxy/removals/removal.ts";
import { storeRemovals } from "#proxy/removals/removal-store.ts";
import { issueServerCertificate } from "#replica/driver/certificates/certificates.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { until } from "../../support/request-fixture.ts";

let cluster: Cluster;
let edge: TestHost;
let worker: TestHost;
let removal: Removal;

beforeAll(async () => {
  cluster = await Cluster.create([
    { name: "edge", kind: "edge", config: { routing: { owner_writes_only: true } } },
    { name: "worker", kind: "worker", bootstrap: ["edge"] },
    { name: "r", kind: "restricted" },
  ]);
  [edge, worker] = [cluster.host("edge"), cluster.host("worker")];
  // The fixture gives all members the same key.
  const authority = { certificatePem: cluster.authorityPem, keyPem: cluster.authorityKeyPem };
  const own = await issueServerCertificate(authority, {
    nowMs: Date.now(),
    addresses: [worker.ip],
  });
  writeFileSync(join(worker.folder, "server.pem"), own.certificatePem);
  writeFileSync(join(worker.folder, "server.key"), own.keyPem);
  await cluster.start("edge", "worker");
});

afterAll(() => cluster.close());

test("a stopped agent's machine serves until another app is published at its address, and again when it returns", async () => {
  const machine = await cluster.startMachine("bank");
  await worker.publish("bank.test", machine);
  await edge.routes("bank.test", "bank");
  await stop(worker);
  await edge.logged("member-down");
  await edge.routes("bank.test", "bank");

  await edge.put("/v1/machines/blog", machine.document("blog"));
  await edge.refuses("bank.test", 503);
  const reason = `${machine.address} has passed from the host worker to the newer host edge`;
  expect(await patina("explain", "bank.test")).toContain(reason);
  await until("status shows the reason", async () => (await patina("status")).includes(reason));

  await cluster.start("worker");
  await edge.routes("bank.test", "bank");
});

test("a restricted host finds its member by name, leaves it when it is removed, and remembers the others", async () => {
  const host = cluster.host("r");
  writeFileSync(host.configFile, stringify(host.config([`localhost:${worker.ports.gossip}`])));
  await cluster.start("r");
  await host.logged("uplink-connected");
  await worker.logged("restricted-host-connected");

  // Only the edge receives the removal, as if the removed member were ignoring it.
  const keys = [pinOfPem(readFileSync(join(worker.folder, "server.pem"), "utf8"))];
  removal = await removalOf("worker", keys);
  await until("the host publishes through the worker", async () => {
    await edge.api("PUT", "/v1/grants/hosts/r", {
      apps: ["shop"],
      networks: ["127.0.0.1", "192.0.2.0/24"],
    });
    return /^200 (?!.*not yet)/s.test(await publish("first", "127.0.0.1:9"));
  });
  await storeRemovals(join(edge.folder, "state"), [removal]);
  await edge.logged("host-removed");
  const response = await publish("late", "127.0.0.1:9");
  if (!response.includes("not yet published")) expect(await hasMachine("late")).toBe(true);
  await edge.logged("restricted-host-connected");
  await until("the edge has the machine", () => hasMachine("late"));

  await stop(host);
  const from = host.log.length;
  await cluster.start("r");
  expect(await host.logged("uplink-connected", { from })).toMatchObject({ address: edge.gossip });
});

test("a restricted host withholds its machines at an address that it has left", async () => {
  const host = cluster.host("r");
  await publish("moved", "192.0.2.7:80");
  expect(await hasMachine("moved")).toBe(true);
  await stop(host);
  await edge.api("DELETE", "/v1/machines/r~moved?take_over=true");
  await recordMove(join(host.folder, "state"), "192.0.2.7", "192.0.2.8");
  await cluster.start("r");
  await until(
    "the host publishes",
    async () => !(await publish("new", "192.0.2.8:80")).includes("not yet"),
  );
  expect([await hasMachine("moved"), await hasMachine("new")]).toEqual([false, true]);
  expect(await publish("new", "192.0.2.7:80")).toContain("has moved away from 192.0.2.7");
  await until("the machine is withdrawn", async () => !(await hasMachine("new")));
});

test("a member that knows of its own removal rejects a restricted host that knows no other member", async () => {
  const host = cluster.host("r");
  await stop(host);
  await storeRemovals(join(worker.folder, "state"), [removal]);
  await worker.logged("own-host-removed");
  for (const name of ["removals", "uplink-members.json"])
    rmSync(join(host.folder, "state", name), { recursive: true, force: true });
  const from = host.log.length;
  host.start();
  await host.logged("edge-ready", { from });
  await until("the response names the cause", async () =>
    /not yet published.*the member has been removed/.test(await publish("lost", "127.0.0.1:9")),
  );
});

test("a write on a removed restricted host fails with an error that names the removal", async () => {
  const host = cluster.host("r");
  await host.end();
  const keys = [pinOfPem(readFileSync(join(host.folder, "client.pem"), "utf8"))];
  await storeRemovals(join(edge.folder, "state"), [await removalOf("r", keys)]);
  writeFileSync(host.configFile, stringify(host.config([edge.gossip])));
  const from = host.log.length;
  host.start();
  await host.logged("edge-ready", { from });
  await until("the write fails", async () =>
    /^403 .*not published: this host has been removed/s.test(await publish("lost", "127.0.0.1:8")),
  );
});

function removalOf(name: string, keys: string[]): Promise<Removal> {
  const authority = {
    pin: pinOfPem(cluster.authorityPem),
    privateKey: createPrivateKey(cluster.authorityKeyPem),
  };
  const statement = { name, keys, successor: null, expiresAtMs: Date.now() + 3_600_000 };
  return signRemoval(statement, [authority]);
}

/** Publishes a machine on the restricted host, and returns the status and body of the response. */
async function publish(id: string, address: string): Promise<string> {
  const machine = { app: "shop", state: "started", services: [{ name: "web", address }] };
  const { status, text } = await cluster.host("r").api("PUT", `/v1/machines/${id}`, machine);
  return `${status} ${text}`;
}

async function hasMachine(id: string): Promise<boolean> {
  return (await edge.api("GET", `/v1/machines/r~${id}`)).status === 200;
}

async function stop(host: TestHost): Promise<void> {
  host.signal("SIGTERM");
  await host.ending();
}

async function patina(...args: string[]): Promise<string> {
  const { stdout } = await callPatina(["--config", edge.configFile, ...args]);
  return stdout.replaceAll(/\s+/g, " ");
}

function pinOfPem(pem: string): string {
  return pinOf(new X509Certificate(pem).publicKey);
}
