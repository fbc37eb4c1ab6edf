/** Tests the limits on app tokens' local addresses, against a real store. */
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import { until } from "#tests/support/request-fixture.ts";
import { configFile, type PatinaConfig } from "../../../config/config.ts";
import { LocalTargets } from "../../../relay/host/local-targets.ts";
import { toCheck } from "../objects/documents/check-documents.ts";
import { PublishingFixture } from "../objects/publishing-fixture.ts";
import { DockerSourceFixture } from "../../sources/docker/docker-source-fixture.ts";
import { AddressLimits } from "./address-limits.ts";
import { confineToApp } from "./app-backend.ts";
import type { AppGrant } from "../../token-info.ts";

const GRANT: AppGrant = {
  scope: "app",
  app: "mine",
  hostnames: [],
  networks: ["198.51.100.0/24", "192.0.2.0/24", "10.9.0.0/16", "127.0.0.1"],
  loopback_ports: ["3000", "8001"],
  machine_prefix: "",
};
const TAKEN = "a container of another app";
const IN_USE = "a backend of another app";
const NOT_GRANTED = "--loopback-port";
let host: PublishingFixture;

beforeAll(async () => {
  host = await PublishingFixture.start();
});
afterAll(() => host[Symbol.asyncDispose]());

test.each([
  ["198.51.100.2:80", "granted", TAKEN],
  ["198.51.100.2:9000", "all", TAKEN],
  ["[::ffff:198.51.100.2]:80", "all", TAKEN],
  ["192.0.2.2:8001", "all", TAKEN],
  ["127.0.0.1:8001", "granted", TAKEN],
  ["198.51.100.5:81", "granted", TAKEN],
  ["198.51.100.3:80", "granted", "published"],
  ["198.51.100.9:80", "granted", "published"],
  ["10.9.0.5:81", "granted", "published"],
  ["192.0.2.7:5432", "granted", "published"],
  ["192.0.2.2:3000", "granted", "published"],
  ["192.0.2.2:5432", "granted", NOT_GRANTED],
  ["192.0.2.99:5432", "granted", NOT_GRANTED],
  ["198.51.100.1:5432", "granted", NOT_GRANTED],
  ["192.0.2.2:5432", "all", "published"],
  ["192.0.2.2:5432", undefined, NOT_GRANTED],
  ["127.0.0.1:5432", undefined, NOT_GRANTED],
  ["127.0.0.1:5432", "all", NOT_GRANTED],
] as const)(
  "a token's service at %s, with token_ports %s, is: %s",
  async (address, ports, expected) => {
    const { limits, put } = start(ports);
    limits.setContainers([
      { app: "other", ips: ["198.51.100.2"], ports: [{ host: "", port: 8001 }] },
      { app: "mine", ips: ["198.51.100.3"], ports: [] },
    ]);
    for (const ip of ["198.51.100.3", "198.51.100.5", "10.9.0.5"])
      await host.publisher.backend.put("machines", machineOf("other", `${ip}:80`));
    expect(await put(machineOf("mine", address))).toContain(expected);
  },
);

test("a token cannot give a TCP service's visitors the rights of a local user", async () => {
  const { put } = start("granted");
  const machine = machineOf("mine", "127.0.0.1:3000");
  const putAs = (connectAs: string) =>
    put({
      ...machine,
      services: machine.services.map((one) => ({ ...one, protocol: "tcp", connectAs })),
    });
  expect(await putAs("local")).toContain("only an admin token");
  expect(await putAs("remote")).toBe("published");
});

test("a token's machine is cordoned when another app's container receives its address", async () => {
  const { limits, put } = start("granted");
  const [labelled, declared, innocent] = [2, 3, 4].map((last) =>
    machineOf("mine", `198.51.100.${last}:80`),
  ) as [MachineDocument, MachineDocument, MachineDocument];
  for (const machine of [innocent, labelled, declared])
    expect(await put(machine)).toBe("published");
  const ofOperator = machineOf("tokenless", "198.51.100.2:9000");
  await host.publisher.backend.put("machines", ofOperator);
  const isCordoned = async ({ id }: MachineDocument) =>
    (await host.machine(id))?.cordonedAtMs !== undefined;
  limits.setContainers([{ app: "other", ips: ["198.51.100.2"], ports: [] }]);
  await until("the first machine is cordoned", () => isCordoned(labelled));
  const other = machineOf("other", "198.51.100.3:80");
  await host.publisher.backend.put("machines", other);
  limits.machineWritten(other);
  await until("the second machine is cordoned", () => isCordoned(declared));
  for (const machine of [innocent, ofOperator, other])
    expect(await isCordoned(machine)).toBe(false);
});

