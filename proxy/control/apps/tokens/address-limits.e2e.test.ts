/** Tests the limits on app tokens' local addresses, against a real store. */
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import type { MachineDocument } from "../../../../replica/store/write/objects.ts";
import { until } from "../../../../tests/support/request-fixture.ts";
import { configFile, type PatinaConfig } from "../../../config/config.ts";
import { LocalTargets } from "../../../relay/host/local-targets.ts";
import { Publisher } from "../objects/publisher.ts";
import { PublishingFixture } from "../objects/publishing-fixture.ts";
import { DockerSourceFixture } from "../../sources/docker/docker-source-fixture.ts";
import { AddressLimits } from "./address-limits.ts";
import { confineToApp } from "./app-backend.ts";
import { containerWarningOf, portWarningOf } from "./port-warning.ts";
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
  ["192.0.2.2:5432", undefined, "published"],
  ["127.0.0.1:5432", undefined, NOT_GRANTED],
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
  limits.machineWritten(other.services);
  await until("the second machine is cordoned", () => isCordoned(declared));
  for (const machine of [innocent, ofOperator, other])
    expect(await isCordoned(machine)).toBe(false);
});

test("the condition of a machine whose address was reused ends when it is uncordoned or deleted", async () => {
  const conditions = new ConditionsFixture();
  const { nodeId, resolver, expiredHosts } = host.publisher;
  const publisher = await Publisher.open({
    nodeId,
    resolver,
    expiredHosts,
    log: conditions.log,
    backend: host.base.backend,
    store: host.base.store,
    write: () => Promise.reject(new Error("no machine has a DNS name")),
  });
  const { limits, put } = start("granted", configOf("granted"), conditions.log);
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
  [undefined, "192.0.2.0/24", true],
  [undefined, "198.51.100.0/24", true],
  [undefined, "198.51.100.128/25", false],
  [undefined, "127.0.0.1", false],
  ["all", "192.0.2.0/24", false],
] as const)("with token_ports %s, a token for %s causes a warning: %s", (ports, network, warns) => {
  const config = configOf(ports);
  const token = { ...GRANT, networks: [network], name: "ci", created_at: 0, expires_at: null };
  expect(portWarningOf([token], config, targetsOf(config)) !== null).toBe(warns);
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

test.each([
  ["198.51.0.0/16", true],
  ["198.51.100.128/25", true],
  ["198.51.100.2", false],
  ["192.0.2.0/24", false],
])("until token_containers is set, a token for %s causes a warning: %s", (network, warns) => {
  const token = { ...GRANT, networks: [network], name: "ci", created_at: 0, expires_at: null };
  const hasWarning = (config: PatinaConfig) =>
    containerWarningOf([token], config, targetsOf(config)) !== null;
  expect([configOf("all"), strictConfig({})].map(hasWarning)).toEqual([warns, false]);
});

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

function start(
  ports: "granted" | "all" | undefined,
  config = configOf(ports),
  log = new ConditionsFixture().log,
) {
  const limits = new AddressLimits({
    config,
    targets: targetsOf(config),
    store: host.base.store,
    publisher: host.publisher,
    listTokens: () => [GRANT],
    log,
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
    local_services: { token_ports: ports, tcp_connect_as: "remote" },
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
