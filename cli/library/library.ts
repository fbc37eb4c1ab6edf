/**
 * Runs Patina from another program. `createEdge` starts `patina run`, and `createReplica` starts
 * `patina agent`. Each runs as a supervised child process, so a stall or restart does not affect
 * the calling program.
 *
 * This module runs in the caller's process, and needs only smol-toml. It
 * spawns `library-process.js`, which exits when `close` is called or the calling program exits.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { mkdtempSync, readFileSync } from "node:fs";
import { rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import {
  configText,
  nameOf,
  withLoopback,
  writeConfigText,
  type LibraryConfig,
} from "./library-config.ts";
import { LogFollower, type LogLine, PatinaExitError } from "./log-follower.ts";

export type { LibraryConfig } from "./library-config.ts";
export type { LogLine } from "./log-follower.ts";
export { PatinaExitError } from "./log-follower.ts";

export interface PatinaOptions {
  /**
   * Path of a config file, or a config object. With an object, any listener that is not configured
   * uses a free port on 127.0.0.1.
   */
  readonly config?: string | LibraryConfig;
  /**
   * Directory for the generated config file and the data if `config` is an object. Relative paths
   * are resolved against it. Default: a private temporary directory that is removed on exit.
   */
  readonly folder?: string;
  /** Environment variables to add to those of this process. `undefined` removes a variable. */
  readonly env?: Readonly<Record<string, string | undefined>>;
  /** Called for every log line, including those written during startup. */
  readonly onLog?: (line: LogLine) => void;
  /** Aborts startup. The promise then rejects with the signal's reason. */
  readonly signal?: AbortSignal;
}

/** The exit status of a Patina process. */
export interface Ending {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
  /** The reason for an unexpected exit, or null after `close`. */
  readonly error: PatinaExitError | null;
}

/** A running replica. */
export interface Replica {
  /** Base URL of the HTTP API, such as `http://127.0.0.1:41233`. */
  readonly api: string;
  /** The admin token at startup. Send it to the API as `Authorization: Bearer TOKEN`. */
  readonly token: string;
  /** Gossip address as `host:port`, for other replicas' `gossip.bootstrap`. */
  readonly gossip: string;
  /** Base URL of `/metrics`, `/healthz` and `/readyz`. */
  readonly metrics: string;
  /** Path of the config file, for commands such as `patina status --config FILE`. */
  readonly configFile: string;
  /** Resolves once all processes have exited, for any reason. Never rejects. */
  readonly ended: Promise<Ending>;
  /** Drains connections and stops Patina. Repeated calls return the same result. */
  close(): Promise<Ending>;
  [Symbol.asyncDispose](): Promise<void>;
}

/** A running edge: a proxy with a replica. */
export interface Edge extends Replica {
  /** Base URL of the proxy. */
  readonly http: string;
  /** Base URL of the HTTPS listener. Empty if `proxy.tls` is not configured. */
  readonly https: string;
}

/** Starts an edge and resolves once it is serving. Rejects with `PatinaExitError`. */
export async function createEdge(options: PatinaOptions = {}): Promise<Edge> {
  return await start("run", options);
}

/**
 * Starts a replica without a proxy, as on a worker host, and resolves once it is ready. Rejects
 * with `PatinaExitError`.
 */
export async function createReplica(options: PatinaOptions = {}): Promise<Replica> {
  return await start("agent", options);
}

async function start(command: "run" | "agent", options: PatinaOptions): Promise<Edge> {
  const { signal } = options;
  signal?.throwIfAborted();
  const running = new SupervisedPatina(command, options);
  const abort = (): void => void running.close();
  signal?.addEventListener("abort", abort);
  const ending = await Promise.race([running.ready, running.ended]);
  signal?.removeEventListener("abort", abort);
  if (signal?.aborted) {
    await running.ended;
    throw signal.reason;
  }
  if (ending?.error) throw ending.error;
  return running;
}

class SupervisedPatina implements Edge {
  readonly configFile: string;
  readonly ended: Promise<Ending>;
  /** Resolves once Patina is ready. Stays pending if the process exits first. */
  readonly ready: Promise<void>;
  readonly #child: ChildProcess;
  readonly #follower: LogFollower;
  #isClosing = false;
  #token = "";
  /** The error that made this class stop a startup, or null. */
  #startupError: PatinaExitError | null = null;

