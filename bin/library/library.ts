/**
 * Runs Patina from another program. `createEdge` starts `patina run`, and `createReplica` starts
 * `patina agent`. Each runs as a supervised child process, so a stall or restart does not affect
 * the calling program.
 *
 * This module runs in the caller's process on Node 18 or newer, and needs only smol-toml. It
 * spawns `library-process.js`, which exits when `close` is called or the calling program exits.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { createHash, randomUUID } from "node:crypto";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { rm } from "node:fs/promises";
import { hostname, tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { EXIT, type ExitMeaning } from "../../watchdog/supervisor/exit-codes.ts";
import { configText, isOpenByDefault, withLoopback, type LibraryConfig } from "./library-config.ts";

export type { LibraryConfig } from "./library-config.ts";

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

/** One parsed log line. A line that is not JSON has the event `text`. */
export interface LogLine {
  readonly level: string;
  readonly event: string;
  readonly msg: string;
  readonly [field: string]: unknown;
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
  /**
   * Gossip address as `host:port`, for other replicas' `gossip.bootstrap`. Empty if `log.level` is
   * above `info`.
   */
  readonly gossip: string;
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

/**
 * Patina failed to start or exited unexpectedly. The message gives the reason and, if possible, a
 * fix.
 */
export class PatinaExitError extends Error {
  override readonly name = "PatinaExitError";
  /**
   * Name of the exit code, as listed in docs/reference/cli.md, or `signal` if a signal terminated the
   * process.
   */
  readonly code: ExitMeaning | "signal";
  readonly exitCode: number | null;
  /** The last lines of the log. */
  readonly log: readonly LogLine[];

  constructor(
    message: string,
    facts: Pick<PatinaExitError, "code" | "exitCode" | "log"> & { readonly cause?: unknown },
  ) {
    super(message, facts.cause === undefined ? undefined : { cause: facts.cause });
    this.code = facts.code;
    this.exitCode = facts.exitCode;
    this.log = facts.log;
  }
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
  readonly #onLog: PatinaOptions["onLog"];
  readonly #log: LogLine[] = [];
  /**
   * True if the config file was generated from an object, so its path means nothing to the user.
   */
  readonly #isOwnFile: boolean;
  /**
   * Listener addresses by name. The supervisor owns the sockets, so they do not change on a
   * restart.
   */
  readonly #urls = new Map<string, string>();
  readonly #tlsNames = new Set(["https"]);
  #gossip = "";
  /** True if `info` lines are logged, which means that the gossip address will be reported. */
  #logsInfo = false;
  #isServing = false;
  #isClosing = false;
  #hasStarted = false;
  #startupRestarts = 0;
  /** The error that made this class stop a startup, or null. */
  #startupError: PatinaExitError | null = null;
  #setReady: () => void = () => undefined;

  constructor(command: "run" | "agent", options: PatinaOptions) {
    const { file, temporaryFolder } = writeConfig(options);
    this.configFile = file;
    this.#isOwnFile = typeof options.config !== "string";
    this.#onLog = options.onLog;
    this.ready = new Promise((done) => (this.#setReady = done));
    this.#child = spawn(
      process.execPath,
      [PROCESS, temporaryFolder, command, "--config", file],
      // Use a separate session, so that Ctrl-C reaches only the calling program.
      { stdio: ["pipe", "ignore", "pipe"], env: environmentOf(options.env), detached: true },
    );
    const { stdin, stderr } = this.#child;
    // The child may already have exited when its stdin is closed.
    stdin?.on("error", () => undefined);
    if (stderr) readLines(stderr, (text) => this.#onLine(readLine(text)));
    this.ended = this.#waitForExit().then(async (ending) => {
      if (temporaryFolder !== "") await rm(temporaryFolder, { recursive: true, force: true });
      return ending;
    });
  }

  get http(): string {
    return this.#urlOf("http");
  }

  get https(): string {
    return this.#urlOf("https");
  }

  get api(): string {
    return this.#urlOf("api");
  }

  get gossip(): string {
    return this.#gossip;
  }