test("the condition of a machine whose address was reused ends when it is uncordoned or deleted", async () => {
  const { conditions, publisher } = host;
  const { limits, put } = start("granted");
  const [first, second] = [
    machineOf("mine", "198.51.100.2:80"),
    machineOf("mine", "198.51.100.2:81"),
  ];
  for (const machine of [first, second]) await put(machine);
  limits.setContainers([{ app: "other", ips: ["198.51.100.2"], ports: [] }]);
  await until("both machines are listed", () => conditions.messages().length === 2);
  limits.setContainers([{ app: "mine", ips: ["198.51.100.2"], ports: [] }]);
  await publisher.backend.act({ kind: "cordon", id: first.id, isCordoned: false });
  expect(conditions.messages()).toEqual([expect.stringContaining(second.id)]);
  await publisher.backend.remove("machines", second.id);
  expect(conditions.messages()).toEqual([]);
});

test.each([
  ["127.0.0.1:3000", "published"],
  ["127.0.0.1:4000", NOT_GRANTED],
  ["[::1]:4000", NOT_GRANTED],
  ["[::ffff:7f00:1]:4000", NOT_GRANTED],
  ["192.0.2.2:4000", NOT_GRANTED],
  ["192.0.2.7:4000", "published"],
  ["169.254.10.1:80", "link-local"],
  ["[::ffff:a9fe:a01]:80", "link-local"],
  ["[fe80::1]:80", "link-local"],
  ["[64:ff9b::7f00:1]:80", "link-local"],
  ["0.0.0.0:4000", "link-local"],
  ["localhost:3000", "not an IP address"],
])("without a relay, a token for all networks gets for %s: %s", async (address, expected) => {
  expect(await startPlain().put(machineOf("mine", address))).toContain(expected);
});

test.each([
  ["192.0.2.7:80", "192.0.2.7:80", IN_USE],
  ["192.0.2.7:80", "192.0.2.7:080", IN_USE],
  ["192.0.2.7:080", "[::ffff:192.0.2.7]:80", IN_USE],
  ["[::FFFF:C000:207]:80", "192.0.2.7:80", IN_USE],
  ["[2001:DB8:0::00A]:80", "[2001:db8::a]:80", IN_USE],
  ["[2001:db8:1::]:80", "[2001:db8:1::0]:80", IN_USE],
  ["127.0.0.1:3000", "127.0.0.2:3000", IN_USE],
  ["[::1]:3000", "192.0.2.2:3000", IN_USE],
  ["192.0.2.2:3000", "127.0.0.1:3000", IN_USE],
  ["192.0.2.7:8080", "192.0.2.7:80", "published"],
  ["198.18.0.7:80", "192.0.2.7:80", "published"],
])("with another app at %s, a token's service at %s is: %s", async (theirs, address, expected) => {
  const { put } = startPlain();
  await host.publisher.backend.put("machines", { ...machineOf("other", theirs), state: "stopped" });
  expect(await put(machineOf("mine", address))).toContain(expected);
});

