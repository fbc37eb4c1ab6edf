/** One host of a lab: an edge, or a worker host with an agent and a machine. */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { HostRunner } from "../../support/host-runner.ts";
import { ReplicaClient } from "../../support/replica-client.ts";
import type { Namespace } from "./namespace.ts";
import type { Attachment } from "./network.ts";

/** A host's name gives its region and its role, as in `ams-edge1` or `syd-worker2`. */
export type HostName = `${string}-${"edge" | "worker"}${number}`;

/** Ports are the same on all hosts. */
export const PORTS = {
  http: 8080,
  api: 8081,
  globalApi: 8082,
  gateway: 8443,
  gossip: 8787,
  globalGossip: 8788,
  metrics: 9090,
  machine: { http: 3000, h2c: 3001 },
} as const;

export const API_TOKEN = "token-of-the-network-lab";

export interface HostOptions {
  readonly name: HostName;
  readonly attachment: Attachment;
  readonly directory: string;
  /** Whether the edges of the lab form a global cluster. */
  readonly hasGlobalCluster: boolean;
}

export class Host {
  readonly name: HostName;
  readonly region: string;
  readonly isEdge: boolean;
  /** Address that other hosts connect to. */
  readonly ip: string;
  /** Address that the test connects to. */
  readonly managementIp: string;
  readonly directory: string;
  readonly namespace: Namespace;
  /** The host's replica in the cluster of its region. */
  readonly regional: ReplicaClient;
  /** The host's replica in the global cluster, or null if it has none. */
  readonly global: ReplicaClient | null;
  /** Patina's log, one line per entry. */
  readonly log: string[] = [];
  /** IDs of the requests that the host's machine has received. */
  readonly receivedRequests: string[] = [];
  readonly #runner: HostRunner;

  constructor({ name, attachment, directory, hasGlobalCluster }: HostOptions) {
    this.name = name;
    this.region = name.slice(0, name.lastIndexOf("-"));
    this.isEdge = /-edge\d+$/.test(name);
    this.ip = attachment.ip;
    this.managementIp = attachment.managementIp;
    this.namespace = attachment.namespace;
    this.directory = directory;
    const replica = (cluster: string, port: number): ReplicaClient =>
      new ReplicaClient({ host: name, cluster, ip: this.managementIp, port, token: API_TOKEN });
    this.regional = replica(this.region, PORTS.api);
    this.global = this.isEdge && hasGlobalCluster ? replica("global", PORTS.globalApi) : null;
    this.#runner = new HostRunner({
      name,
      isEdge: this.isEdge,
      configFile: join(directory, "patina.toml"),
      ip: this.managementIp,
      metricsPort: PORTS.metrics,
      onLog: (line) => this.log.push(line),
    });
  }

  /** Starts Patina, from the source tree `code` if given. */
  startPatina(code?: string): void {
    this.#runner.start({ code, launcher: this.namespace.launcher, isOutputStored: false });
  }

  /** Starts the host's machine and waits until it listens. */
  async startMachine(): Promise<void> {
    const args = [this.name, String(PORTS.machine.http), String(PORTS.machine.h2c)];
    await this.namespace.startServer(MACHINE_SERVER, args, (id) => this.receivedRequests.push(id));
  }

  /** Returns whether `/readyz` responds with 200. Throws if Patina has exited. */
  async isReady(): Promise<boolean> {
    return await this.#runner.isReady();
  }

  /** Returns the sum of all samples of a metric. */
  async metric(name: string): Promise<number> {
    return await this.#runner.metric(name);
  }

  /** Freezes all processes of the host for a while. Its kernel keeps acknowledging packets. */
  async pause(durationMs: number): Promise<void> {
    await this.namespace.signal("SIGSTOP");
    await sleep(durationMs);
    await this.namespace.signal("SIGCONT");
  }
}

const MACHINE_SERVER = join(import.meta.dirname, "machine-server.ts");
