/**
 * Runs Consul with one datacenter per region, federated over the WAN. Each edge runs its region's only
 * server, and each worker host runs an agent that checks its machines.
 */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Host } from "#tests/network/lab/host.ts";
import { send, until } from "#tests/support/request-fixture.ts";
import { fillTemplate } from "../../platform/stage.ts";
import { nameOf } from "../../platform/workload.ts";
import { forEachConcurrently, poll } from "../polling.ts";
import type { Stack, Testbed } from "../testbed.ts";
import { CHECK, type Machine, type Region, REGIONS } from "../topology.ts";

/** The parts of a stack that depend on its proxy. */
interface ConsulProxy {
  readonly tagsOf?: (machine: Machine) => readonly string[];
  /** Returns whether the edge in a machine's region sends requests to the machine's address. */
  readonly isRouted: (machine: Machine, address: string) => Promise<boolean>;
}

/**
 * Starts the agents and registers all machines. A deploy polls the proxy instead of waiting for a fixed time,
 * so it never waits too briefly or longer than necessary.
 */
export async function startConsul(testbed: Testbed, proxy: ConsulProxy): Promise<Stack> {
  for (const host of testbed.hosts) startAgent(testbed, host);
  for (const { name, managementIp: ip } of testbed.hosts) {
    const hasLeader = async () =>
      (await send(API_PORT, "/v1/catalog/nodes", { ip })).status === 200;
    await until(`Consul on ${name} has a leader`, hasLeader);
  }
  const register = (machine: Machine): Promise<void> =>
    put(testbed.host(machine.host), "register", describe(testbed, machine, proxy));
  await Promise.all(
    testbed.workers.map(({ name }) => forEachConcurrently(testbed.machinesOn(name), 1, register)),
  );
  const isRouted = (machine: Machine): Promise<boolean> =>
    proxy.isRouted(machine, `${testbed.host(machine.host).ip}:${machine.port}`);
  return {
    async add(machine) {
      await register(machine);
      await poll(`the edge uses ${machine.id}`, () => isRouted(machine));
    },
    async remove(machine, stop) {
      await put(testbed.host(machine.host), `deregister/${machine.id}`, {});
      await poll(`the edge has removed ${machine.id}`, async () => !(await isRouted(machine)));
      await stop();
    },
  };
}

/** Writes a file into a host's directory, and returns its path. */
export function writeHostFile(host: Host, name: string, text: string): string {
  mkdirSync(host.directory, { recursive: true });
  writeFileSync(join(host.directory, name), text);
  return join(host.directory, name);
}

function startAgent(testbed: Testbed, host: Host): void {
  const { name, region, ip, managementIp, directory, isEdge } = host;
  const servers = REGIONS.map((one) => testbed.edge(one).ip).filter((other) => other !== ip);
  const role = isEdge
    ? `server = true\nbootstrap_expect = 1\nretry_join_wan = ${JSON.stringify(servers)}`
    : `retry_join = ["${testbed.edge(region as Region).ip}"]`;
  const config = fillTemplate("fleet-consul.hcl", {
    name,
    region,
    ip,
    managementIp,
    directory,
    role,
  });
  const file = writeHostFile(host, "consul.hcl", config);
  testbed.startProgram(host, ["consul", "agent", "-config-file", file]);
}

function describe(testbed: Testbed, machine: Machine, { tagsOf }: ConsulProxy): object {
  const { ip } = testbed.host(machine.host);
  return {
    ID: machine.id,
    Name: nameOf(machine.app),
    Address: ip,
    Port: machine.port,
    Tags: tagsOf?.(machine) ?? [],
    Check: {
      HTTP: `http://${ip}:${machine.port}${CHECK.path}`,
      Interval: CHECK.interval,
      Timeout: CHECK.timeout,
      FailuresBeforeCritical: CHECK.failures,
      // The machine already listens. A check that starts as critical would wait up to an interval to run.
      Status: "passing",
    },
  };
}

async function put(
  { name, managementIp: ip }: Host,
  action: string,
  document: object,
): Promise<void> {
  const options = { ip, method: "PUT", body: JSON.stringify(document) };
  const { status, text } = await send(API_PORT, `/v1/agent/service/${action}`, options);
  if (status !== 200) throw new Error(`Consul on ${name}: ${action}: ${status} ${text}`);
}

const API_PORT = 8500;