test.each([
  ["192.0.2.7:3000", "192.0.2.50", "192.0.2.7:3000", IN_USE],
  ["192.0.2.50:3000 via far@192.0.2.50:8787", "192.0.2.50", "192.0.2.50:3000", IN_USE],
  ["192.0.2.2:3000", "192.0.2.50", "127.0.0.1:3000", IN_USE],
  ["127.0.0.1:3000", "192.0.2.2", "127.0.0.1:3000", IN_USE],
  ["127.0.0.1:3000", "192.0.2.50", "127.0.0.1:3000", "published"],
  ["127.0.0.1:3000 via far@192.0.2.50:8787", "192.0.2.50", "127.0.0.1:3000", "published"],
  ["198.51.100.9:3000", "192.0.2.50", "198.51.100.9:3000", "published"],
])(
  "with another app at %s of the host %s, a token's service at %s is: %s",
  async (theirs, ip, address, expected) => {
    const { put } = startPlain();
    const run = (...all: string[]) =>
      host.base.store.transact(
        all.map((sql) => ({ sql, params: [] })),
        BigInt(Date.now()) << 22n,
      );
    await run(
      `INSERT INTO nodes (id, address) VALUES ('far', '${ip}:8788')`,
      "INSERT INTO machines (id, app_id, node_id, state) VALUES ('far', 'other', 'far', 'started')",
      `INSERT INTO services (machine_id, name, node_id, address) VALUES ('far', 'web', 'far', '${theirs}')`,
    );
    const result = await put(machineOf("mine", address));
    await run(
      "DELETE FROM nodes WHERE id = 'far'",
      "DELETE FROM services WHERE machine_id = 'far'",
      "DELETE FROM machines WHERE id = 'far'",
    );
    expect(result).toContain(expected);
  },
);

test("a token's check cannot probe another app's port, or a port that is not granted", async () => {
  const { put } = startPlain();
  await host.publisher.backend.put("machines", machineOf("other", "192.0.2.7:81"));
  const probing = (address: string, port: number): MachineDocument => ({
    ...machineOf("mine", address),
    state: "stopped",
    checks: [toCheck({ service: "web", name: "up", type: "http", port })],
  });
  expect(await put(probing("192.0.2.7:80", 81))).toContain(IN_USE);
  expect(await put(probing("127.0.0.1:3000", 81))).toContain(NOT_GRANTED);
});

test("a token can update and stop a machine at a shared address, but not start it again", async () => {
  const { put } = startPlain();
  const machine = machineOf("mine", "192.0.2.7:80");
  for (const one of [machine, machineOf("other", "192.0.2.7:80")])
    await host.publisher.backend.put("machines", one);
  expect(await put({ ...machine, version: "2" })).toBe("published");
  expect(await put({ ...machine, state: "stopped" })).toBe("published");
  for (const state of ["started", "detached"])
    expect(await put({ ...machine, state })).toContain(IN_USE);
});

test("a token cannot reserve another app's address with a stopped machine", async () => {
  const { put } = startPlain();
  await host.publisher.backend.put("machines", machineOf("other", "192.0.2.7:80"));
  expect(await put({ ...machineOf("mine", "192.0.2.7:80"), state: "stopped" })).toContain(IN_USE);
});

test("on a host with autostart, a token cannot update a stopped machine at another app's address", async () => {
  const { put } = startPlain({ autostart: { start_command: ["true"] } });
  const stopped = { ...machineOf("mine", "192.0.2.7:80"), state: "stopped" };
  for (const one of [stopped, machineOf("other", "192.0.2.7:80")])
    await host.publisher.backend.put("machines", one);
  expect(await put({ ...stopped, version: "2" })).toContain(IN_USE);
});

test("without a relay, only a token of a release without ports and quotas keeps all ports", async () => {
  const { limits } = startPlain();
  const machine = machineOf("mine", "127.0.0.1:4000");
  const oldest = { ...GRANT, loopback_ports: undefined };
  expect(await limits.admit(oldest, machine)).toEqual(machine);
  for (const fields of [{ machines_max: 1_000 }, { loopback_ports: [] }])
    await expect(limits.admit({ ...oldest, ...fields }, machine)).rejects.toThrow(NOT_GRANTED);
});

