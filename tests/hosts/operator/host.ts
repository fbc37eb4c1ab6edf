/** Controls one host of the operator test: its files, and its process, which is restarted on request. */
import { fork, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import {
  appendFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { stringify } from "smol-toml";
import { until } from "../../support/request-fixture.ts";
import { EXIT_RESTART } from "./host-messages.ts";
import type { HostDump, HostMessage, HostRequest } from "./host-messages.ts";

/** The admin token of every host. It is in the config, because a generated one would change with the disk. */
export const API_TOKEN = "token-of-the-operator";

export interface HostOptions {
  /** Names the host's directory and its keys. */
  readonly id: string;
  readonly folder: string;
  readonly ports: { readonly gossip: number; readonly api: number };
  readonly retentionMs: number;
  readonly hasOwnerRule: boolean;
  /** Whether the host offers snapshots, although its database is small. */
  readonly hasSnapshots: boolean;
  /** Called if the process exits although neither the test nor the replica has requested that. */
  readonly onCrash: (text: string) => void;
}

export class Host {
  readonly id: string;
  readonly ports: HostOptions["ports"];
  readonly folder: string;
  readonly dataFolder: string;
  readonly configFile: string;
  /** The computer's name. */
  hostname: string;
  /** The name that the host had when it was installed, which owns its objects. */
  node: string;
  boots = 0;
  /** Gossip ports of the bootstrap peers, or null for a standalone host. */
  bootstrap: readonly number[] | null = [];
  schema = "";
  readonly #options: HostOptions;
  readonly #replies = new Map<number, (dump: HostDump | null) => void>();
  #child: ChildProcess | null = null;
  #exited: Promise<unknown> = Promise.resolve();
  #isUp = false;
  #expectsExit = false;
  #lastId = 0;

  constructor(options: HostOptions) {
    this.#options = options;
    this.id = this.hostname = this.node = options.id;
    this.ports = options.ports;
    this.folder = join(options.folder, options.id);
    this.dataFolder = join(this.folder, "data");
    this.configFile = join(this.folder, "patina.toml");
    mkdirSync(this.dataFolder, { recursive: true });
  }

  get isUp(): boolean {
    return this.#isUp;
  }

  get pid(): number | undefined {
    return this.#child?.pid;
  }

  /** Counts the log events with this name, in all runs of the host. */
  countLogged(event: string): number {
    const path = `${this.folder}.log`;
    return existsSync(path) ? readFileSync(path, "utf8").split(`"event":"${event}"`).length - 1 : 0;
  }

  /** Writes the config and the schema. `sections` replaces the default sections. */
  writeFiles(sections: object = {}): void {
    const at = (port: number): string => `127.0.0.1:${port}`;
    const gossip = this.bootstrap && {
      addr: at(this.ports.gossip),
      bootstrap: this.bootstrap.map(at),
      plaintext: true,
      preset: "lan",
      ...(this.#options.hasSnapshots && { snapshots: { min_database_bytes: 0 } }),
    };
    const config = {
      replica: { region: "test", publish_node: true },
      db: { path: "data/patina.db", schema_paths: ["own.sql"] },
      api: { addr: at(this.ports.api), authz: { "bearer-token": API_TOKEN } },
      routing: { owner_writes_only: this.#options.hasOwnerRule },
      ...(gossip && { gossip }),
      ...sections,
    };
    writeFileSync(this.configFile, stringify(config));
    writeFileSync(join(this.folder, "own.sql"), this.schema);
  }

  /** Starts the process, and waits until its API listens. */
  async start(): Promise<void> {
    this.writeFiles();
    this.#spawn();
    await until(`${this.id} has started`, () => this.#isUp || this.#child === null);
    if (!this.#isUp) throw new Error(`${this.id} has exited during its startup`);
  }

  async stop(signal: "SIGTERM" | "SIGKILL"): Promise<void> {
    // A replica that is restarting itself cannot handle SIGTERM yet, and exits at once.
    this.#expectsExit = true;
    this.#child?.kill(signal);
    await until(`${this.id} has exited`, () => this.#child === null);
    await this.#exited;
  }

  /** Freezes the process, or lets it continue. */
  signal(name: "SIGSTOP" | "SIGCONT"): void {
    this.#child?.kill(name);
  }

  /** Resolves with the host's contents for a `dump`, and otherwise or without a process with null. */
  request(request: HostRequest): Promise<HostDump | null> {
    if (!this.#isUp) return Promise.resolve(null);
    if (request.kind === "killAt") this.#expectsExit = true;
    const id = ++this.#lastId;
    return new Promise((resolve) => {
      this.#replies.set(id, resolve);
      this.#child?.send({ ...request, id }, (error) => error && resolve(null));
    });
  }

  /** Copies the data directory. A running process is frozen meanwhile, as in a snapshot of a VM. */
  async copyDisk(target: string): Promise<void> {
    const child = this.#child;
    child?.kill("SIGSTOP");
    try {
      await until(`${this.id} is frozen`, () => this.#child !== child || isFrozen(child?.pid));
      cpSync(this.dataFolder, target, { recursive: true });
    } finally {
      child?.kill("SIGCONT");
    }
  }

  #spawn(): void {
    const { configFile, hostname } = this;
    const { retentionMs, onCrash } = this.#options;
    const settings = { configFile, hostname, bootId: `boot-${this.boots}`, retentionMs };
    const child = fork(join(import.meta.dirname, "host-main.ts"), [JSON.stringify(settings)], {
      execArgv: [],
      stdio: ["ignore", "ignore", "pipe", "ipc"],
    });
    this.#child = child;
    this.#expectsExit = false;
    // The log is a pipe, because a full disk is simulated by a limit on the size of all files.
    child.stderr?.on("data", (bytes: Buffer) => appendFileSync(`${this.folder}.log`, bytes));
    child.on("message", (message: HostMessage) => {
      if (message.kind === "started") return void (this.#isUp = true);
      this.#replies.get(message.id)?.(message.dump);
      this.#replies.delete(message.id);
    });
    this.#exited = once(child, "close");
    child.once("exit", (code, signal) => {
      this.#child = null;
      this.#isUp = false;
      for (const resolve of this.#replies.values()) resolve(null);
      this.#replies.clear();
      if (this.#expectsExit) return;
      if (code === EXIT_RESTART) this.#spawn();
      else onCrash(`${this.id} has crashed with ${signal ?? `the exit code ${code}`}`);
    });
  }
}

function isFrozen(pid: number | undefined): boolean {
  if (pid === undefined) return true;
  return readdirSync(`/proc/${pid}/task`).every((task) =>
    /\) [TZ] /.test(readFileSync(`/proc/${pid}/task/${task}/stat`, "utf8")),
  );
}
