/**
 * A platform of real Patina hosts, each in its own network namespace, on a network that a scenario can
 * break. Each region is a cluster. With more than one region, the edges also form the global cluster.
 *
 * ```ts
 * await using lab = await Lab.start({ hosts: ["ams-edge1", "ams-worker1", "ams-worker2"] });
 * await lab.deploy({ on: lab.workers });
 * const traffic = lab.startTraffic(lab.host("ams-edge1"));
 * await lab.network.isolate([lab.host("ams-worker1")]);
 * await traffic.waitForResults(100);
 * expect(countFailures(await traffic.stop())).toEqual({});
 * ```
 */
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createCertificateAuthority } from "#replica/driver/certificates/certificates.ts";
import { PATIENT_WATCHDOG } from "../../support/host-files.ts";
import type { ReplicaClient } from "../../support/replica-client.ts";
import { until } from "../../support/request-fixture.ts";
import { Traffic } from "../../support/traffic-fixture.ts";
import { waitForConvergence } from "./convergence.ts";
import { type ConfigTable, writeHostFiles } from "./host-config.ts";
import { Host, type HostName, PORTS } from "./host.ts";
import { Network } from "./network.ts";
import { assertInSandbox, SANDBOX_DIRECTORY } from "./sandbox.ts";
import { type RequestOptions, type RequestResult, sendRequest } from "./traffic.ts";
import { Writers } from "./writers.ts";

export interface LabOptions {
  readonly hosts: readonly HostName[];
  /** Returns the config keys of a host that differ from the defaults. */
  readonly config?: (host: Host) => ConfigTable;
  /** Sets delays or an MTU before the hosts start. */
  readonly prepare?: (lab: Lab) => Promise<void>;
  /** Checkouts of other versions of Patina, for the hosts that run them. */
  readonly checkouts?: Readonly<Partial<Record<HostName, string>>>;
  /**
   * Keeps the default watchdog timeouts, which need an otherwise idle computer. See
   * `PATIENT_WATCHDOG`.
   */
  readonly hasDefaultWatchdog?: boolean;
  /** Starts only a few hosts at a time, and no machines, so that dozens of hosts fit on a few cores. */
  readonly isLarge?: boolean;
}

export interface Deployment {
  /** Worker hosts that get a machine. */
  readonly on: readonly Host[];
  /** The app is served as `APP.test`. Default: `web`. */
  readonly app?: string;
  /** Protocol between the edge and the machines. Default: `http`. */
  readonly protocol?: keyof typeof PORTS.machine;
}

export class Lab implements AsyncDisposable {
  readonly network: Network;
  readonly hosts: Host[] = [];
  readonly #number: number;
  readonly #clients = new DisposableStack();

  private constructor(number: number, network: Network) {
    this.#number = number;
    this.network = network;
  }

  /** Starts all hosts and waits until they are ready and have joined their clusters. */
  static async start(options: LabOptions): Promise<Lab> {
    assertInSandbox();
    const number = reserveLabNumber();
    await using cleanup = new AsyncDisposableStack();
    const lab = cleanup.use(new Lab(number, await Network.create(number)));
    await lab.#createHosts(options);
    await options.prepare?.(lab);
    const waitFor = (host: Host) => until(`${host.name} is ready`, () => host.isReady());
    for (const [at, host] of lab.hosts.entries()) {
      const earlier = options.isLarge === true ? lab.hosts[at - STARTING_MAX] : undefined;
      if (earlier !== undefined) await waitFor(earlier);
      host.startPatina(options.checkouts?.[host.name]);
    }
    if (options.isLarge !== true) await Promise.all(lab.workers.map((host) => host.startMachine()));
    for (const host of lab.hosts) await waitFor(host);
    await lab.converge();
    cleanup.move();
    return lab;
  }

  get edges(): Host[] {
    return this.hosts.filter(({ isEdge }) => isEdge);
  }

  get workers(): Host[] {
    return this.hosts.filter(({ isEdge }) => !isEdge);
  }

  /** The replicas of all clusters. */
  get replicas(): ReplicaClient[] {
    return this.hosts.flatMap(({ regional, global }) => (global ? [regional, global] : [regional]));
  }

