/** Runs a host of a secure cluster with a probe in each thread, reads its memory, and makes it recover from faults. */
import { type ChildProcess, execFile, spawn } from "node:child_process";
import * as fs from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { parse, stringify } from "smol-toml";
import { Pool } from "undici";
import { setKey } from "#cli/config/config-file.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { rootFolder } from "#scripts/setup/paths.js";
import { poll } from "#tests/support/request-fixture.ts";
import { AUTHZ } from "../../support/admin-token.ts";
import { callApi, endProcess } from "../../support/local-cluster.ts";
import { childrenOf } from "../../support/process-figures.ts";

/** The memory of one process, in MiB. */
export interface ProcessMemory {
  /** The host, the role and the PID. */
  readonly name: string;
  readonly anonymous: number;
  /** The live heap of each thread, with its buffers. */
  readonly heaps: Readonly<Record<string, number>>;
  readonly threads: number;
  readonly descriptors: number;
}

export class ProbedHost implements AsyncDisposable {
  readonly name: string;
  readonly directory: string;
  readonly #probes: string;
  readonly #configFile: string;
  #api: Pool | undefined;
  #child: ChildProcess | undefined;
  #reloads = 0;

  constructor(name: string, parent: string) {
    this.name = name;
    this.directory = join(parent, name);
    this.#probes = join(this.directory, "probes");
    this.#configFile = join(this.directory, "patina.toml");
    fs.mkdirSync(this.#probes, { recursive: true });
  }

  /** A client for the host's API. It exists once the host has started. */
  get api(): Pool {
    return this.#api as Pool;
  }

  /** Runs a command in the host's directory, and returns its output. */
  async call(...args: string[]): Promise<string> {
    const options = { cwd: this.directory, timeout: STEP_LIMIT_MS };
    return (await promisify(execFile)(process.execPath, [CLI, ...args], options)).stdout;
  }

  /** Runs `setup`, which is `init` or `join`, adds `keys` to the config, and waits until the host is ready. */
  async start(command: "run" | "agent", setup: string[], keys: object): Promise<void> {
    const [gossip, api] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
    const addresses = [`--set=gossip.addr=${gossip}`, `--set=api.addr=${api}`];
    await this.call(...setup, `--name=${this.name}`, "--addr=127.0.0.1", ...addresses);
    this.#configure({ ...keys, "api.authz": AUTHZ });
    this.#api = new Pool(`http://${api}`);
    const logFile = join(this.directory, "log.jsonl");
    const log = fs.openSync(logFile, "a");
    const env = { ...process.env, NODE_OPTIONS, PATINA_SOAK_PROBES: this.#probes };
    this.#child = spawn(process.execPath, [CLI, command], {
      cwd: this.directory,
      env,
      stdio: ["ignore", "ignore", log],
    });
    fs.closeSync(log);
    const readLog = (): string => fs.readFileSync(logFile, "utf8");
    if (!(await poll(() => readLog().includes('"edge-ready"'), PACE)))
      throw new Error(`${this.name} did not become ready:\n${readLog()}`);
  }

  async put(path: string, body: unknown): Promise<void> {
    const send = () => callApi(this, { method: "PUT", path, body });
    // A reload closes idle connections, which can cross a request.
    await send().catch(send);
  }

  /** Changes a key, because a reload of the same config does not replace the process. */
  async reload(): Promise<void> {
    this.#configure({ "watchdog.boot_ms": STEP_LIMIT_MS + ++this.#reloads });
    await this.call("reload");
  }

