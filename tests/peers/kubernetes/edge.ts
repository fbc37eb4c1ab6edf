/**
 * An edge as the Helm chart would run it on a node. It executes the script, the arguments and the
 * variables of the installed DaemonSet, with a token of the chart's ServiceAccount, but from the
 * checkout instead of an image.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { Namespace } from "../../network/lab/namespace.ts";
import { send, type TestResponse, until } from "../../support/request-fixture.ts";
import { cliScript } from "../../support/tested-code.ts";
import { attachHost, type Cluster, POD_NETWORK } from "./cluster.ts";
import { type Container, environmentOf } from "./pod-runner.ts";

/** Values that make the edges listen on the standard ports, as no Service forwards to them here. */
export const LAB_VALUES = {
  hostPorts: { http: 80, https: 443 },
  env: { PATINA__PROXY__THREADS: 1 },
};

const CLI = cliScript();
const ALL: Edge[] = [];

interface PodSpec {
  readonly initContainers: readonly Container[];
  readonly containers: readonly Container[];
}

interface BootOptions {
  readonly joinToken?: string;
  /** The source tree whose `patina` the init container runs. */
  readonly tree?: string;
}

export class Edge {
  readonly name: string;
  readonly ip: string;
  readonly namespace: Namespace;
  /** Patina's log, one line per entry. */
  readonly log: string[] = [];
  readonly #cluster: Cluster;
  readonly #directory: string;
  readonly #nodeName: string;
  #container = { args: [] as readonly string[], env: {} };
  #child: ChildProcess | null = null;

  private constructor(cluster: Cluster, namespace: Namespace, ip: string, nodeName: string) {
    this.#nodeName = nodeName;
    this.name = namespace.name;
    this.ip = ip;
    this.namespace = namespace;
    this.#cluster = cluster;
    this.#directory = join(cluster.directory, this.name);
  }

  /** Sets up the node with this number, which is at least 1, and runs the chart's init container. */
  static async create(
    cluster: Cluster,
    number: number,
    { nodeName = `node${number}`, ...options }: BootOptions & { nodeName?: string } = {},
  ): Promise<Edge> {
    const ip = `${cluster.network}.${10 + number}`;
    const namespace = await attachHost(`${cluster.name}-node${number}`, ip);
    const edge = new Edge(cluster, namespace, ip, nodeName);
    ALL.push(edge);
    await edge.namespace.ip([`route add ${POD_NETWORK}.0/24 via ${cluster.network}.1`]);
    await edge.boot(options);
    return edge;
  }

  /** Runs the init container of the current DaemonSet, as for a new pod on this node. */
  async boot({ joinToken = "", tree }: BootOptions = {}): Promise<void> {
    const bin = join(this.#directory, "bin");
    mkdirSync(bin, { recursive: true });
    const script = `#!/bin/sh\nexec "${process.execPath}" "${cliScript(tree)}" "$@"\n`;
    writeFileSync(join(bin, "patina"), script, { mode: 0o755 });
    await this.rotateToken();
    const { api, url, caFile } = this.#cluster;
    const { spec } = await api.call<{ spec: { template: { spec: PodSpec } } }>(
      "/apis/apps/v1/namespaces/patina/daemonsets/patina",
    );
    const init = spec.template.spec.initContainers.at(-1)!;
    const main = spec.template.spec.containers[0]!;
    const fields: Record<string, string> = {
      "spec.nodeName": this.#nodeName,
      "status.hostIP": this.ip,
      JOIN_TOKEN: joinToken,
    };
    const access = {
      PATINA__SOURCES__KUBERNETES__URL: url,
      PATINA__SOURCES__KUBERNETES__CA_FILE: caFile,
      PATINA__SOURCES__KUBERNETES__TOKEN_FILE: join(this.#directory, "token"),
    };
    const PATH = `${bin}:${process.env["PATH"]}`;
    await this.#run(init.command!, { ...environmentOf(init, fields), ...access, PATH });
    for (const { name, valueFrom: { secretKeyRef: from } = {} } of main.env ?? []) {
      if (from === undefined) continue;
      const path = `/api/v1/namespaces/patina/secrets/${from.name}`;
      fields[name] = atob((await api.call<{ data: typeof fields }>(path)).data[from.key]!);
    }
    this.#container = { args: main.args!, env: { ...environmentOf(main, fields), ...access } };
  }

  /** Returns the path of a file in the edge's data directory. */
  fileOf(name: string): string {
    return join(this.#directory, "patina-data", name);
  }

  /** Prints the end of every edge's log, to explain a failure. */
  static printLogs(): void {
    for (const { name, log } of ALL)
      process.stderr.write(`== ${name}\n${log.slice(-40).join("\n")}\n`);
  }

  /** Returns whether the edge has most recently logged that it holds the Lease. */
  get isLeader(): boolean {
    return (
      this.log
        .findLast((line) => line.includes('"kubernetes-lease"'))
        ?.includes('"leader":true') === true
    );
  }

  async start(): Promise<void> {
    const env = { ...process.env, ...this.#container.env };
    const command = [
      `--net=/run/netns/${this.name}`,
      process.execPath,
      CLI,
      ...this.#container.args,
    ];
    const child = spawn("nsenter", command, {
      env,
      cwd: this.#directory,
      stdio: ["ignore", "ignore", "pipe"],
    });
    this.#child = child;
    this.log.length = 0;
    createInterface({ input: child.stderr }).on("line", (line) => this.log.push(line));
    await until(`${this.name} is ready`, async () => {
      if (child.exitCode !== null) throw new Error(`${this.name} has exited`);
      // The chart's readiness probe.
      await this.namespace.run(["curl", "-fs", "--noproxy", "*", "http://127.0.0.1:9090/readyz"]);
      return true;
    });
  }

  /** Stops the edge as the kubelet does. */
  async stop(): Promise<void> {
    this.#child!.kill("SIGTERM");
    await once(this.#child!, "exit");
  }

  async kill(): Promise<void> {
    while ((await this.namespace.signal("SIGKILL")) > 0);
  }

  /** Runs a command as `kubectl exec` would, and returns its output. */
  cli(...args: readonly string[]): Promise<string> {
    return this.#run([process.execPath, CLI, ...args], this.#container.env);
  }

  request(host: string, path = "/"): Promise<TestResponse> {
    return send(80, path, { ip: this.ip, headers: { host } });
  }

  /** Replaces the token file, as the kubelet does, with a new token of the chart's ServiceAccount. */
  async rotateToken(): Promise<void> {
    const path = "/api/v1/namespaces/patina/serviceaccounts/patina/token";
    const { status } = await this.#cluster.create<{ status: { token: string } }>(path, {
      spec: {},
    });
    writeFileSync(join(this.#directory, "token"), status.token);
  }

  #run(command: readonly string[], env: Readonly<Record<string, string>>): Promise<string> {
    const variables = Object.entries(env).map(([name, value]) => `${name}=${value}`);
    return this.namespace.run(["env", "-C", this.#directory, ...variables, ...command]);
  }
}
