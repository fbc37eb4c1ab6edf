/** The network, the hosts and the machines, which are the same for every stack. */
import { join } from "node:path";
import { Host, type HostName } from "#tests/network/lab/host.ts";
import { Network } from "#tests/network/lab/network.ts";
import { assertInSandbox, SANDBOX_DIRECTORY } from "#tests/network/lab/sandbox.ts";
import { send } from "#tests/support/request-fixture.ts";
import { nameOf } from "../platform/workload.ts";
import { childrenOf } from "../support/process-figures.ts";
import type { MachineAction } from "./machine-host.ts";
import {
  edgeOf,
  HOSTS,
  type Machine,
  type Placement,
  placementsOf,
  range,
  type Region,
  REGIONS,
  roundTripMs,
} from "./topology.ts";

/** A proxy and its control plane, running on all hosts. */
export interface Stack {
  /** Publishes a running machine, and resolves when the edge of its region uses it. */
  add(machine: Machine): Promise<void>;
  /** Takes a machine out of service, and calls `stop` as soon as that is safe. */
  remove(machine: Machine, stop: () => Promise<void>): Promise<void>;
}

export class Testbed {
  readonly network: Network;
  readonly apps: number;
  readonly hosts: Host[] = [];
  /** The current machines of all apps. */
  readonly machines = new Set<Machine>();
  /** Processes that belong to the testbed and not to the stack. */
  #ownPids = new Set<number>();
  #nextPort = FIRST_MACHINE_PORT;

  private constructor(network: Network, apps: number) {
    this.network = network;
    this.apps = apps;
  }

  /** Creates the network and starts all machines. Everything ends with the sandbox. */
  static async start(apps: number): Promise<Testbed> {
    assertInSandbox();
    const testbed = new Testbed(await Network.create(1), apps);
    await testbed.#createHosts();
    await Promise.all(
      testbed.workers.map(({ namespace, ip, managementIp }) =>
        namespace.startServer(MACHINE_HOST, [ip, managementIp, String(CONTROL_PORT)]),
      ),
    );
    await testbed.startMachines(range(apps).flatMap(placementsOf));
    testbed.#ownPids = new Set(childrenOf(process.pid));
    return testbed;
  }

  get workers(): Host[] {
    return this.hosts.filter(({ isEdge }) => !isEdge);
  }

  host(name: HostName): Host {
    return this.hosts.find((host) => host.name === name)!;
  }

  edge(region: Region): Host {
    return this.host(edgeOf(region));
  }

  hostsIn(region: Region): Host[] {
    return this.hosts.filter((host) => host.region === region);
  }

  machinesOn(name: HostName): Machine[] {
    return [...this.machines].filter(({ host }) => host === name);
  }

  async startMachines(placements: readonly Placement[]): Promise<Machine[]> {
    const machines = placements.map(({ app, region, host }) => {
      const port = this.#nextPort++;
      return { app, region, host, port, id: `${nameOf(app)}-${port}` };
    });
    await this.control("start", machines);
    for (const machine of machines) this.machines.add(machine);
    return machines;
  }

  async control(action: MachineAction, machines: readonly Machine[]): Promise<void> {
    await Promise.all(
      [...Map.groupBy(machines, ({ host }) => host)].map(([host, onHost]) =>
        send(CONTROL_PORT, `/${action}`, {
          ip: this.host(host).managementIp,
          method: "POST",
          body: JSON.stringify(onHost),
        }),
      ),
    );
  }

  /** Starts a program of the stack on a host. Its exit ends the benchmark, and shows its last output. */
  startProgram(host: Host, command: readonly string[]): void {
    const child = host.namespace.start(command);
    let output = "";
    for (const stream of [child.stdout, child.stderr])
      stream.on("data", (chunk) => (output = `${output}${String(chunk)}`.slice(-OUTPUT_CHARS_MAX)));
    child.once("close", () => {
      throw new Error(`${command.join(" ")} exited on ${host.name}:\n${output}`);
    });
  }

  /** Returns the root PIDs of the stack's process trees, on all hosts. */
  stackPids(): number[] {
    return childrenOf(process.pid).filter((pid) => !this.#ownPids.has(pid));
  }

  async #createHosts(): Promise<void> {
    for (const name of HOSTS) {
      const attachment = await this.network.attach(name);
      const directory = join(SANDBOX_DIRECTORY, name);
      this.hosts.push(new Host({ name, attachment, directory, hasGlobalCluster: true }));
      await attachment.namespace.run(["tee", "/proc/sys/net/ipv4/tcp_congestion_control"], "reno");
    }
    for (const [index, one] of REGIONS.entries()) {
      for (const other of REGIONS.slice(index + 1))
        await this.network.delay(this.hostsIn(one), this.hostsIn(other), roundTripMs(one, other));
    }
  }
}

const MACHINE_HOST = join(import.meta.dirname, "machine-host.ts");
const CONTROL_PORT = 7000;
/** Machines use ports below the kernel's ephemeral range, which starts at 32768. */
const FIRST_MACHINE_PORT = 10_000;
const OUTPUT_CHARS_MAX = 4_000;