  host(name: HostName): Host {
    const host = this.hosts.find((each) => each.name === name);
    if (host === undefined) throw new Error(`the lab has no host ${name}`);
    return host;
  }

  /** Returns the hosts of a region. */
  region(name: string): Host[] {
    return this.hosts.filter(({ region }) => region === name);
  }

  /** Publishes an app and waits until every edge serves it. */
  async deploy({ on, app = "web", protocol = "http" }: Deployment): Promise<void> {
    for (const { name, ip, region, regional } of on) {
      const services = [{ name: "web", address: `${ip}:${PORTS.machine[protocol]}`, protocol }];
      const machine = { app, region, state: "started", services };
      await regional.put(`/v1/machines/${app}-${name}`, machine);
    }
    await on[0]?.regional.put(`/v1/hostnames/${app}.test`, { app });
    for (const edge of this.edges) {
      const isServed = async () => (await sendRequest(edge, { app })).failure === null;
      await until(`${edge.name} serves ${app}`, isServed);
    }
    await this.converge();
  }

  /** Starts sending requests to an edge at a fixed rate. `onResult` is called as each one finishes. */
  startTraffic(
    edge: Host,
    options: RequestOptions = {},
    onResult?: (result: RequestResult) => void,
  ): Traffic {
    const send = async (): Promise<RequestResult> => {
      const result = await sendRequest(edge, options);
      onResult?.(result);
      return result;
    };
    return this.#clients.use(new Traffic(send, { intervalMs: REQUEST_INTERVAL_MS }));
  }

  /** Starts writing rows to every replica. */
  startWriters(): Writers {
    return this.#clients.use(new Writers(this.replicas));
  }

  /** Waits until every cluster has converged. Writers must be stopped first. */
  async converge(): Promise<void> {
    await waitForConvergence(this.replicas);
  }

  /** Stops the writers, waits for convergence and returns the acknowledged writes that were lost. */
  async findLostWrites(writers: Writers): Promise<string[]> {
    await writers.stop();
    if (writers.acknowledgedCount === 0)
      throw new Error(`all writes failed: ${writers.rejected[0]}`);
    await this.converge();
    return await writers.findLost();
  }

  /** Removes the lab. If `PATINA_LAB_LOGS` names a directory, the hosts' logs are saved there. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#clients.dispose();
    await this.network.remove();
    const logs = process.env["PATINA_LAB_LOGS"];
    for (const { name, log, directory } of this.hosts) {
      rmSync(directory, { recursive: true, force: true });
      if (logs === undefined) continue;
      mkdirSync(logs, { recursive: true });
      writeFileSync(join(logs, `lab${this.#number}-${name}.log`), `${log.join("\n")}\n`);
    }
  }

  async #createHosts(options: LabOptions): Promise<void> {
    const regions = new Set(options.hosts.map((name) => name.slice(0, name.lastIndexOf("-"))));
    for (const name of options.hosts) {
      const attachment = await this.network.attach(name);
      const directory = join(SANDBOX_DIRECTORY, String(this.#number), name);
      this.hosts.push(
        new Host({ name, attachment, directory, hasGlobalCluster: regions.size > 1 }),
      );
    }
    const authority = await createCertificateAuthority({ nowMs: Date.now() });
    const watchdog = options.hasDefaultWatchdog === true ? {} : PATIENT_WATCHDOG;
    for (const host of this.hosts) {
      const overrides = [watchdog, options.config?.(host) ?? {}];
      await writeHostFiles(host, { hosts: this.hosts, authority, overrides });
    }
  }
}

/** Returns a number that no other lab in the sandbox has had. Creating its directory is atomic. */
export function reserveLabNumber(): number {
  for (let number = 1; number <= LABS_MAX; number += 1) {
    try {
      mkdirSync(join(SANDBOX_DIRECTORY, String(number)));
      return number;
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "EEXIST") throw error;
    }
  }
  throw new Error(`one run can start at most ${LABS_MAX} labs`);
}

const REQUEST_INTERVAL_MS = 50;
/** Number of hosts of a large lab that start at the same time. */
const STARTING_MAX = 4;
/** The lab's number must fit in one byte of its management IP addresses. */
const LABS_MAX = 254;
