/**
 * Runs HAProxy, with `haproxy-sync.ts` copying its region's machines from Consul through the runtime API.
 * The other regions' edges are backup servers.
 */
import { join } from "node:path";
import { PORTS } from "#tests/network/lab/host.ts";
import { until } from "#tests/support/request-fixture.ts";
import { fillTemplate } from "../../platform/stage.ts";
import { hostnameOf, nameOf } from "../../platform/workload.ts";
import type { Stack, Testbed } from "../testbed.ts";
import { CHECK, range, type Region, REGIONS, regionsOf } from "../topology.ts";
import { startConsul, writeHostFile } from "./consul.ts";
import { readSlots, runCommand } from "./haproxy-api.ts";

export async function startHaproxy(testbed: Testbed): Promise<Stack> {
  const socketOf = (region: Region): string => join(testbed.edge(region).directory, "admin.sock");
  const stack = await startConsul(testbed, {
    async isRouted({ app, region }, address) {
      const slots = await readSlots(socketOf(region), nameOf(app));
      return slots.some((slot) => slot.address === address);
    },
  });
  for (const region of REGIONS) {
    const edge = testbed.edge(region);
    const socket = socketOf(region);
    const { hosts, backends } = routesOf(testbed, region);
    const map = writeHostFile(edge, "hosts.map", hosts);
    const values = { ip: edge.ip, managementIp: edge.managementIp, socket, map, backends };
    const file = writeHostFile(edge, "haproxy.cfg", fillTemplate("fleet-haproxy.cfg", values));
    testbed.startProgram(edge, ["haproxy", "-f", file]);
    await until(
      "HAProxy has started",
      async () => (await runCommand(socket, "show version")) !== "",
    );
    testbed.startProgram(edge, [process.execPath, SYNC, socket]);
  }
  return stack;
}

/** Returns the map from hostnames to backends, and the backends' sections of the config. */
function routesOf(testbed: Testbed, here: Region): { hosts: string; backends: string } {
  const server = (region: Region): string =>
    `server ${region} ${testbed.edge(region).ip}:${PORTS.gateway}`;
  const checks = REGIONS.filter((region) => region !== here).map(
    (region) => `${server(region)} ${REGION_CHECK}`,
  );
  const linesByBackend = new Map([["regions", [WAN_TIMEOUT, ...checks]]]);
  const hosts = range(testbed.apps).map((app) => {
    const regions = regionsOf(app, here);
    // Apps without a local machine share a backend, and therefore its connections.
    const backend = regions[0] === here ? nameOf(app) : regions.join("-or-");
    const lines = regions.flatMap((region, index) => {
      if (region === here) return MACHINES;
      const edge = `${server(region)} ${EDGE} track regions/${region}`;
      return index === 0 ? [WAN_TIMEOUT, edge] : `${edge} backup`;
    });
    linesByBackend.set(backend, lines);
    return `${hostnameOf(app)} ${backend}\n`;
  });
  const backends = [...linesByBackend].map(([name, lines]) =>
    [`backend ${name}`, ...lines].join("\n  "),
  );
  return { hosts: hosts.join(""), backends: backends.join("\n") };
}

/**
 * Slots for two machines and a replacement. One failed connect takes a machine out of service, and so do
 * slow checks. Connections are not pooled, because a failed connect can always be retried.
 */
const MACHINES = [
  `option httpchk GET ${CHECK.path}`,
  "timeout check 500ms",
  "server-template machine 3 127.0.0.1:1 disabled pool-max-conn 0 tcp-ut 5s" +
    ` check inter ${CHECK.interval} fastinter 1s fall ${CHECK.failures} rise 1` +
    " observe layer4 error-limit 1 on-error mark-down",
];
const EDGE = "proto h2 tcp-ut 5s pool-purge-delay 50s";
const WAN_TIMEOUT = "timeout connect 1s";
const REGION_CHECK = "check inter 1s fall 1 rise 1";
const SYNC = join(import.meta.dirname, "haproxy-sync.ts");
