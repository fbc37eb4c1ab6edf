/** One host, and the things that an operator can do to it. */
import {
  cpSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { parse, stringify } from "smol-toml";
import { listHostProcesses } from "#cli/commands/monitor/host-processes.ts";
import { HostRunner } from "../../support/host-runner.ts";
import { ReplicaClient } from "../../support/replica-client.ts";
import { until } from "../../support/request-fixture.ts";
import { API_TOKEN, PORTS } from "../lab/host.ts";
import type { Namespace } from "../lab/namespace.ts";
import type { Attachment } from "../lab/network.ts";
import type { Journal } from "./journal.ts";
import { type HostName, isEdge, TCP_PORT } from "./layout.ts";

export interface Program {
  /** The command line that runs `patina`. */
  readonly command: readonly string[];
  readonly env: Readonly<Record<string, string>>;
}

export interface HostOptions {
  readonly name: HostName;
  readonly region: string;
  readonly attachment: Attachment;
  readonly directory: string;
  readonly program: Program;
  readonly journal: Journal;
}

export class Host {
  readonly name: HostName;
  readonly ip: string;
  readonly managementIp: string;
  readonly namespace: Namespace;
  readonly api: ReplicaClient;
  /** The program that the next command or start runs. */
  program: Program;
  /** Whether this copy has logged that its host has moved to another address. */
  isSuperseded = false;
  readonly #options: HostOptions;
  readonly #directory: string;
  readonly #log: (line: string) => void;
  readonly #runner: HostRunner;
  /** The edge or agent process that has most recently become ready. */
  #mainPid: number | undefined;

  constructor(options: HostOptions) {
    const { name, region, attachment, directory, program, journal } = options;
    this.#options = options;
    const ip = attachment.managementIp;
    this.name = name;
    this.ip = attachment.ip;
    this.managementIp = ip;
    this.namespace = attachment.namespace;
    this.api = new ReplicaClient({
      host: name,
      cluster: region,
      ip,
      port: PORTS.api,
      token: API_TOKEN,
    });
    this.#directory = directory;
    this.program = program;
    this.#log = (line) => {
      journal.log(this.isSuperseded ? `old ${name}` : name, line);
      if (line.includes('"event":"own-host-moved"')) this.isSuperseded = true;
      if (line.includes('"event":"edge-ready"'))
        this.#mainPid = (JSON.parse(line) as { pid: number }).pid;
    };
    this.#runner = new HostRunner({
      name,
      isEdge: isEdge(name),
      configFile: join(directory, "patina.toml"),
      ip,
      metricsPort: PORTS.metrics,
      onLog: this.#log,
    });
    mkdirSync(directory, { mode: 0o700, recursive: true });
  }

  /** Runs a `patina` command in the host's directory, and returns its output. */
  run(...args: string[]): Promise<string> {
    return this.namespace.run([
      "env",
      `--chdir=${this.#directory}`,
      ...this.program.command,
      ...args,
    ]);
  }

  /** Runs `patina init` or `patina join`, and enables the API, `/readyz`, an access log and a TCP port. */
  async setUp(...args: string[]): Promise<void> {
    await this.run(
      ...args,
      `--name=${this.name}`,
      `--set=api.addr=${this.managementIp}:${PORTS.api}`,
      `--set=api.authz.bearer-token=${API_TOKEN}`,
      `--set=telemetry.prometheus.addr=${this.managementIp}:${PORTS.metrics}`,
      ...(isEdge(this.name) ? EDGE_FLAGS : []),
    );
  }

  /** Starts Patina, and waits until it is ready. */
  async start(): Promise<void> {
    this.launch();
    await this.waitUntilReady();
  }

  launch(): void {
    const { child } = this.#runner.start({
      ...this.program,
      launcher: this.namespace.launcher,
      isOutputStored: false,
    });
    createInterface({ input: child.stdout! }).on("line", this.#log);
  }

  async waitUntilReady(): Promise<void> {
    await until(`${this.name} is ready`, () => this.#runner.isReady());
  }

  /** Returns the active process of a role, rather than a standby or one that drains. */
  pidOf(role: "main" | "relay"): number {
    const pids = listHostProcesses(this.#runner.process!.child.pid!)
      .filter((one) => one.role === role)
      .map(({ pid }) => pid);
    // The sandbox has its own process IDs, which only grow during a run.
    const pid = role === "relay" ? Math.max(...pids) : this.#mainPid;
    if (pid === undefined || !pids.includes(pid))
      throw new Error(`${this.name} has no active ${role} process`);
    return pid;
  }

  async stop(): Promise<void> {
    await this.#runner.process?.end();
  }

  async kill(): Promise<void> {
    // A supervisor may start a new process between the listing and the signal.
    while ((await this.namespace.signal("SIGKILL")) > 0);
  }

  /** Deletes everything that the stopped host has stored, except its keys and certificates. */
  wipe(): void {
    const data = join(this.#directory, "patina-data");
    for (const name of readdirSync(data))
      if (!KEY_DIRECTORIES.includes(name)) rmSync(join(data, name), { recursive: true });
  }

  /** Copies the stopped host's disk to another computer. */
  copyTo(attachment: Attachment): Host {
    const directory = `${this.#directory}-moved`;
    const copy = new Host({ ...this.#options, attachment, directory, program: this.program });
    cpSync(this.#directory, directory, {
      recursive: true,
      preserveTimestamps: true,
      filter: (path) => !lstatSync(path).isSocket(),
    });
    const config = readFileSync(join(directory, "patina.toml"), "utf8");
    copy.#replaceFile("patina.toml", config.replaceAll(this.managementIp, copy.managementIp));
    return copy;
  }

  setConfig(section: string, key: string, value: unknown): void {
    const config = parse(readFileSync(join(this.#directory, "patina.toml"), "utf8"));
    const table = { ...(config[section] as object | undefined), [key]: value };
    this.#replaceFile("patina.toml", stringify({ ...config, [section]: table }));
  }

  writeSites(sites: readonly object[]): void {
    this.#replaceFile("sites/sites.json", JSON.stringify({ sites }));
  }

  #replaceFile(path: string, text: string): void {
    const draft = join(this.#directory, "draft");
    writeFileSync(draft, text, { mode: 0o600 });
    renameSync(draft, join(this.#directory, path));
  }
}

const EDGE_FLAGS = ["--set=proxy.access_log=stdout", `--set=proxy.tcp.ports=[${TCP_PORT}]`];
const KEY_DIRECTORIES = ["ca", "tls", "edge-secrets"];
