/**
 * End-to-end test fixture: a small cluster of real Patina processes on loopback, with its own CA,
 * system-assigned ports and machines to route to.
 *
 * Waits poll or watch the logs and never rely on a fixed delay. A failed wait includes the end of
 * the log in its error. `close` stops every process and removes the directory, even after a
 * failure.
 */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { stringify } from "smol-toml";
import type { PatinaError } from "#base/errors.ts";
import { joinHostPort } from "#base/net/host-port.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { createRestrictedCredentials } from "#proxy/control/hosts/enrollment/signer/restricted-credentials-fixture.ts";
import { sendAdminRequest } from "#replica/admin/admin-client.ts";
import { createCertificateAuthority } from "#replica/driver/certificates/certificates.ts";
import {
  clientFiles,
  type ConfigSections,
  generatedToken,
  issueMemberFiles,
  loopbackConfig,
  PATIENT_WATCHDOG,
  writeFiles,
} from "./host-files.ts";
import { openHosts } from "./host-logs.ts";
import { HostRunner } from "./host-runner.ts";
import type { ProcessExit } from "./process-fixture.ts";
import { ReplicaClient, type Status } from "./replica-client.ts";
import { type TestResponse, LIMIT_MS, send, until } from "./request-fixture.ts";

/** Options for one test host. */
export interface HostOptions {
  readonly name: string;
  readonly kind: "edge" | "worker" | "restricted";
  /** Names of the hosts to use as bootstrap peers, or as the members of a restricted host. */
  readonly bootstrap?: readonly string[];
  /** IP address for all listeners. Defaults to `127.0.0.1`. */
  readonly ip?: string;
  /** Variables that are added to the test's own environment. */
  readonly env?: Readonly<Record<string, string>>;
  readonly openFilesMax?: number;
  /** Source tree to run (see `earlierTree`). Defaults to this repository. */
  readonly code?: string;
  /** Keys that override the default config, by section. */
  readonly config?: ConfigSections;
}

/** A parsed log line. */
export type LogLine = Readonly<Record<string, unknown>> & { readonly event: string };

/** The hosts and machines of one test file. */
export class Cluster {
  readonly folder = mkdtempSync(join(tmpdir(), "patina-cluster-"));
  readonly #hosts = new Map<string, TestHost>();
  readonly #machines: TestMachine[] = [];
  /** Private key of the CA whose certificate is `ca.pem` in each host's directory. */
  authorityKeyPem = "";
  authorityPem = "";

  /** Writes the config and certificates of all hosts, without starting them. */
  static async create(all: readonly HostOptions[]): Promise<Cluster> {
    const cluster = new Cluster();
    const ports = await freePorts(all.length * 4);
    for (const options of all) {
      const host = new TestHost(options, cluster.folder, ports.splice(0, 4));
      cluster.#hosts.set(options.name, host);
      openHosts.add(host);
    }
    await cluster.#writeFiles();
    return cluster;
  }

  /**
   * Creates a cluster of one worker host and one edge that bootstraps from it. `config` applies to
   * the edge.
   */
  static async pair(
    config: HostOptions["config"] = {},
    limits: Pick<HostOptions, "openFilesMax"> = {},
  ): Promise<{ cluster: Cluster; worker: TestHost; edge: TestHost }> {
    const cluster = await Cluster.create([
      { name: "worker", kind: "worker" },
      { name: "edge", kind: "edge", bootstrap: ["worker"], config, ...limits },
    ]);
    return { cluster, worker: cluster.host("worker"), edge: cluster.host("edge") };
  }

  host(name: string): TestHost {
    const host = this.#hosts.get(name);
    if (!host) throw new Error(`the cluster has no host named ${name}`);
    return host;
  }

  /** Starts the hosts concurrently and waits until all are ready. */
  async start(...names: readonly string[]): Promise<void> {
    for (const name of names) this.host(name).start();
    await Promise.all(names.map((name) => this.host(name).ready()));
  }

  /** Starts a machine, which is an HTTP server that responds with its ID. */
  async startMachine(id: string, ip = "127.0.0.1"): Promise<TestMachine> {
    const machine = await TestMachine.start(id, ip);
    this.#machines.push(machine);
    return machine;
  }

