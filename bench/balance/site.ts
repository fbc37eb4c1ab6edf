/** Creates hosts in the network lab: the local edges, and a worker host at each distance from them. */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { Host, type HostName } from "#tests/network/lab/host.ts";
import type { Network } from "#tests/network/lab/network.ts";
import { SANDBOX_DIRECTORY } from "#tests/network/lab/sandbox.ts";
import { send } from "#tests/support/request-fixture.ts";
import type { HostCommand } from "./machine-host.ts";
import type { MachineSpec, Scenario } from "./scenario.ts";
import { RTT_MS } from "./scenarios.ts";

export interface Machine extends MachineSpec {
  readonly host: Host;
  readonly port: number;
}

export interface SiteOptions {
  readonly name: string;
  /** The site has only the hosts that these scenarios need. */
  readonly scenarios: readonly Scenario[];
  /** True to add an edge to the remote region, as its gateway. */
  readonly hasClusterPerRegion: boolean;
}

export class Site {
  readonly hosts: Host[] = [];
  /** The edges that receive the clients' requests. */
  readonly edges: Host[] = [];
  readonly #workerByRttMs = new Map<number, Host>();
  #nextPort = FIRST_PORT;

  /** Creates the hosts and their delays. Everything ends with the sandbox. */
  static async create(network: Network, options: SiteOptions): Promise<Site> {
    const { scenarios, hasClusterPerRegion } = options;
    const site = new Site();
    mkdirSync(join(SANDBOX_DIRECTORY, options.name));
    const addHost = async (name: HostName): Promise<Host> => {
      const attachment = await network.attach(`${options.name}-${name}`);
      await attachment.namespace.run(["tee", "/proc/sys/net/ipv4/tcp_congestion_control"], "reno");
      const directory = join(SANDBOX_DIRECTORY, options.name, name);
      const host = new Host({ name, attachment, directory, hasGlobalCluster: hasClusterPerRegion });
      site.hosts.push(host);
      return host;
    };
    while (scenarios.some(({ edges }) => edges > site.edges.length))
      site.edges.push(await addHost(`local-edge${site.edges.length + 1}`));
    if (hasClusterPerRegion) await addHost("remote-edge1");
    for (const { region, rttMs } of scenarios.flatMap(({ machines }) => machines)) {
      if (site.#workerByRttMs.has(rttMs)) continue;
      const worker = await addHost(`${region}-worker${site.#workerByRttMs.size + 1}`);
      site.#workerByRttMs.set(rttMs, worker);
      await worker.namespace.startServer(MACHINE_HOST, [
        worker.ip,
        worker.managementIp,
        String(CONTROL_PORT),
      ]);
      if (rttMs === RTT_MS.otherZone) await network.delay(site.edges, [worker], rttMs);
    }
    const { local = [], remote = [] } = Object.groupBy(site.hosts, ({ region }) => region);
    await network.delay(local, remote, RTT_MS.remote);
    return site;
  }

  /** Returns a port that is unused on all hosts of the site. */
  allocatePort(): number {
    return this.#nextPort++;
  }

  /** Starts a new set of a scenario's machines. They have no faults until `begin` is called. */
  async startMachines(scenario: Scenario): Promise<Machine[]> {
    return await Promise.all(
      scenario.machines.map(async (spec) => {
        const host = this.#workerByRttMs.get(spec.rttMs)!;
        const port = this.allocatePort();
        await sendCommand(host, { kind: "listen", scenario, spec, port });
        return { ...spec, host, port };
      }),
    );
  }

  /** Sets the time at which the scenarios of the new machines start. */
  async begin(startUnixMs: number): Promise<void> {
    for (const worker of this.#workerByRttMs.values())
      await sendCommand(worker, { kind: "begin", startUnixMs });
  }
}

async function sendCommand({ managementIp: ip }: Host, command: HostCommand): Promise<void> {
  await send(CONTROL_PORT, "/", { ip, method: "POST", body: JSON.stringify(command) });
}

const MACHINE_HOST = join(import.meta.dirname, "machine-host.ts");
const CONTROL_PORT = 7000;
/** Above Patina's ports, and far below the kernel's ephemeral range. */
const FIRST_PORT = 10_000;