  async close(): Promise<Ending> {
    this.#isClosing = true;
    this.#child.stdin?.end();
    return await this.ended;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  #urlOf(name: string): string {
    const address = this.#urls.get(name);
    if (address === undefined) return "";
    return `${this.#tlsNames.has(name) ? "https" : "http"}://${address}`;
  }

  #onLine(line: LogLine): void {
    this.#log.push(line);
    if (this.#log.length > LOG_LINES_MAX) this.#log.shift();
    this.#learn(line);
    if (line.event === "edge-bounced" && !this.#hasStarted) this.#countStartupRestart();
    if (!this.#isClosing && this.#isServing && (this.#gossip !== "" || !this.#logsInfo)) {
      this.#hasStarted = true;
      this.#setReady();
    }
    this.#onLog?.(line);
  }

  /**
   * Stops a startup that keeps failing. The supervisor would restart the process forever if it crashes
   * after it has begun to serve, but before its replica has started.
   */
  #countStartupRestart(): void {
    this.#startupRestarts += 1;
    if (this.#startupRestarts !== STARTUP_RESTARTS_MAX) return;
    const code = "crashLoop";
    const message = `the process exited ${STARTUP_RESTARTS_MAX} times during startup:\n${this.#reason(code)}`;
    const facts = { code, exitCode: EXIT[code], log: [...this.#log] } as const;
    this.#startupError = new PatinaExitError(message, facts);
    void this.close();
  }

  #learn(line: LogLine): void {
    const { event, name, host, port } = line;
    if (event === "listening" && typeof name === "string" && typeof host === "string") {
      if (!this.#urls.has(name)) this.#urls.set(name, `${reachable(host)}:${String(port)}`);
    } else if (event === "listeners") {
      this.#logsInfo = true;
      for (const one of line["listeners"] as readonly { name: string; protocol: string }[]) {
        if (one.protocol.startsWith("HTTPS")) this.#tlsNames.add(one.name);
      }
    } else if (event === "replica-started") {
      this.#gossip = String(line["gossip"]);
    } else if (event === "edge-ready") {
      this.#isServing = true;
    }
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
        const error = this.#isClosing ? this.#startupError : this.#errorOf(code, signal);
        done({ code, signal, error });
      });
    });
  }

  #errorOf(exitCode: number | null, signal: NodeJS.Signals | null): PatinaExitError {
    const isSignal = signal !== null || (exitCode ?? 0) > 128;
    const names = Object.keys(EXIT) as ExitMeaning[];
    const meaning = names.find((name) => EXIT[name] === exitCode) ?? "internal";
    const code = isSignal ? "signal" : meaning;
    const reason = this.#reason(code) || `patina exited (${signal ?? `exit code ${exitCode}`})`;
    const wayOut = HINTS[code];
    const message = wayOut === undefined ? reason : `${reason}; ${wayOut}`;
    return new PatinaExitError(message, { code, exitCode, log: [...this.#log] });
  }

  /** Extracts the reason for the exit from the last log lines. */
  #reason(code: PatinaExitError["code"]): string {
    // Node prints an exception as text if it occurs before the process has a logger.
    const errors = this.#log.filter(
      ({ level, event, msg }) =>
        level === "error" || (code === "crashLoop" && event === "text" && EXCEPTION.test(msg)),
    );
    const texts = this.#log.filter(({ event }) => event === "text");
    // After a failed setup, the last line has the instructions and the earlier lines are tool
    // output.
    const last = code === "setup" ? texts.slice(-1) : texts;
    const lines = (errors.length > 0 ? errors : last).map(({ msg }) => msg);
    const ownFile = this.#isOwnFile ? `${this.configFile}: ` : "";
    return [...new Set(lines)]
      .slice(-REASONS_MAX)
      .map((line) => line.replace(/^patina(?: setup)?: /, "").replace(ownFile, ""))
      .join("\n");
  }
}

