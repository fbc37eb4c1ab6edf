/**
 * Runs replicas and edges as real processes on loopback, each with its own database and ports, in a
 * temporary directory. The cluster uses mTLS and the `lan` preset, and has no emulated latency.
 */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { stringify } from "smol-toml";
import { Pool } from "undici";
import { loadConfig, stateFolderOf } from "#cli/config/config-file.ts";
import { freePorts } from "#cli/demo/ports.ts";
import {
  compileCacheFolder,
  crsqlitePath,
  http3AddonPath,
  socketsAddonPath,
  sqlDeadlinePath,
} from "#scripts/setup/paths.js";
import { createRestrictedCredentials } from "#proxy/control/hosts/enrollment/signer/restricted-credentials-fixture.ts";
import { readEffectiveConfig, writeEffectiveConfig } from "#proxy/process/effective-config.ts";
import {
  createCertificateAuthority,
  type CertificatePems,
} from "#replica/driver/certificates/certificates.ts";
import {
  clientFiles,
  type ConfigSections,
  issueMemberFiles,
  loopbackConfig,
  type Ports,
  writeFiles,
} from "#tests/support/host-files.ts";
import { HostRunner } from "#tests/support/host-runner.ts";
import { poll } from "#tests/support/request-fixture.ts";
import { ADMIN_JSON_HEADERS, AUTHZ } from "./admin-token.ts";
import type { BenchContext } from "./measure.ts";

/** Describes a host to start. */
export interface HostSpec {
  readonly name: string;
  readonly kind: "edge" | "agent";
  /** If true, runs one process without the launcher and supervisor. Used for large clusters. */
  readonly isBare?: boolean;
  readonly bootstrap: readonly Host[];
  /** A stopped host whose directory and ports this host reuses. */
  readonly after?: Host;
  /** If true, the agent is a restricted host in the pool `bench`, and `bootstrap` lists its members. */
  readonly isRestricted?: boolean;
  /** Additional config sections, and keys that override the cluster's defaults. */
  readonly config?: ConfigSections;
  /** Root directory of the project to run, such as an earlier commit. Not supported with `isBare`. */
  readonly code?: string | undefined;
  /** Extra environment variables for the host's processes. */
  readonly env?: Readonly<Record<string, string>>;
  /** A command prefix, such as `["taskset", "-c", "0"]`. */
  readonly launcher?: readonly string[];
  /** Called for each line on stdout. */
  readonly onOutput?: (line: string) => void;
  /**
   * Called for each JSON log line. If set, the callback is responsible for detecting edge restarts.
   */
  readonly onLog?: (line: string) => void;
}

/** A running host. */
export interface Host {
  readonly name: string;
  readonly folder: string;
  readonly databasePath: string;
  readonly gossip: string;
  readonly metricsPort: number;
  readonly httpPort: number;
  readonly apiPort: number;
  readonly ports: Ports;
  /** Start time of the host's first process, from `performance.now()`. */
  readonly startedMs: number;
  /**
   * PID of the supervisor, whose child is the edge process. For a bare host, the PID of the edge
   * process.
   */
  readonly pid: number;
  /** One keep-alive connection to the host's API. Each request needs `ADMIN_HEADERS`. */
  readonly api: Pool;
  /** Waits until `/readyz` returns 200. */
  ready(): Promise<void>;
  /**
   * Publishes a complete object, as in `put("machines/m-1", {...})`. Throws on an error response.
   */
  put(path: string, document: unknown): Promise<void>;
  post(path: string, body: unknown): Promise<string>;
  stop(): Promise<void>;
}

/** Starts hosts. Disposing of the cluster stops them and removes its directory. */
export class LocalCluster implements AsyncDisposable {
  readonly folder = mkdtempSync(join(tmpdir(), "patina-bench-"));
  readonly #hosts = new Set<Host>();
  #authority: CertificatePems | null = null;
  #memberFiles: Record<string, string> = {};
  #started = 0;
  #isDisposed = false;

  readonly #note: (line: string) => void;

  private constructor(note: (line: string) => void) {
    this.#note = note;
  }