  /** Creates the key and certificate of a restricted host in the region and the pool `test`. */
  certifyRestricted(name: string, ip = "127.0.0.1") {
    const authority = { certificatePem: this.authorityPem, keyPem: this.authorityKeyPem };
    return createRestrictedCredentials(authority, { name, region: "test", pool: "test", ip });
  }

  /** Stops all hosts and machines and removes the directory. */
  async close(): Promise<void> {
    for (const machine of this.#machines) machine.kill();
    await Promise.all([...this.#hosts.values()].map((host) => host.end()));
    for (const host of this.#hosts.values()) openHosts.delete(host);
    rmSync(this.folder, { recursive: true, force: true });
  }

  async #writeFiles(): Promise<void> {
    const hosts = [...this.#hosts.values()];
    const authority = await createCertificateAuthority({ nowMs: Date.now() });
    this.authorityKeyPem = authority.keyPem;
    this.authorityPem = authority.certificatePem;
    const memberFiles = await issueMemberFiles(authority, [...new Set(hosts.map(({ ip }) => ip))]);
    for (const host of hosts) {
      const { name, kind, bootstrap = [] } = host.options;
      const certificates =
        kind === "restricted"
          ? clientFiles(authority, await this.certifyRestricted(name, host.ip))
          : memberFiles;
      const config = host.config(bootstrap.map((peer) => this.host(peer).gossip));
      writeFiles(host.folder, { ...certificates, "patina.toml": stringify(config) });
    }
  }
}

/** One host: a supervisor with its edge or agent. */
export class TestHost {
  readonly options: HostOptions;
  readonly folder: string;
  readonly ip: string;
  readonly ports: { readonly gossip: number; readonly api: number };
  readonly metricsPort: number;
  readonly httpPort: number;
  readonly #log: LogLine[] = [];
  readonly #watchers = new Set<() => void>();
  readonly #runner: HostRunner;
  readonly #replica: ReplicaClient;

  constructor(options: HostOptions, folder: string, ports: readonly number[]) {
    const [gossip = 0, api = 0, metrics = 0, http = 0] = ports;
    this.options = options;
    this.folder = join(folder, options.name);
    this.ip = options.ip ?? "127.0.0.1";
    this.ports = { gossip, api };
    this.metricsPort = metrics;
    this.httpPort = http;
    const { ip, configFile } = this;
    const { name, kind } = options;
    this.#replica = new ReplicaClient({
      host: name,
      cluster: "test",
      ip,
      port: api,
      token: () => this.token,
    });
    this.#runner = new HostRunner({
      name,
      isEdge: kind === "edge",
      configFile,
      ip,
      metricsPort: metrics,
      onLog: (line) => {
        this.#log.push(readLine(line));
        for (const watcher of this.#watchers) watcher();
      },
    });
  }

  /** The gossip address that other replicas connect to. */
  get gossip(): string {
    return joinHostPort(this.ip, this.ports.gossip);
  }

  /** The API address as `host:port`, for use in command-line flags. */
  get apiAddress(): string {
    return joinHostPort(this.ip, this.ports.api);
  }

  /** The configured or generated admin token. Undefined if the host has not generated one yet. */
  get token(): string | undefined {
    const authz = this.options.config?.["api"]?.["authz"] as Record<string, string> | undefined;
    return authz?.["bearer-token"] ?? generatedToken(this.databaseFile);
  }

  /** The header that gives a request to the host's API admin access. */
  get authorization(): { authorization: string } {
    return { authorization: `Bearer ${this.token}` };
  }

  get configFile(): string {
    return join(this.folder, "patina.toml");
  }

  get databaseFile(): string {
    const configured = this.options.config?.["db"]?.["path"] as string | undefined;
    return resolve(this.folder, configured ?? "patina.db");
  }

  /** All log lines so far, across restarts. */
  get log(): readonly LogLine[] {
    return this.#log;
  }

  /**
   * Returns a Corrosion-style config with no Patina-specific sections, and writes a schema with one
   * table, `t (id, v)`. Entries in `sections` replace the default sections.
   */
  corrosionConfig(sections: ConfigSections): string {
    const schemas = join(this.folder, "schemas");
    mkdirSync(schemas, { recursive: true });
    writeFileSync(
      join(schemas, "t.sql"),
      "CREATE TABLE t (id INTEGER NOT NULL PRIMARY KEY, v TEXT);",
    );
    return stringify({
      db: { path: this.databaseFile, schema_paths: [schemas] },
      gossip: { addr: this.gossip },
      api: { addr: this.apiAddress },
      admin: { path: join(this.folder, "admin.sock") },
      telemetry: { prometheus: { addr: joinHostPort(this.ip, this.metricsPort) } },
      ...sections,
    });
  }

  /** Returns the host's config, with `bootstrap` as its bootstrap addresses. */
  config(bootstrap: readonly string[]): Record<string, unknown> {
    const { name, kind, config = {} } = this.options;
    const host = {
      name,
      region: "test",
      ip: this.ip,
      ports: { ...this.ports, metrics: this.metricsPort, http: this.httpPort },
      isEdge: kind === "edge",
      isRestricted: kind === "restricted",
      bootstrap,
    };
    return loopbackConfig(host, PATIENT_WATCHDOG, config);
  }

  /** Starts the process, from the source tree `code` if given. Call `ready` to wait for it. */
  start({ code = this.options.code }: { readonly code?: string | undefined } = {}): void {
    const { env = {}, openFilesMax } = this.options;
    this.#runner.start({ env, openFilesMax, code });
  }

  /** Waits until `/readyz` returns 200. Fails immediately if the process exits first. */
  async ready(): Promise<void> {
    await until(`${this.options.name} is ready`, () => this.#runner.isReady());
  }

  /** Waits for the first log line with this event, skipping the first `from` lines. */
  async logged(event: string, options: { from?: number } = {}): Promise<LogLine> {
    const find = (): LogLine | undefined =>
      this.#log.slice(options.from ?? 0).find((line) => line.event === event);
    const { promise, resolve, reject } = Promise.withResolvers<LogLine>();
    const look = (): void => {
      const line = find();
      if (line) resolve(line);
    };
    const give = (): void => reject(new Error(`no ${event} in the log:\n${this.tail()}`));
    const deadline = setTimeout(give, LIMIT_MS);
    this.#watchers.add(look);
    look();
    try {
      return await promise;
    } finally {
      clearTimeout(deadline);
      this.#watchers.delete(look);
    }
  }

  /** Sends a signal to the supervisor. */
  signal(signal: NodeJS.Signals): void {
    this.#runner.process?.child.kill(signal);
  }

  /** Returns the PID of the supervisor's edge or agent process. Throws if there is none. */
  edgePid(): number {
    const edge = this.childPid();
    if (edge === null) throw new Error(`${this.options.name} has no edge process`);
    return edge;
  }

  /** Returns the PID of the supervisor's edge or agent process, or null if there is none. */
  childPid(): number | null {
    const { pid } = this.#runner.process!.child;
    const children = readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8").trim().split(" ");
    const edge = Number(children[0]);
    return Number.isInteger(edge) && edge > 1 ? edge : null;
  }

  /** Waits for the supervisor to exit and returns its exit status. */
  async ending(): Promise<ProcessExit> {
    return await this.#runner.process!.ending;
  }

  /** Sends a request to the host's API. */
  async api(method: string, path: string, body?: unknown): Promise<TestResponse> {
    return await this.#replica.request(method, path, body);
  }

  /** PUTs a document to the API, expects 200 and returns the parsed response. */
  async put(path: string, document: unknown): Promise<{ version: unknown }> {
    return await this.#replica.put(path, document);
  }

  /** Publishes a machine, an app with the same ID, and a hostname for that app. */
  async publish(hostname: string, machine: TestMachine): Promise<void> {
    const app = machine.id;
    await this.put(`/v1/apps/${app}`, { name: app });
    await this.put(`/v1/hostnames/${hostname}`, { app });
    await this.put(`/v1/machines/${app}`, machine.document(app));
  }

  /** Fetches the replica's status. An error response does not throw, so that a wait can continue. */
  async status(): Promise<Status> {
    return JSON.parse((await this.api("GET", "/v1/status")).text) as Status;
  }

  /** Returns the sum of a metric's samples. */
  async metric(name: string): Promise<number> {
    return await this.#runner.metric(name);
  }

  /** Sends a request through the edge on a new connection. */
  async request(host: string, path = "/"): Promise<TestResponse> {
    return await send(this.httpPort, path, { ip: this.ip, headers: { host } });
  }

  /** Waits until the machine `id` serves requests for `host`. */
  async routes(host: string, id: string): Promise<void> {
    await until(`${this.options.name} routes ${host} to ${id}`, async () => {
      const answer = await this.request(host);
      return answer.status === 200 && answer.text === id;
    });
  }

  /** Waits until requests for `host` get this status code. */
  async refuses(host: string, status: number): Promise<void> {
    await until(`${this.options.name} responds with ${status} for ${host}`, async () => {
      return (await this.request(host)).status === status;
    });
  }

  /**
   * Returns the region of the first routing candidate for `host`. Undefined if there is no
   * candidate or the admin socket is unreachable.
   */
  async regionOf(host: string): Promise<string | undefined> {
    const path = join(this.folder, "state", "admin.sock");
    try {
      for await (const reply of sendAdminRequest({ path }, { Edge: { Explain: { host } } })) {
        if (reply.kind !== "json") continue;
        return (reply.value as { candidates: { region: string }[] }).candidates[0]?.region;
      }
    } catch (error) {
      if ((error as PatinaError).code !== "ADMIN_UNREACHABLE") throw error;
    }
    return undefined;
  }

  /** Waits until the first routing candidate for `host` is in `region`. */
  async serves(host: string, region: string): Promise<void> {
    await until(`${this.options.name} serves ${host} from ${region}`, async () => {
      return (await this.regionOf(host)) === region;
    });
  }

  /** Returns the last 40 log lines. */
  tail(): string {
    return this.#runner.tail();
  }

  /** Stops the host, killing it if necessary. */
  async end(): Promise<void> {
    await this.#runner.process?.end();
  }
}

/** A test machine: an HTTP server in a separate process, so that a test can kill it. */
export class TestMachine {
  readonly id: string;
  /** The address as `host:port`, for machine documents. */
  readonly address: string;
  readonly #child: ChildProcess;

  private constructor(id: string, address: string, child: ChildProcess) {
    this.id = id;
    this.address = address;
    this.#child = child;
  }

  static async start(id: string, ip: string): Promise<TestMachine> {
    const child = spawn(process.execPath, ["-e", MACHINE, id, ip], {
      stdio: ["ignore", "pipe", "inherit"],
    });
    const [port] = (await once(child.stdout, "data")) as [Buffer];
    return new TestMachine(id, joinHostPort(ip, Number(port.toString())), child);
  }

  /** Returns a complete document for `PUT /v1/machines/{id}`. */
  document(app: string, options: { state?: string; softLimit?: number } = {}): unknown {
    const { state = "started", softLimit = 500 } = options;
    const service = { name: "web", address: this.address, soft_limit: softLimit, hard_limit: 1000 };
    return { app, region: "test", state, services: [service] };
  }

  /** Kills the process with SIGKILL. */
  kill(): void {
    this.#child.kill("SIGKILL");
  }
}

function readLine(line: string): LogLine {
  if (!line.startsWith("{")) return { event: "text", msg: line };
  return JSON.parse(line) as LogLine;
}

/** `/slow` starts a response, which finishes when `/finish` is requested. */
const MACHINE = `
const { createServer } = require("node:http");
const [id, ip] = process.argv.slice(1);
const slow = [];
const server = createServer({ keepAliveTimeout: 60_000 }, (request, response) => {
  request.resume();
  if (request.url === "/slow") {
    response.write("begun ");
    return void slow.push(response);
  }
  if (request.url === "/finish") for (const one of slow.splice(0)) one.end("and ended");
  response.setHeader("content-length", Buffer.byteLength(id));
  response.end(id);
});
server.listen(0, ip, () => process.stdout.write(String(server.address().port)));
`;