  /** Reloads with a DNS listener on an address that is in use, which the host must roll back. */
  async reloadAndRollBack(busyAddress: string): Promise<void> {
    const original = fs.readFileSync(this.#configFile);
    this.#configure({ "dns.addr": busyAddress });
    const output = await this.call("reload").catch((error: Error) => error.message);
    fs.writeFileSync(this.#configFile, original);
    if (!output.includes("the old process keeps serving"))
      throw new Error(`the reload was not rolled back: ${output}`);
    // The command exits before the old process has reopened its replica.
    const hasResumed = () =>
      this.call("apps", "list").then(
        () => true,
        () => false,
      );
    if (!(await poll(hasResumed, PACE))) throw new Error(`${this.name} did not resume`);
  }

  /** Crashes a thread of the serving process, and waits for its replacement. */
  async replaceThread(name: string): Promise<void> {
    const pid = this.#pids().find((one) => this.#roleOf(one) === "server") ?? 0;
    const find = (): string[] => this.#threadsOf(pid).filter((one) => one.startsWith(`${name}@`));
    const before = find();
    if (before.length === 0) throw new Error(`${this.name} has no thread ${name}`);
    for (const thread of before) fs.writeFileSync(this.#fileOf(pid, thread, "crash"), "");
    if (!(await poll(() => find().some((thread) => !before.includes(thread)), PACE)))
      throw new Error(`${this.name} did not replace its thread ${name}`);
  }

  /** Collects the garbage of every thread, and then reads the memory of every process. */
  readMemory(): Promise<ProcessMemory[]> {
    return Promise.all(this.#pids().map((pid) => this.#readProcess(pid)));
  }

  async stop(): Promise<void> {
    await this.#api?.destroy();
    if (this.#child !== undefined) await endProcess(this.#child);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  async #readProcess(pid: number): Promise<ProcessMemory> {
    const threads = this.#threadsOf(pid);
    for (const thread of threads) {
      fs.writeFileSync(this.#fileOf(pid, thread, "bytes"), "");
      fs.writeFileSync(this.#fileOf(pid, thread, "measure"), "");
    }
    const heapOf = (thread: string): number =>
      Number(fs.readFileSync(this.#fileOf(pid, thread, "bytes"), { flag: "a+" })) / MIB;
    // A thread that was terminated, or that never returns to its event loop, does not respond.
    await poll(() => threads.every((thread) => heapOf(thread) > 0), MEASURING_PACE);
    const heaps = threads.map((thread) => [thread, heapOf(thread)] as const);
    return {
      name: `${this.name} ${this.#roleOf(pid)} ${pid}`,
      anonymous: anonymousMiB(pid),
      heaps: Object.fromEntries(heaps.filter(([, size]) => size > 0)),
      threads: fs.readdirSync(`/proc/${pid}/task`).length,
      descriptors: fs.readdirSync(`/proc/${pid}/fd`).length,
    };
  }

  #pids(): number[] {
    const treeOf = (pid: number): number[] => [pid, ...childrenOf(pid).flatMap(treeOf)];
    return treeOf(this.#child?.pid ?? 0);
  }

  #roleOf(pid: number): string {
    if (pid === this.#child?.pid) return "supervisor";
    if (fs.readFileSync(`/proc/${pid}/cmdline`, "utf8").includes("relay-main")) return "relay";
    return this.#threadsOf(pid).some((one) => one.startsWith("store@")) ? "server" : "standby";
  }

  #threadsOf(pid: number): string[] {
    const pattern = new RegExp(`^${pid}\\.(.+)\\.bytes$`);
    return fs.readdirSync(this.#probes).flatMap((file) => pattern.exec(file)?.[1] ?? []);
  }

  #fileOf(pid: number, thread: string, suffix: string): string {
    return join(this.#probes, `${pid}.${thread}.${suffix}`);
  }

  #configure(keys: object): void {
    const config = parse(fs.readFileSync(this.#configFile, "utf8"));
    for (const [key, value] of Object.entries(keys)) setKey(config, key.split("."), value);
    fs.writeFileSync(this.#configFile, stringify(config));
  }
}

/** Returns the private memory of a process that no file backs, including what is swapped out. */
function anonymousMiB(pid: number): number {
  const status = fs.readFileSync(`/proc/${pid}/status`, "utf8");
  const sizes = status.matchAll(/^(?:RssAnon|VmSwap):\s+(\d+) kB/gm);
  return sizes.reduce((total, [, kiB]) => total + Number(kiB), 0) / 1024;
}

const CLI = join(rootFolder, "cli", "cli.ts");
const NODE_OPTIONS = `--expose-gc --require ${JSON.stringify(join(import.meta.dirname, "probe.ts"))}`;
const MIB = 2 ** 20;
/** The benchmark may share its computer with other work. */
const STEP_LIMIT_MS = 300_000;
const PACE = { limitMs: STEP_LIMIT_MS, pauseMs: 500 };
const MEASURING_PACE = { limitMs: 15_000, pauseMs: 500 };