function writeConfig({ config = {}, folder }: PatinaOptions): {
  readonly file: string;
  /** Directory to remove on exit, or the empty string if there is none. */
  readonly temporaryFolder: string;
} {
  if (typeof config === "string") return { file: resolve(config), temporaryFolder: "" };
  // Serialize the config first, so that an invalid value does not leave a directory behind.
  const name = nameOf(folder === undefined ? randomUUID() : resolve(folder));
  const text = configText(withLoopback(config, name));
  if (isOpenByDefault(config)) warnAboutOpenGossip();
  if (folder !== undefined) mkdirSync(folder, { recursive: true, mode: 0o700 });
  const home = folder === undefined ? mkdtempSync(join(tmpdir(), "patina-")) : resolve(folder);
  const file = join(home, CONFIG_NAME);
  // The config may contain a bearer token.
  writeFileSync(file, text, { mode: 0o600 });
  return { file, temporaryFolder: folder === undefined ? home : "" };
}

let hasWarned = false;

/** Uses Node's warnings, because a program without `onLog` never sees Patina's log. */
function warnAboutOpenGossip(): void {
  if (hasWarned) return;
  hasWarned = true;
  process.emitWarning(
    "Patina's gossip is plaintext, so any local user can join this replica and change its routes. Set" +
      " gossip.tls and api.authz to prevent that, or gossip.plaintext to accept it.",
    { code: "PATINA_GOSSIP_OPEN" },
  );
}

/** Returns a node name that is stable and unique for a directory, with at most 63 characters. */
function nameOf(place: string): string {
  const hash = createHash("sha256").update(place).digest("hex");
  const suffix = `-${hash.slice(0, 12)}`;
  // An earlier run's name is kept, because the hostname may have changed since.
  const file = join(place, CONFIG_NAME);
  const earlier = existsSync(file) ? readFileSync(file, "utf8") : "";
  const name = new RegExp(`^node = "([\\w.-]+${suffix})"$`, "m").exec(earlier)?.[1];
  return name ?? `${hostname().slice(0, 50)}${suffix}`;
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

/**
 * Calls `onLine` for each line. Node's `readline` would also split at U+2028, which JSON does not
 * escape.
 */
function readLines(stream: NodeJS.ReadableStream, onLine: (line: string) => void): void {
  let rest = "";
  stream.setEncoding("utf8");
  stream.on("data", (text: string) => {
    const lines = (rest + text).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) onLine(line);
  });
  stream.on("end", () => {
    if (rest !== "") onLine(rest);
  });
}

function readLine(text: string): LogLine {
  try {
    const line: unknown = text.startsWith("{") ? JSON.parse(text) : null;
    if (typeof line === "object" && line !== null && "event" in line) return line as LogLine;
  } catch (error) {
    // The line was truncated when its process exited.
    if (!(error instanceof SyntaxError)) throw error;
  }
  return { level: "info", event: "text", msg: text };
}

/** Returns the host part of a URL for a listen address, replacing a wildcard with loopback. */
function reachable(host: string): string {
  if (host === "0.0.0.0") return "127.0.0.1";
  if (host === "::") return "[::1]";
  return host.includes(":") ? `[${host}]` : host;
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
/** Not `patina.toml`, to avoid overwriting a user's own config in that directory. */
const CONFIG_NAME = "library.toml";
const PARENT_ONLY_VARIABLES =
  /^(?:NODE_OPTIONS|NOTIFY_SOCKET|LISTEN_(?:PID|FDS|FDNAMES)|WATCHDOG_(?:USEC|PID))$/;
/** Number of log lines to retain for errors, enough for an exception with its stack trace. */
const LOG_LINES_MAX = 50;
/** Maximum number of lines in an error message. A config can have an error in every key. */
const REASONS_MAX = 20;
/** Number of restarts after which a startup fails. The supervisor reports a crash loop at the same count. */
const STARTUP_RESTARTS_MAX = 5;
/** Matches the line of a stack trace that has the error's message. */
const EXCEPTION = /^\w*Error\b/;
/** Hints for exit codes whose log messages do not suggest a fix. */
const HINTS: Partial<Record<PatinaExitError["code"], string>> = {
  portInUse: "choose another port, or use 0 for any free port",
};
