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
import { join } from "node:path";
import { createInterface } from "node:readline";
import { stringify } from "smol-toml";
import { expect } from "vitest";
import type { PatinaError } from "#base/errors.ts";
import { joinHostPort } from "#base/net/host-port.ts";
import { freePorts } from "../../bin/demo/ports.ts";
import { createRestrictedCredentials } from "../../proxy/control/enrollment/restricted-certificate.ts";
import { sendAdminRequest } from "../../replica/admin/admin-client.ts";
import {
  createCertificateAuthority,
  issueClientCertificate,
  issueServerCertificate,
} from "../../replica/driver/certificates/certificates.ts";
import { openHosts } from "./host-logs.ts";
import { type TestResponse, get, LIMIT_MS, send, until } from "./request-fixture.ts";
import { type ProcessExit, type PatinaProcess, startPatina } from "./process-fixture.ts";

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
  readonly config?: Readonly<Record<string, Readonly<Record<string, unknown>>>>;
}

/** Response body of `GET /v1/status`. */
export interface Status {
  readonly actor: string;
  readonly members: readonly { actor: string; address: string; state: string }[];
  readonly heads: Readonly<Record<string, number>>;
  readonly needs: number;
  readonly fault: string | null;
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
    const nowMs = Date.now();
    const addresses = [...new Set(hosts.map((host) => host.ip))];
    const server = await issueServerCertificate(authority, { nowMs, addresses });
    const client = await issueClientCertificate(authority, { nowMs });
    for (const host of hosts) {
      mkdirSync(host.folder, { recursive: true });
      const write = (name: string, text: string): void =>
        writeFileSync(join(host.folder, name), text, { mode: 0o600 });
      write("ca.pem", authority.certificatePem);
      const isRestricted = host.options.kind === "restricted";
      const own = isRestricted ? await this.certifyRestricted(host.options.name, host.ip) : client;
      if (!isRestricted) {
        write("server.pem", server.certificatePem);
        write("server.key", server.keyPem);
      }
      write("client.pem", own.certificatePem);
      write("client.key", own.keyPem);
      const bootstrap = (host.options.bootstrap ?? []).map((name) => this.host(name).gossip);
      write("patina.toml", stringify(host.config(bootstrap)));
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
  #process: PatinaProcess | null = null;

  constructor(options: HostOptions, folder: string, ports: readonly number[]) {
    const [gossip = 0, api = 0, metrics = 0, http = 0] = ports;
    this.options = options;
    this.folder = join(folder, options.name);
    this.ip = options.ip ?? "127.0.0.1";
    this.ports = { gossip, api };
    this.metricsPort = metrics;
    this.httpPort = http;
  }

  /** The gossip address that other replicas connect to. */
  get gossip(): string {
    return joinHostPort(this.ip, this.ports.gossip);
  }

  /** The API address as `host:port`, for use in command-line flags. */
  get apiAddress(): string {
    return joinHostPort(this.ip, this.ports.api);
  }

  get configFile(): string {
    return join(this.folder, "patina.toml");
  }

  get databaseFile(): string {
    return join(this.folder, "patina.db");
  }

  /** All log lines so far, across restarts. */
  get log(): readonly LogLine[] {
    return this.#log;
  }

  /**
   * Returns a Corrosion-style config with no Patina-specific sections, and writes a schema with one
   * table, `t (id, v)`. Entries in `sections` replace the default sections.
   */
  corrosionConfig(sections: Readonly<Record<string, Readonly<Record<string, unknown>>>>): string {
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
    const at = (port: number): string => joinHostPort(this.ip, port);
    const client = { cert_file: "client.pem", key_file: "client.key" };
    const { name, kind, config = {} } = this.options;
    const sections: Record<string, Record<string, unknown>> = {
      db: { path: "./patina.db" },
      gossip: {
        addr: this.gossip,
        bootstrap: [...bootstrap],
        preset: "lan",
        tls: { cert_file: "server.pem", key_file: "server.key", ca_file: "ca.pem", client },
      },
      api: { addr: this.apiAddress },
      replica: { node: name, region: "test" },
      telemetry: { prometheus: { addr: at(this.metricsPort) } },
      watchdog: WATCHDOG,
      ...(kind === "edge" ? { proxy: { http: at(this.httpPort), threads: 1 } } : {}),
    };
    if (kind === "restricted") {
      sections["gossip"] = { standalone: true };
      sections["uplink"] = { members: [...bootstrap], ca_file: "ca.pem", ...client };
    }
    for (const [section, keys] of Object.entries(config)) {
      sections[section] = { ...sections[section], ...keys };
    }
    return sections;
  }

  /** Starts the process, from the source tree `code` if given. Call `ready` to wait for it. */
  start({ code = this.options.code }: { readonly code?: string | undefined } = {}): void {
    const command = this.options.kind === "edge" ? "run" : "agent";
    const child = startPatina([command, "--config", this.configFile], {
      env: this.options.env ?? {},
      openFilesMax: this.options.openFilesMax,
      code,
    });
    this.#process = child;
    createInterface({ input: child.child.stderr! }).on("line", (line) => {
      this.#log.push(readLine(line));
      for (const watcher of this.#watchers) watcher();
    });
  }

  /** Waits until `/readyz` returns 200. Fails immediately if the process exits first. */
  async ready(): Promise<void> {
    await until(`${this.options.name} is ready`, async () => {
      if (this.#process?.hasEnded === true)
        throw new Error(`exited before it was ready:\n${this.tail()}`);
      return (await get(this.metricsPort, "/readyz", { ip: this.ip })).status === 200;
    });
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
    this.#process?.child.kill(signal);
  }

  /** Returns the PID of the supervisor's edge or agent process. Throws if there is none. */
  edgePid(): number {
    const edge = this.childPid();
    if (edge === null) throw new Error(`${this.options.name} has no edge process`);
    return edge;
  }

  /** Returns the PID of the supervisor's edge or agent process, or null if there is none. */
  childPid(): number | null {
    const { pid } = this.#process!.child;
    const children = readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8").trim().split(" ");
    const edge = Number(children[0]);
    return Number.isInteger(edge) && edge > 1 ? edge : null;
  }

  /** Waits for the supervisor to exit and returns its exit status. */
  async ending(): Promise<ProcessExit> {
    return await this.#process!.ending;
  }

  /** Sends a request to the host's API. */
  async api(method: string, path: string, body?: unknown): Promise<TestResponse> {
    const json = body === undefined ? {} : { body: JSON.stringify(body) };
    return await send(this.ports.api, path, { ip: this.ip, method, ...json });
  }

  /** PUTs a document to the API, expects 200 and returns the parsed response. */
  async put(path: string, document: unknown): Promise<{ version: unknown }> {
    const { status, text } = await this.api("PUT", path, document);
    expect({ status, text }).toMatchObject({ status: 200 });
    return JSON.parse(text) as { version: unknown };
  }

  /** Publishes a machine, an app with the same ID, and a hostname for that app. */
  async publish(hostname: string, machine: TestMachine): Promise<void> {
    const app = machine.id;
    await this.put(`/v1/apps/${app}`, { name: app });
    await this.put(`/v1/hostnames/${hostname}`, { app });
    await this.put(`/v1/machines/${app}`, machine.document(app));
  }

  /** Fetches the replica's status. */
  async status(): Promise<Status> {
    return JSON.parse((await this.api("GET", "/v1/status")).text) as Status;
  }

  /** Returns the sum of a metric's samples. */
  async metric(name: string): Promise<number> {
    const { text } = await get(this.metricsPort, "/metrics", { ip: this.ip });
    const samples = text.split("\n").filter((line) => line.startsWith(name));
    return samples.reduce((sum, line) => sum + Number(line.split(" ").at(-1)), 0);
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
    return this.#log
      .slice(-40)
      .map((line) => JSON.stringify(line))
      .join("\n");
  }

  /** Stops the host, killing it if necessary. */
  async end(): Promise<void> {
    await this.#process?.end();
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
/**
 * Watchdog limits that are long enough that load from other tests is never mistaken for a stall.
 */
const WATCHDOG = {
  steady_ms: 10_000,
  apply_ms: 10_000,
  boot_ms: 60_000,
  silence_ms: 30_000,
  standby_ms: 0,
};