  /**
   * Creates the directory and the certificates that all hosts share. An edge restart is noted in
   * the report, because it invalidates that host's figures.
   */
  static async create(context: Pick<BenchContext, "stack" | "note">): Promise<LocalCluster> {
    const cluster = context.stack.use(new LocalCluster(context.note));
    cluster.#authority = await createCertificateAuthority({ nowMs: Date.now() });
    cluster.#memberFiles = await issueMemberFiles(cluster.#authority, ["127.0.0.1"]);
    // Simulated hosts and clients read these copies.
    writeFiles(cluster.folder, cluster.#memberFiles);
    return cluster;
  }

  /** Writes a schema file for `db.schema_paths` and returns its path. */
  writeSchema(sql: string): string {
    writeFiles(this.folder, { "bench.sql": sql });
    return join(this.folder, "bench.sql");
  }

  /** Creates the key and certificate of a restricted host in the pool `bench`. */
  certifyRestricted(name: string): Promise<CertificatePems> {
    const identity = { name, region: "lo", pool: "bench", ip: "127.0.0.1" };
    return createRestrictedCredentials(this.#authority as CertificatePems, identity);
  }

  /** Starts a host's processes without waiting for it to become ready. */
  async start(spec: HostSpec): Promise<Host> {
    const [gossip = 0, api = 0, metrics = 0, http = 0] = await freePorts(4);
    if (this.#isDisposed) throw new Error("the cluster has been shut down");
    const folder = spec.after?.folder ?? join(this.folder, `${++this.#started}-${spec.name}`);
    const ports = spec.after?.ports ?? { gossip, api, metrics, http };
    const certificates =
      spec.isRestricted === true
        ? clientFiles(this.#authority as CertificatePems, await this.certifyRestricted(spec.name))
        : this.#memberFiles;
    writeFiles(folder, { ...certificates, "patina.toml": stringify(configOf(spec, ports)) });
    const placement = {
      spec: { ...spec, onLog: (line: string) => this.#onLog(spec, line) },
      folder,
      ports,
    };
    const host = hostOf(spawnHost(placement), placement);
    this.#hosts.add(host);
    return host;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isDisposed = true;
    await Promise.all([...this.#hosts].map((host) => host.stop()));
    rmSync(this.folder, { recursive: true, force: true });
  }

  #onLog(spec: HostSpec, line: string): void {
    if (spec.onLog) spec.onLog(line);
    else if (line.includes('"event":"edge-bounced"'))
      this.#note(`${spec.name} was restarted: ${line}`);
  }
}

interface Placement {
  readonly spec: HostSpec;
  readonly folder: string;
  readonly ports: Ports;
}

interface Started {
  readonly runner: HostRunner;
  readonly child: ChildProcess;
  readonly startedMs: number;
}

function configOf(spec: HostSpec, ports: Ports): Record<string, unknown> {
  const host = {
    name: spec.name,
    region: "lo",
    ip: "127.0.0.1",
    ports,
    isEdge: spec.kind === "edge",
    isRestricted: spec.isRestricted === true,
    bootstrap: spec.bootstrap.map(({ gossip }) => gossip),
  };
  // The benchmarks write faster than the write rate limit allows, so disable it.
  const replica = { brake: { enabled: false } };
  return loopbackConfig(host, { api: { authz: AUTHZ }, replica }, spec.config ?? {});
}

function spawnHost({ spec, folder, ports }: Placement): Started {
  const configFile = join(folder, "patina.toml");
  const runner = new HostRunner({
    name: spec.name,
    isEdge: spec.kind === "edge",
    configFile,
    ip: "127.0.0.1",
    metricsPort: ports.metrics,
    onLog: (line) => {
      // After the host is stopped, its directory may already be deleted.
      if (!child.killed) appendFileSync(join(folder, "log.jsonl"), `${line}\n`);
      spec.onLog?.(line);
    },
  });
  const frozen = spec.isBare ? freezeConfig(spec.kind, configFile) : null;
  // Use the same flags and environment as the supervisor would.
  const { nodeFlags = [], env = {} } =
    frozen === null ? {} : readEffectiveConfig(frozen).supervisor;
  const startedMs = performance.now();
  const child: ChildProcess = runner.start({
    ...(frozen !== null && {
      command: [process.execPath, ...nodeFlags, EDGE_MAIN],
      args: [frozen],
    }),
    code: spec.code,
    launcher: spec.launcher,
    env: { NODE_COMPILE_CACHE: compileCacheFolder(), ...env, ...spec.env },
    isOutputStored: false,
  }).child;
  createInterface({ input: child.stdout! }).on("line", (line) => spec.onOutput?.(line));
  return { runner, child, startedMs };
}

/**
 * Writes the effective config, as the CLI does before it becomes the supervisor, and returns its
 * path.
 */
function freezeConfig(mode: HostSpec["kind"], path: string): string {
  const { config, file, hash } = loadConfig({ file: path, environment: process.env });
  const stateFolder = stateFolderOf(config);
  const paths = {
    extensionPath: crsqlitePath(),
    deadlinePath: sqlDeadlinePath(),
    http3AddonPath: http3AddonPath(),
    addonPath: socketsAddonPath(),
  };
  return writeEffectiveConfig({ mode, config, file, hash, stateFolder, ...paths });
}

interface ApiCall {
  readonly method: "PUT" | "POST";
  /** Path relative to `/v1/`. */
  readonly path: string;
  readonly body: unknown;
}

/** Calls a host's API with the admin token, and returns the response body. Throws on an error response. */
export async function callApi(
  { api, name }: Pick<Host, "api" | "name">,
  { method, path, body }: ApiCall,
): Promise<string> {
  const response = await api.request({
    method,
    path: `/v1/${path}`,
    headers: ADMIN_JSON_HEADERS,
    body: JSON.stringify(body),
  });
  const text = await response.body.text();
  if (response.statusCode < 300) return text;
  throw new Error(`${name} responded with ${response.statusCode} to ${method} ${path}: ${text}`);
}

function hostOf({ runner, child, startedMs }: Started, { spec, folder, ports }: Placement): Host {
  const api = new Pool(`http://127.0.0.1:${ports.api}`, { connections: 1 });
  const call = (method: ApiCall["method"], path: string, body: unknown): Promise<string> =>
    callApi({ api, name: spec.name }, { method, path, body });
  return {
    name: spec.name,
    folder,
    databasePath: join(folder, "patina.db"),
    gossip: `127.0.0.1:${ports.gossip}`,
    metricsPort: ports.metrics,
    httpPort: ports.http,
    apiPort: ports.api,
    ports,
    startedMs,
    pid: child.pid ?? 0,
    api,
    ready: () => waitReady(runner, spec.name),
    put: async (path, document) => void (await call("PUT", path, document)),
    post: (path, body) => call("POST", path, body),
    stop: async () => {
      await api.destroy();
      await endProcess(child);
    },
  };
}

async function waitReady(runner: HostRunner, name: string): Promise<void> {
  const hasExited = (): boolean => runner.process?.hasEnded === true;
  // A starting host refuses connections, or accepts them without responding.
  const isSettled = () => runner.isReady(PROBE_LIMIT_MS).catch(hasExited);
  if ((await poll(isSettled, READY_PACE)) && !hasExited()) return;
  throw new Error(`${name} did not become ready; its log ends with\n${runner.tail()}`);
}

/** Sends SIGTERM, and SIGKILL after a timeout. Resolves when the process has exited. */
export async function endProcess(child: ChildProcess): Promise<void> {
  if (child.pid === undefined || child.exitCode !== null || child.signalCode !== null) return;
  const ended = once(child, "exit");
  child.kill("SIGTERM");
  const timer = setTimeout(() => child.kill("SIGKILL"), END_LIMIT_MS);
  await ended;
  clearTimeout(timer);
}

/**
 * Starts one upstream server that stands in for all machines, and returns its port. It stops with
 * the stack.
 */
export async function startMachine(stack: AsyncDisposableStack): Promise<number> {
  const child = spawn(process.execPath, [UPSTREAM], { stdio: ["ignore", "pipe", "inherit"] });
  stack.defer(() => endProcess(child));
  const [line] = (await once(createInterface({ input: child.stdout }), "line")) as [string];
  return Number(line);
}

/** Returns the document of a healthy machine on a local port, for `Host.put`. */
export function machineOn(port: number, app: string): unknown {
  return {
    app,
    region: "lo",
    state: "started",
    services: [{ name: "web", address: `127.0.0.1:${port}`, protocol: "http" }],
    checks: [{ service: "web", name: "up", status: "passing" }],
  };
}

/** Sleeps. Use it only to poll other processes. */
export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, Math.max(0, ms)));
}

const UPSTREAM = fileURLToPath(new URL("./fixed-upstream.ts", import.meta.url));
const EDGE_MAIN = fileURLToPath(new URL("../../proxy/edge-main.ts", import.meta.url));
/** The pause is short and fixed, because benchmarks measure the time until a host is ready. */
const READY_PACE = { limitMs: 60_000, pauseMs: 20 };
const PROBE_LIMIT_MS = 1_000;
const END_LIMIT_MS = 10_000;
