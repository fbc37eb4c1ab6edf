/**
 * Runs the demo's edges, worker hosts and machines as real processes on the loopback interface.
 * Each host has its own databases, ports and certificates under the demo's directory.
 *
 * Geographic distance is emulated by delaying outgoing packets (the `[fault]` section of each
 * config). The routing code is never given the distances.
 */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { createWriteStream, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { stringify } from "smol-toml";
import { request } from "undici";
import { errorText, PatinaError } from "#base/errors.ts";
import { newAdminToken } from "../config/admin-token.ts";
import { enrollHosts } from "./enrollment.ts";
import type { Place } from "./geography.ts";
import { configOf, loopback, type Host, type HostSpec } from "./host-config.ts";
import { freePorts } from "./ports.ts";

/** A demo machine, with its worker host, location and port. */
interface Machine {
  readonly id: string;
  readonly workerName: string;
  readonly place: Place;
  readonly port: number;
  /** Number of concurrent requests and the duration of each. By default, responses are immediate. */
  readonly capacity?: { readonly workers: number; readonly serviceMs: number };
}

interface ApiCall {
  readonly method: "PUT" | "POST" | "DELETE";
  readonly path: string;
  readonly body?: unknown;
}

/** Receives one line of text for each platform event. */
type EventListener = (line: string) => void;

/** Starts and stops the demo's processes and publishes its machines. */
export class Platform {
  readonly hosts = new Map<string, Host>();
  readonly machines = new Map<string, Machine>();
  readonly folder: string;
  /** Port of the ACME CA, which listens only during its step of the tour. */
  caPort = 0;
  /** The admin token of every host's API. */
  readonly token = newAdminToken();
  readonly #appId = "hello";
  readonly #onEvent: EventListener;
  readonly #processByName = new Map<string, ChildProcess>();
  /**
   * For each machine, a promise that resolves once it has exited and any state change has been
   * published.
   */
  readonly #stoppedById = new Map<string, Promise<unknown>>();
  /** Names of the log events seen so far, by host. */
  readonly #eventsByName = new Map<string, Set<string>>();
  readonly #lastTextByName = new Map<string, string>();
  readonly #agentPidByName = new Map<string, number>();
  #isStopping = false;

  private constructor(folder: string, onEvent: EventListener) {
    this.folder = folder;
    this.#onEvent = onEvent;
  }

  /** Empties the directory, assigns ports to every host and machine, and issues the hosts' certificates. */
  static async create(options: {
    folder: string;
    hosts: readonly HostSpec[];
    machines: readonly Omit<Machine, "port" | "place">[];
    onEvent: EventListener;
  }): Promise<Platform> {
    const platform = new Platform(resolve(options.folder), options.onEvent);
    rmSync(platform.folder, { recursive: true, force: true });
    mkdirSync(platform.folder, { recursive: true });
    process.once("exit", () => platform.#killAll());
    const ports = await freePorts(options.hosts.length * 10 + options.machines.length + 1);
    const nextPort = (): number => ports.pop() as number;
    platform.caPort = nextPort();
    for (const spec of options.hosts) {
      platform.hosts.set(spec.name, {
        ...spec,
        folder: join(platform.folder, spec.name),
        gossipPort: nextPort(),
        apiPort: nextPort(),
        metricsPort: nextPort(),
        hookPort: nextPort(),
        httpPort: nextPort(),
        httpsPort: nextPort(),
        globalGossipPort: nextPort(),
        globalApiPort: nextPort(),
        gatewayPort: nextPort(),
        signerPort: nextPort(),
      });
    }
    for (const machine of options.machines) {
      const { place } = platform.host(machine.workerName);
      platform.machines.set(machine.id, { ...machine, place, port: nextPort() });
    }
    await enrollHosts([...platform.hosts.values()]);
    return platform;
  }

  /** Hostname of the demo's app. */
  get hostname(): string {
    return "hello.demo";
  }

  /** URL of the dashboard on the first edge, which shows all regions. */
  get dashboardUrl(): string {
    const edge = [...this.hosts.values()].find(({ kind }) => kind === "edge");
    if (!edge) throw new Error("the demo has no edge");
    return `http://${loopback(edge.apiPort)}/dashboard/`;
  }

  host(name: string): Host {
    const host = this.hosts.get(name);
    if (!host) throw new Error(`the demo has no host ${name}`);
    return host;
  }

  machine(id: string): Machine {
    const machine = this.machines.get(id);
    if (!machine) throw new Error(`the demo has no machine ${id}`);
    return machine;
  }

  /** Starts a host's process and waits until `/readyz` succeeds. */
  async startHost(name: string): Promise<void> {
    const host = this.host(name);
    this.#rejectIfStopping(name);
    this.#writeConfig(host);
    const command = host.kind === "edge" ? "run" : "agent";
    const child = spawn(
      process.execPath,
      [CLI, command, "--config", join(host.folder, "patina.toml")],
      { ...OWN_GROUP, stdio: ["ignore", "pipe", "pipe"], cwd: host.folder },
    );
    this.#processByName.set(name, child);
    const log = createWriteStream(join(host.folder, "log.jsonl"), { flags: "a" });
    child.stdout.pipe(log, { end: false });
    createInterface({ input: child.stderr }).on("line", (line) => {
      log.write(`${line}\n`);
      this.#noteLine(name, line);
    });
    child.once("exit", (code, signal) => {
      log.end();
      if (!this.#isStopping) this.#onEvent(`${name} exited (${signal ?? code})`);
    });
    await this.#waitReady(host, child);
  }

  /** Stops a host gracefully, and waits for it to exit. */
  async stopHost(name: string): Promise<void> {
    const child = this.#processByName.get(name);
    if (child?.kill("SIGTERM") === true) await once(child, "exit");
  }

  /** Waits until an edge can serve a request for a hostname, by default the main app's. */
  async waitRouted(name: string, hostname = this.hostname): Promise<void> {
    const host = this.host(name);
    const url = `http://127.0.0.1:${host.httpPort}/`;
    if (
      await eventually(
        () => respondsOk(url, { host: hostname }),
        () => true,
      )
    )
      return;
    throw new PatinaError("DEMO_FAILED", `${name} cannot route to ${hostname}${logOf(host)}`);
  }

  /** Returns the PID of the process that runs a host's replica, as its supervisor has last logged it. */
  agentPidOf(name: string): number {
    const pid = this.#agentPidByName.get(name);
    if (pid === undefined) throw new Error(`${name} has not become ready`);
    return pid;
  }

  /** Returns true if a host has logged the given event. */
  hasLogged(name: string, event: string): boolean {
    return this.#eventsByName.get(name)?.has(event) === true;
  }

  /**
   * Publishes the app and its hostname on a worker host, which acts as its region's control plane.
   */
  async publishApp(workerName: string): Promise<void> {
    await this.put(workerName, `/v1/apps/${this.#appId}`, { name: "Hello" });
    await this.put(workerName, `/v1/hostnames/${this.hostname}`, {
      app: this.#appId,
      service: "web",
    });
  }

  /** Starts a machine's server without publishing it. When it exits, it is published as stopped. */
  async startMachine(id: string): Promise<void> {
    this.#stoppedById.set(id, this.#publishOnExit(this.machine(id), await this.spawnMachine(id)));
  }

  /**
   * Starts a machine's server and publishes nothing, for a machine whose state the agent manages.
   */
  async spawnMachine(id: string): Promise<ChildProcess> {
    this.#rejectIfStopping(id);
    const machine = this.machine(id);
    const { capacity } = machine;
    const numbers = [machine.port, ...(capacity ? [capacity.workers, capacity.serviceMs] : [])];
    const child = spawn(
      process.execPath,
      [MACHINE_SERVER, id, machine.place.region, ...numbers.map(String)],
      { ...OWN_GROUP, stdio: ["ignore", "pipe", "inherit"] },
    );
    this.#processByName.set(id, child);
    this.#stoppedById.set(id, once(child, "exit"));
    await Promise.race([once(child.stdout, "data"), once(child, "exit")]);
    if (isRunning(child)) return child;
    throw new PatinaError("DEMO_FAILED", `${id} did not start on port ${machine.port}`);
  }

  /** Publishes a machine, with its service and health check, on its worker host. */
  async publishMachine(id: string, state: "started" | "stopped"): Promise<void> {
    const machine = this.machine(id);
    await this.put(machine.workerName, `/v1/machines/${id}`, {
      app: this.#appId,
      region: machine.place.region,
      state,
      services: [
        {
          name: "web",
          address: `127.0.0.1:${machine.port}`,
          protocol: "http",
          soft_limit: 500,
          hard_limit: 1000,
        },
      ],
      checks: [
        { service: "web", name: "up", status: state === "started" ? "passing" : "critical" },
      ],
    });
  }

  /** Makes a machine respond to every request with the given status. */
  async setMachineStatus(id: string, status: 200 | 500): Promise<void> {
    const url = `http://127.0.0.1:${this.machine(id).port}/status/${status}`;
    await (await request(url, { method: "PUT" })).body.dump();
  }

  /** Kills a machine, and resolves once its worker host has published it as stopped. */
  async killMachine(id: string): Promise<void> {
    this.#processByName.get(id)?.kill("SIGKILL");
    await this.#stoppedById.get(id);
  }

  /** Executes SQL statements on a host in one transaction. */
  async write(hostName: string, statements: readonly unknown[]): Promise<void> {
    await this.#send(hostName, { method: "POST", path: "/v1/transactions", body: statements });
  }

  /** Runs a query on a host and returns the first column of the first row. */
  async read(hostName: string, sql: string): Promise<unknown> {
    const query = { method: "POST", path: "/v1/queries", body: sql } as const;
    const lines = (await this.#send(hostName, query)).trim().split("\n");
    const events = lines.map((line) => JSON.parse(line) as { row?: [number, unknown[]] });
    return events.find(({ row }) => row !== undefined)?.row?.[1][0];
  }

  /** Stops all processes and waits for them to exit. Removes the directory unless `keep` is set. */
  async stop(options: { keep: boolean }): Promise<void> {
    this.#isStopping = true;
    const running = [...this.#processByName.values()].filter(isRunning);
    const ends = running.map((child) => once(child, "exit"));
    for (const child of running) child.kill("SIGTERM");
    const deadline = setTimeout(() => {
      for (const child of running) if (isRunning(child)) child.kill("SIGKILL");
    }, STOP_LIMIT_MS);
    await Promise.all(ends);
    clearTimeout(deadline);
    if (!options.keep) rmSync(this.folder, { recursive: true, force: true });
  }

  /** A process that started after `stop` would never be stopped, and would keep the demo from exiting. */
  #rejectIfStopping(name: string): void {
    if (this.#isStopping)
      throw new PatinaError("DEMO_FAILED", `${name} was not started, because the demo is stopping`);
  }

  /** Kills any remaining child processes, so that none outlives the demo. */
  #killAll(): void {
    for (const child of this.#processByName.values()) if (isRunning(child)) child.kill("SIGKILL");
  }

  #writeConfig(host: Host): void {
    const surroundings = {
      caPort: this.caPort,
      token: this.token,
      hosts: this.hosts.values(),
      machines: this.machines.values(),
    };
    const config = stringify(configOf(host, surroundings));
    writeFileSync(join(host.folder, "patina.toml"), config, { mode: 0o600 });
  }

  /** Publishes a machine as stopped as soon as its process exits, as a real worker host would. */
  async #publishOnExit(machine: Machine, child: ChildProcess): Promise<void> {
    await once(child, "exit");
    if (this.#isStopping) return;
    this.#onEvent(`${machine.id} exited; ${machine.workerName} is publishing it as stopped`);
    try {
      await this.publishMachine(machine.id, "stopped");
    } catch (error) {
      this.#onEvent(`${machine.id} could not be published as stopped: ${errorText(error)}`);
    }
  }

  async #waitReady(host: Host, child: ChildProcess): Promise<void> {
    const url = `http://127.0.0.1:${host.metricsPort}/readyz`;
    if (
      await eventually(
        () => respondsOk(url),
        () => isRunning(child),
      )
    )
      return;
    const lastText = this.#lastTextByName.get(host.name);
    const cause = lastText === undefined ? "" : ` (${lastText.replace(/^patina: /, "")})`;
    throw new PatinaError("DEMO_FAILED", `${host.name} did not become ready${cause}${logOf(host)}`);
  }

  async put(hostName: string, path: string, document: unknown): Promise<void> {
    await this.#send(hostName, { method: "PUT", path, body: document });
  }

  post(hostName: string, path: string, body: unknown): Promise<string> {
    return this.#send(hostName, { method: "POST", path, body });
  }

  /** Sends a request to a host's API with the admin token, and returns the response whatever its status. */
  callApi(hostName: string, { method, path, body }: ApiCall): ReturnType<typeof request<null>> {
    return request(`http://${loopback(this.host(hostName).apiPort)}${path}`, {
      method,
      headers: { authorization: `Bearer ${this.token}`, "content-type": "application/json" },
      body: body === undefined ? null : JSON.stringify(body),
    });
  }

  /** Sends a request to a host's API and returns the response body. */
  async #send(hostName: string, call: ApiCall): Promise<string> {
    const response = await this.callApi(hostName, call);
    const text = await response.body.text();
    if (response.statusCode < 300) return text;
    const what = `${call.method} ${call.path} at ${hostName}`;
    throw new PatinaError(
      "DEMO_FAILED",
      `the demo's API request ${what} failed: ${response.statusCode} ${text}`,
    );
  }

  #noteLine(name: string, line: string): void {
    if (!line.startsWith("{")) {
      // A host that cannot start prints the cause as text.
      if (/^(?:patina:|\w*Error\b)/.test(line)) this.#lastTextByName.set(name, line);
      return;
    }
    const { level, event = "", msg, pid } = JSON.parse(line) as Record<string, string>;
    const events = this.#eventsByName.get(name) ?? new Set();
    this.#eventsByName.set(name, events.add(event));
    if (event === "edge-ready") this.#agentPidByName.set(name, Number(pid));
    if (level === "error" || event === "edge-bounced") this.#onEvent(`${name}: ${msg}`);
  }
}

/**
 * Runs a child in its own process group, so that Ctrl-C reaches only the demo, which then stops its
 * children gracefully. A supervisor that received both signals would kill its edge immediately.
 */
const OWN_GROUP = { detached: true } as const;

function logOf(host: Host): string {
  return `; its log is ${join(host.folder, "log.jsonl")}`;
}

/**
 * Polls `isSo` until it returns true. Returns false on timeout, or as soon as `isPossible` returns
 * false.
 */
export async function eventually(
  isSo: () => Promise<boolean>,
  isPossible: () => boolean,
): Promise<boolean> {
  const deadline = performance.now() + START_LIMIT_MS;
  while (performance.now() < deadline && isPossible()) {
    if (await isSo()) return true;
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
  return false;
}

async function respondsOk(url: string, headers: Record<string, string> = {}): Promise<boolean> {
  try {
    const response = await request(url, { headers, headersTimeout: 1_000, bodyTimeout: 1_000 });
    await response.body.dump();
    return response.statusCode === 200;
  } catch (error) {
    // The host is not listening yet, so the caller keeps polling.
    if (error instanceof Error) return false;
    throw error;
  }
}

function isRunning(child: ChildProcess): boolean {
  return child.exitCode === null && child.signalCode === null;
}

const CLI = fileURLToPath(new URL("../cli.ts", import.meta.url));
const MACHINE_SERVER = fileURLToPath(new URL("machine-server.ts", import.meta.url));
/** Generous, because six hosts start concurrently, possibly on two busy cores. */
const START_LIMIT_MS = 120_000;
const STOP_LIMIT_MS = 10_000;