test("a token's machine is in service only while a container of its app has the address", async () => {
  const docker = await DockerSourceFixture.open();
  onTestFinished(() => docker.close());
  const { socket } = docker.engine;
  const { limits, put } = start("granted", strictConfig({ docker: { socket } }));
  const run = (last: number, labels = {}, imageLabels = {}) =>
    docker.engine.run(`c${last}`, {
      labels,
      imageLabels,
      networks: { bridge: `198.51.100.${last}` },
    });
  const label = { "patina.owner": "mine" };
  run(2);
  docker.start({ reportContainers: (all) => limits.setContainers(all) });
  await docker.processEvents();
  run(3);
  run(4, {}, label);
  await docker.processEvents();
  for (const last of [2, 3, 4])
    expect(await put(machineOf("mine", `198.51.100.${last}:5432`))).toContain(TAKEN);

  const ofOperator = machineOf("mine", "198.51.100.2:80");
  await host.publisher.backend.put("machines", ofOperator);
  const machine = machineOf("mine", "198.51.100.5:80");
  const stateOf = async ({ id } = machine) => (await host.machine(id))?.state;
  const becomes = (state: string) =>
    until(`the machine is ${state}`, async () => (await stateOf()) === state);
  expect([await put(machine), await stateOf()]).toEqual(["published", "detached"]);
  const own = run(5, label);
  await becomes("started");
  docker.engine.exit(own);
  await becomes("detached");
  const successor = run(5);
  await docker.processEvents();
  expect([await stateOf(), await stateOf(ofOperator), docker.host.problems]).toEqual([
    "detached",
    "started",
    [],
  ]);
  docker.engine.remove(successor);
  docker.engine.start(own);
  await becomes("started");
  await docker.engine.close();
  await becomes("detached");
  await docker.engine.listen();
  await becomes("started");
});

test("without the Docker source, a token can publish only the single bridge addresses that it lists", async () => {
  const { limits, put } = start("granted", strictConfig({}));
  const machine = machineOf("mine", "198.51.100.2:80");
  expect(await put(machine)).toContain("enable sources.docker");
  expect(await limits.admit({ ...GRANT, networks: ["198.51.100.2"] }, machine)).toEqual(machine);
  expect(await put(machineOf("mine", "192.0.2.7:80"))).toBe("published");
});

/** Describes a host with default settings, which has no relay, and a token for all networks. */
function startPlain(written: object = {}) {
  const config = configFile.parse({
    replica: { node: host.publisher.nodeId },
    gossip: { addr: "192.0.2.2:8787", plaintext: true },
    ...written,
  });
  const { limits } = start(undefined, config);
  const grant = { ...GRANT, networks: ["0.0.0.0/0", "::/0", "198.51.100.9"] };
  const backend = confineToApp(host.publisher.backend, grant, undefined, limits);
  const put = (machine: MachineDocument) =>
    backend.put("machines", machine).then(() => "published", String);
  return { limits, put };
}

function strictConfig(written: object): PatinaConfig {
  const config = configOf("granted");
  const { sources } = configFile.parse({
    gossip: { addr: "192.0.2.2:8787", plaintext: true },
    sources: written,
  });
  return {
    ...config,
    sources,
    local_services: { ...config.local_services, token_containers: "own" },
  };
}

function start(ports: "granted" | "all" | undefined, config = configOf(ports)) {
  const limits = new AddressLimits({
    config,
    targets: targetsOf(config),
    store: host.base.store,
    publisher: host.publisher,
    listTokens: () => [GRANT],
    log: new ConditionsFixture().log,
  });
  onTestFinished(async () => {
    limits.stop();
    for (const id of await host.ids()) await host.publisher.backend.remove("machines", id);
  });
  const backend = confineToApp(host.publisher.backend, GRANT, undefined, limits);
  const put = (machine: MachineDocument) =>
    backend.put("machines", machine).then(() => "published", String);
  return { limits, put };
}

/** Describes a host with a relay, whose public address 192.0.2.99 is behind NAT. */
function configOf(ports: "granted" | "all" | undefined): PatinaConfig {
  const config = configFile.parse({
    replica: { node: "here" },
    gossip: { addr: "192.0.2.2:8787", external_addr: "192.0.2.99:8787", plaintext: true },
    relay: { local_networks: ["10.9.0.0/16"] },
    local_services: { token_ports: ports, token_containers: "all" },
  });
  return { ...config, relay: { ...config.relay, mode: "on" } };
}

function targetsOf(config: PatinaConfig): LocalTargets {
  const links = [{ name: "docker0", network: "198.51.100.0/24" }];
  const network = { addresses: ["192.0.2.2", "198.51.100.1"], links, routers: [] };
  return new LocalTargets(config, "/state", () => network);
}

function machineOf(appId: string, address: string): MachineDocument {
  const services = [{ name: "web", address, protocol: "http", softLimit: 0, hardLimit: 0 }];
  return { id: `${appId}-${address}`, appId, region: "", state: "started", services, checks: [] };
}