  constructor(command: "run" | "agent", options: PatinaOptions) {
    const { file, temporaryFolder } = writeConfig(options);
    this.configFile = file;
    const readiness = Promise.withResolvers<void>();
    this.ready = readiness.promise;
    this.#follower = new LogFollower({
      generatedFile: typeof options.config === "string" ? null : file,
      onLog: options.onLog,
      onReady: () => {
        if (this.#isClosing) return;
        this.#token = readAdminToken(this.#follower.effectiveConfigFile);
        readiness.resolve();
      },
      onCrashLoop: (error) => {
        this.#startupError = error;
        void this.close();
      },
    });
    this.#child = spawn(
      process.execPath,
      [PROCESS, temporaryFolder, command, "--config", file],
      // Use a separate session, so that Ctrl-C reaches only the calling program.
      { stdio: ["pipe", "ignore", "pipe"], env: environmentOf(options.env), detached: true },
    );
    const { stdin, stderr } = this.#child;
    // The child may already have exited when its stdin is closed.
    stdin?.on("error", () => undefined);
    if (stderr) void this.#follower.readStream(stderr);
    this.ended = this.#waitForExit().then(async (ending) => {
      if (temporaryFolder !== "") await rm(temporaryFolder, { recursive: true, force: true });
      return ending;
    });
  }

  get http(): string {
    return this.#follower.urlOf("http");
  }

  get https(): string {
    return this.#follower.urlOf("https");
  }

  get api(): string {
    return this.#follower.urlOf("api");
  }

  get token(): string {
    return this.#token;
  }

  get gossip(): string {
    return this.#follower.gossip;
  }

  get metrics(): string {
    return this.#follower.urlOf("metrics");
  }

  async close(): Promise<Ending> {
    this.#isClosing = true;
    this.#child.stdin?.end();
    return await this.ended;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /**
   * Waits for the log pipe to close, which happens once the last process, including the edge, has
   * exited.
   */
  #waitForExit(): Promise<Ending> {
    const child = this.#child;
    return new Promise((done) => {
      child.once("error", (cause) => {
        if (child.pid !== undefined) return;
        const facts = { code: "internal", exitCode: null, log: [], cause } as const;
        const error = new PatinaExitError(`cannot start patina: ${cause.message}`, facts);
        done({ code: null, signal: null, error });
      });
      child.once("exit", (_code, signal) => {
        // If only the launcher was killed, the supervisor is still running and must be stopped.
        if (signal !== null) endGroup(child.pid);
      });
      child.once("close", (code, signal) => {
        const error = this.#isClosing ? this.#startupError : this.#follower.errorOf(code, signal);
        done({ code, signal, error });
      });
    });
  }
}

function writeConfig({ config = {}, folder }: PatinaOptions): {
  readonly file: string;
  /** Directory to remove on exit, or the empty string if there is none. */
  readonly temporaryFolder: string;
} {
  if (typeof config === "string") return { file: resolve(config), temporaryFolder: "" };
  // Serialize the config first, so that an invalid value does not leave a directory behind.
  const text = configText(
    withLoopback(config, nameOf(folder === undefined ? randomUUID() : resolve(folder))),
  );
  const home = folder === undefined ? mkdtempSync(join(tmpdir(), "patina-")) : resolve(folder);
  return { file: writeConfigText(home, text), temporaryFolder: folder === undefined ? home : "" };
}

/** Reads the token from the effective config, which has it whether it is configured or generated. */
function readAdminToken(effectiveConfigFile: string): string {
  const { config } = JSON.parse(readFileSync(effectiveConfigFile, "utf8")) as {
    config: { api: { authz: { "bearer-token": string } } };
  };
  return config.api.authz["bearer-token"];
}

/**
 * Returns the child's environment, without NODE_OPTIONS and systemd's variables. Both are meant for
 * the calling program, and the supervisor would otherwise notify systemd on its behalf.
 */
function environmentOf(own: PatinaOptions["env"]): NodeJS.ProcessEnv {
  const inherited = Object.entries(process.env).filter(
    ([name]) => !PARENT_ONLY_VARIABLES.test(name),
  );
  return { ...Object.fromEntries(inherited), ...own };
}

function endGroup(pid: number | undefined): void {
  if (pid === undefined) return;
  try {
    process.kill(-pid, "SIGTERM");
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
  }
}

const PROCESS = fileURLToPath(new URL("library-process.js", import.meta.url));
const PARENT_ONLY_VARIABLES =
  /^(?:NODE_OPTIONS|NOTIFY_SOCKET|LISTEN_(?:PID|FDS|FDNAMES)|WATCHDOG_(?:USEC|PID))$/;
