/**
 * Reads the log of a supervisor and its edge process, for the library and for `patina proxy`. It finds the
 * listeners' addresses, the end of startup and the reason for an exit.
 */
import { EXIT, type ExitMeaning } from "#watchdog/supervisor/exit-codes.ts";

/** One parsed log line. A line that is not JSON has the event `text`. */
export interface LogLine {
  readonly level: string;
  readonly event: string;
  readonly msg: string;
  readonly [field: string]: unknown;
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

interface LogFollowerOptions {
  /** Path of the config file if it was generated. Errors omit it, because it means nothing to the user. */
  readonly generatedFile: string | null;
  readonly onLog: ((line: LogLine) => void) | undefined;
  /** Called once, when the edge is serving and its replica has started. */
  readonly onReady: () => void;
  /** Called once if startup keeps failing. The caller must stop the supervisor. */
  readonly onCrashLoop: (error: PatinaExitError) => void;
}

export class LogFollower {
  /** The replica's gossip address, or the empty string until it has been logged. */
  gossip = "";
  /** Path of the effective config, or the empty string until it has been logged. */
  effectiveConfigFile = "";
  readonly #options: LogFollowerOptions;
  readonly #log: LogLine[] = [];
  /** Listener addresses by name. Only the metrics port can change on a restart. */
  readonly #urls = new Map<string, string>();
  readonly #tlsNames = new Set(["https"]);
  #hasReplica = false;
  #isServing = false;
  #hasStarted = false;
  #startupRestarts = 0;

  constructor(options: LogFollowerOptions) {
    this.#options = options;
  }

  /** Returns the base URL of a listener, or the empty string if there is none with this name. */
  urlOf(name: string): string {
    const address = this.#urls.get(name);
    if (address === undefined) return "";
    return `${this.#tlsNames.has(name) ? "https" : "http"}://${address}`;
  }

  /**
   * Reads each line, and resolves when the stream closes. Node's `readline` would also split at U+2028,
   * which JSON does not escape.
   */
  readStream(stream: NodeJS.ReadableStream): Promise<void> {
    let rest = "";
    stream.setEncoding("utf8");
    stream.on("data", (text: string) => {
      const lines = (rest + text).split("\n");
      rest = lines.pop() ?? "";
      for (const line of lines) this.readLine(line);
    });
    stream.on("end", () => {
      if (rest !== "") this.readLine(rest);
    });
    return new Promise((resolve) => stream.on("close", resolve));
  }

  readLine(text: string): void {
    const line = parseLine(text);
    this.#log.push(line);
    if (this.#log.length > LOG_LINES_MAX) this.#log.shift();
    this.#learn(line);
    if (line.event === "edge-bounced" && !this.#hasStarted) this.#countStartupRestart();
    if (!this.#hasStarted && this.#isServing && this.#hasReplica) {
      this.#hasStarted = true;
      this.#options.onReady();
    }
    this.#options.onLog?.(line);
  }

  /** Returns the error for an unexpected exit of the supervisor. */
  errorOf(exitCode: number | null, signal: NodeJS.Signals | null): PatinaExitError {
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
    const { generatedFile } = this.#options;
    const ownFile = generatedFile === null ? "" : `${generatedFile}: `;
    return [...new Set(lines)]
      .slice(-REASONS_MAX)
      .map((line) => line.replace(/^patina(?: setup)?: /, "").replace(ownFile, ""))
      .join("\n");
  }

  /**
   * Reports a startup that keeps failing. The supervisor would restart the process forever if it crashes
   * after it has begun to serve, but before its replica has started.
   */
  #countStartupRestart(): void {
    this.#startupRestarts += 1;
    if (this.#startupRestarts !== STARTUP_RESTARTS_MAX) return;
    const code = "crashLoop";
    const message = `the process exited ${STARTUP_RESTARTS_MAX} times during startup:\n${this.#reason(code)}`;
    const facts = { code, exitCode: EXIT[code], log: [...this.#log] } as const;
    this.#options.onCrashLoop(new PatinaExitError(message, facts));
  }

  #learn(line: LogLine): void {
    const { event, name, host, port } = line;
    if (event === "listening" && typeof name === "string" && typeof host === "string") {
      if (!this.#urls.has(name)) this.#urls.set(name, `${reachable(host)}:${String(port)}`);
    } else if (event === "addresses") {
      const metrics = line["metrics"] as { readonly host: string; readonly port: number } | null;
      if (metrics !== null) this.#urls.set("metrics", `${reachable(metrics.host)}:${metrics.port}`);
      if (line["isApiTls"] === true) this.#tlsNames.add("api");
      this.gossip = String(line["gossip"]);
      this.effectiveConfigFile = String(line["effectiveConfig"]);
      this.#hasReplica = true;
    } else if (event === "edge-ready") {
      this.#isServing = true;
    }
  }
}

function parseLine(text: string): LogLine {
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
