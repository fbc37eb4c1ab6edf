/**
 * Entry point of the supervisor of `patina proxy`, with which the command replaces itself. It also publishes
 * the app, prints the banner and a summary of the log, and removes the temporary directory. Its argument is
 * the path of a `ProxyJob` in JSON.
 */
import { readFileSync, rmSync } from "node:fs";
import { PatinaError } from "#base/errors.ts";
import { withinLimit } from "#base/time-limit.ts";
import { exitCodeOf } from "#proxy/process/exit-code-of.ts";
import { startProcessLog } from "#watchdog/log/process-log.ts";
import { startListening } from "#watchdog/supervisor/held-sockets.ts";
import { readSupervisorConfig } from "#watchdog/supervisor/supervisor-config.ts";
import { runSupervisor } from "#watchdog/supervisor/supervisor.ts";
import { LogFollower, type LogLine, type PatinaExitError } from "../library/log-follower.ts";
import { print, remark } from "../terminal/output.ts";
import type { ProxyPlan } from "./proxy-flags.ts";
import { publishApp } from "./publish-app.ts";

export interface ProxyJob {
  readonly plan: ProxyPlan;
  readonly token: string;
  readonly configFile: string;
  readonly effectiveConfigFile: string;
  /** The temporary directory. */
  readonly directory: string;
  /** The first lines of the banner. */
  readonly notes: readonly string[];
}

/** Maximum time to wait for the last lines of an edge process that has exited. */
const LOG_LIMIT_MS = 2_000;

class QuickProxy {
  readonly #job: ProxyJob;
  readonly #follower: LogFollower;
  /** Resolves when every edge process so far has closed its standard error. */
  #logsRead: Promise<unknown> = Promise.resolve();
  #isServing = false;
  #isStopping = false;
  /** The error that made this class stop the supervisor. */
  #failure: PatinaError | PatinaExitError | null = null;

  constructor(job: ProxyJob) {
    this.#job = job;
    this.#follower = new LogFollower({
      generatedFile: job.configFile,
      onLog: (line) => this.#show(line),
      onReady: () => void this.#publish(),
      onCrashLoop: (error) => this.#stop(error),
    });
  }

  /** Serves until the supervisor stops, and returns the exit code. */
  async run(): Promise<number> {
    const path = this.#job.effectiveConfigFile;
    const config = readSupervisorConfig(path);
    if (!config.ok) return report(new PatinaError("CONFIG_INVALID", config.error));
    for (const name of ["SIGINT", "SIGTERM"]) {
      process.on(name, () => {
        this.#isStopping = true;
        // The supervisor adds its listener before it starts the first edge process.
        if (process.listenerCount(name) === 1) process.exit(0);
      });
    }
    process.on("SIGHUP", () => this.#stop(null));
    const code = await runSupervisor(config.value, path, {
      listening: startListening(config.value),
      logReader: {
        readLine: (line) => this.#follower.readLine(line.trimEnd()),
        readStream: (stream) => {
          this.#logsRead = Promise.all([this.#logsRead, this.#follower.readStream(stream)]);
        },
      },
    });
    await withinLimit(this.#logsRead, LOG_LIMIT_MS, null);
    if (!this.#isStopping) return report(this.#follower.errorOf(code, null));
    return this.#failure === null ? 0 : report(this.#failure);
  }

  async #publish(): Promise<void> {
    const { plan, token, notes } = this.#job;
    try {
      await publishApp({ apiAddr: new URL(this.#follower.urlOf("api")).host, token }, plan);
    } catch (error) {
      if (!(error instanceof PatinaError)) throw error;
      return this.#stop(error);
    }
    this.#isServing = true;
    const { protocol, port } = new URL(
      this.#follower.urlOf(plan.https === null ? "http" : "https"),
    );
    const urls = plan.hosts.map(
      (host) => `${protocol}//${host.includes(":") ? `[${host}]` : host}${port && `:${port}`}`,
    );
    print([
      ...notes,
      ...urls.map((url) => `Proxying ${url} to ${plan.upstreams.join(", ")}`),
      "Press Ctrl-C to stop.",
    ]);
  }

  #show({ level, event, msg }: LogLine): void {
    if (event === "acme-issued") printLog(msg);
    // A startup failure is reported once, on exit.
    if (this.#isServing && (level === "warn" || level === "error")) printLog(`${level}: ${msg}`);
  }

  #stop(failure: PatinaError | PatinaExitError | null): void {
    if (this.#isStopping) return;
    this.#isStopping = true;
    this.#failure = failure;
    process.kill(process.pid, "SIGTERM");
  }
}

/** Prints a line without blocking the supervisor. Most runs print none, and need no log thread. */
function printLog(line: string): void {
  startProcessLog();
  remark(line);
}

/** Prints an error and returns its exit code. */
function report(error: PatinaError | PatinaExitError): number {
  const hint = error.code === "portInUse" ? " (with --listen or --https-listen)" : "";
  remark(`${error.message}${hint}`.split("\n").map((line) => `patina: ${line}`));
  return error instanceof PatinaError ? exitCodeOf(error.code) : error.exitCode || 1;
}

const job = JSON.parse(readFileSync(process.argv[2] ?? "", "utf8")) as ProxyJob;
process.on("exit", () => rmSync(job.directory, { recursive: true, force: true }));
process.stdout.on("error", (error: NodeJS.ErrnoException) => {
  if (error.code !== "EPIPE") throw error;
  process.kill(process.pid, "SIGTERM");
});
// Exit explicitly, because the thread that holds the sockets never terminates.
process.exit(await new QuickProxy(job).run());
