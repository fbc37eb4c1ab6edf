/**
 * The supervisor keeps the listening sockets open, runs one edge (proxy) process on them, restarts
 * it when needed, and raises alerts. It also runs the relay process, if the config has one.
 *
 * `RestartPolicy` decides when to start and stop the edge. `EdgeSilence` decides when an edge is
 * unresponsive, so that a supervisor that was paused itself does not kill a healthy edge. This
 * module is their driver: it spawns, signals, reads stall reports and writes alerts. It imports no
 * npm packages, because it must start fast and never need a restart itself.
 */
import { constants, hostname } from "node:os";
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import { type Logger, createLogger } from "#base/logger.ts";
import { serialTask } from "#base/serial-task.ts";
import { withinLimit } from "#base/time-limit.ts";
import type { PipeMessage } from "../core/pipe-messages.ts";
import { type RestartInput, type RestartOutput, RestartPolicy } from "../core/restart-policy.ts";
import type { StallFacts } from "../core/stall-detector.ts";
import type { StartupReport } from "../core/startup-progress.ts";
import { StartupScale } from "../core/startup-scale.ts";
import { isExitBlocked } from "../driver/proc-facts.ts";
import { startProcessLog } from "../log/process-log.ts";
import { writeLogLine } from "../write-line.ts";
import { Alerts } from "./driver/alerts.ts";
import { BuildFingerprint } from "./driver/build-fingerprint.ts";
import { EdgeReports, abortReport, unresponsiveReport } from "./driver/edge-reports.ts";
import { FileQueue } from "./driver/file-queue.ts";
import { startEdge } from "./driver/edge-process.ts";
import type {
  EdgeExit,
  EdgeProcess,
  EdgeRequest,
  EdgeRun,
  LogReader,
} from "./driver/edge-process.ts";
import { MachineLoop } from "../machine-loop.ts";
import { ServiceNotifier } from "./driver/service-notifier.ts";
import { EdgeSilence } from "./edge-silence.ts";
import { EXIT, PERMANENT_EXIT_CODES } from "./exit-codes.ts";
import {
  type HeldSocket,
  type Listening,
  closePublicSockets,
  httpsAddressOf,
  logSockets,
  startListening,
} from "./held-sockets.ts";
import { Http3Sockets } from "./http3-sockets.ts";
import { RelayProcesses } from "./relay-processes.ts";
import { StandbyEdge } from "./standby-edge.ts";
import { StartupFile } from "./startup-file.ts";
import { inUseText, releaseStateFolder, tryClaimStateFolder } from "./state-folder.ts";
import { ALERT_RULES, type SupervisorConfig } from "./supervisor-config.ts";
import type { EdgeConfig } from "./upgrade-files.ts";
import { Upgrades } from "./upgrades.ts";

interface SupervisorOptions {
  /** Lets the caller start opening the sockets before this module has loaded. */
  readonly listening?: Promise<Listening>;
  readonly logReader?: LogReader;
}

/** Supervises the edge until it is stopped permanently, and returns the exit code. */
export async function runSupervisor(
  config: SupervisorConfig,
  configPath: string,
  { listening = startListening(config), logReader }: SupervisorOptions = {},
): Promise<number> {
  if (logReader === undefined) startProcessLog();
  const log = createLog(logReader);
  const owner = tryClaimStateFolder(config.stateFolder, log);
  if (owner !== null) {
    log.error("state-folder-in-use", inUseText(config.stateFolder, owner));
    return EXIT.storeLocked;
  }
  try {
    return await superviseOn(await listening, { config, configPath, log, logReader });
  } finally {
    releaseStateFolder(config.stateFolder);
  }
}

async function superviseOn(
  { service, passed, sockets: held, isReturning = false }: Listening,
  parts: Pick<SupervisorParts, "config" | "configPath" | "log" | "logReader">,
): Promise<number> {
  const { log } = parts;
  if (!held.ok) {
    log.error("listen-failed", held.error.message);
    return held.error.exitCode;
  }
  logSockets(held.value, log);
  const notifier = new ServiceNotifier(service, log);
  const { listen } = parts.config;
  const files = new FileQueue(log);
  const http3 = new Http3Sockets({
    address: await httpsAddressOf(listen, held.value),
    threads: listen.find(({ name }) => name === "https")?.sockets ?? 1,
    passed: passed.get("http3") ?? [],
    record: { file: join(parts.config.stateFolder, "http3-socket"), log, files },
  });
  const sockets = held.value;
  return await new Supervisor({ ...parts, sockets, isReturning, http3, notifier, files }).run();
}

/** Creates a logger. If `severity` is given, it overrides the syslog priority of every line. */
function createLog(reader: SupervisorOptions["logReader"], severity?: number): Logger {
  return createLogger({
    level: "info",
    nowMs: () => Date.now(),
    write: (line, level) =>
      reader ? reader.readLine(line) : writeLogLine(line, severity ?? level),
    fields: { process: "supervisor" },
  });
}

interface SupervisorParts {
  readonly config: SupervisorConfig;
  readonly configPath: string;
  readonly sockets: readonly HeldSocket[];
  /** See `Listening`. */
  readonly isReturning: boolean;
  readonly http3: Http3Sockets;
  readonly log: Logger;
  readonly logReader: SupervisorOptions["logReader"];
  readonly notifier: ServiceNotifier;
  readonly files: FileQueue;
}

class Supervisor {
  readonly #parts: SupervisorParts;
  readonly #log: Logger;
  readonly #alerts: Alerts;
  readonly #reports: EdgeReports;
  readonly #build: BuildFingerprint;
  readonly #policy: RestartPolicy;
  readonly #silence: EdgeSilence;
  readonly #startupScale = new StartupScale();
  #hasBeenReady = false;
  #run: EdgeRun | null = null;
  /** The previous edge process, from its exit until its alert is raised. */
  #ended: EdgeRun | null = null;
  readonly #upgrades: Upgrades;
  readonly #relays: RelayProcesses;
  readonly #standbyEdge: StandbyEdge;
  readonly #startupFile: StartupFile;
  readonly #policyLoop: MachineLoop<RestartInput, RestartOutput>;
  #finish: (code: number) => void = () => undefined;

  constructor(parts: SupervisorParts) {
    const { config, configPath, log, files } = parts;
    const { drainLimitMs = 60_000 } = config;
    this.#parts = parts;
    this.#log = log;
    this.#startupFile = new StartupFile(config.stateFolder, log, files);
    this.#alerts = new Alerts({
      logs: { 2: createLog(parts.logReader, 2), 3: log },
      stateFolder: config.stateFolder,
      hostName: hostname(),
      rules: { ...ALERT_RULES, ...config.alerts },
    });
    this.#reports = new EdgeReports({
      stateFolder: config.stateFolder,
      files,
      alerts: this.#alerts,
      log,
    });
    this.#build = new BuildFingerprint(files, () => this.#upgrades.activeConfig.config.edgeEntry);
    this.#policy = new RestartPolicy({
      permanentFailureCodes: PERMANENT_EXIT_CODES,
      crashLoopCode: EXIT.crashLoop,
      signalNumbers: constants.signals,
      drainLimitMs,
      crashLoopExits: config.crashLoopExits ?? 5,
      crashLoopWindowMs: 60_000,
      backOffFirstMs: config.backOffFirstMs ?? 1000,
      backOffMaxMs: 30_000,
      giveUpExits: config.giveUpExits ?? 10,
    });
    this.#policyLoop = new MachineLoop(this.#policy, (output) => this.#perform(output));
    const common = {
      activeConfig: { config, path: configPath },
      log,
      alerts: this.#alerts,
      startupScale: () => this.#startupScale.factorAt(performance.now()),
    };
    const edges = () => ({
      active: this.#run?.process,
      candidate: this.#upgrades.candidate?.process,
    });
    this.#relays = new RelayProcesses({ ...common, logReader: parts.logReader, edges });
    this.#upgrades = new Upgrades({
      ...common,
      files,
      reports: this.#reports,
      relays: this.#relays,
      edge: () => this.#run,
      setEdge: (run) => (this.#run = run).http3?.activate(),
      canStart: (from) => from.config.hasHttp3 !== true || !parts.http3.isFull,
      start: (from) => this.#start(from, "takeOver"),
      timedOut: (run) => this.#lengthenStartupLimits(run.startupScale),
      begun: () => parts.notifier.notifyReloading(),
      over: () => parts.notifier.notify("READY=1"),
    });
    this.#standbyEdge = new StandbyEdge({
      start: (from) => this.#start(from, "begin"),
      // A standby must also have the active process's UDP sockets.
      buildOf: () => `${this.#build.current} ${parts.http3.activeIndex}`,
      drainLimitMs,
    });
    this.#silence = new EdgeSilence(config);
  }

  async run(): Promise<number> {
    const finished = new Promise<number>((resolve) => (this.#finish = resolve));
    let signalledMs = -Infinity;
    for (const signal of ["SIGTERM", "SIGINT"] as const) {
      process.on(signal, () => {
        // A signal to the whole process group arrives twice, because the launcher forwards it.
        const [beforeMs, nowMs] = [signalledMs, performance.now()];
        signalledMs = nowMs;
        if (nowMs - beforeMs < SIGNAL_ECHO_MS) return;
        this.#parts.notifier.notify("STOPPING=1");
        this.#upgrades.stop();
        this.#relays.stop();
        if (beforeMs === -Infinity) void this.#standbyEdge.close();
        else this.#standbyEdge.kill();
        this.#policyLoop.run({ kind: "stop", signal });
        if (beforeMs === -Infinity) closePublicSockets(this.#log);
      });
    }
    process.on("SIGHUP", () => this.#reload());
    process.on("SIGUSR2", () => this.#upgrades.request(() => this.#policy.isReady));
    this.#parts.notifier.start();
    const poll = setInterval(() => this.#pollSilence(), this.#silence.pollPeriodMs);
    this.#policyLoop.run({ kind: "start" });
    this.#relays.start();
    const code = await finished;
    clearInterval(poll);
    this.#policyLoop.stop();
    await Promise.all([this.#upgrades.close(), this.#standbyEdge.close(), this.#relays.close()]);
    await this.#parts.files.settle(FILES_LIMIT_MS);
    await this.#alerts.settle(ALERT_LIMIT_MS);
    await this.#parts.notifier.settle(NOTICE_LIMIT_MS);
    return code;
  }

  /**
   * Forwards a reload to the edge. The service keeps running even if the edge rejects the new
   * config, which the edge logs.
   */
  #reload(): void {
    if (this.#policy.isReady) this.#parts.notifier.notifyReloading();
    this.#policyLoop.run({ kind: "reload" });
    if (this.#policy.isReady) this.#parts.notifier.notify("READY=1");
  }

  #perform(output: RestartOutput): void {
    switch (output.kind) {
      case "spawn":
        this.#run = this.#nextRun(this.#upgrades.activeConfig);
        return;
      case "signal":
        this.#run?.process.signal(output.signal);
        return;
      case "bounced":
        if (this.#ended !== null) this.#ended.bounce = output;
        return;
      case "finish":
        return this.#end(output);
    }
  }

  #nextRun(from: EdgeConfig): EdgeRun {
    return this.#standbyEdge.take(from, performance.now()) ?? this.#start(from, null);
  }

  #start(from: EdgeConfig, awaits: EdgeRequest["awaits"]): EdgeRun {
    const { sockets, logReader } = this.#parts;
    const { promise: ended, resolve } = Promise.withResolvers<void>();
    const isUpgrade = awaits === "takeOver";
    const http3 =
      from.config.hasHttp3 === true ? this.#parts.http3.lease({ isUpgrade }) : undefined;
    const startupScale = this.#startupScale.factorAt(performance.now());
    const { keepAliveMs } = this.#silence;
    const isReturning = this.#parts.isReturning && !this.#hasBeenReady;
    const edge: EdgeProcess = startEdge(
      {
        from,
        sockets,
        isReturning,
        http3: http3?.grant,
        awaits,
        startupScale,
        keepAliveMs,
        logReader,
      },
      {
        line: (line) => this.#onLine(run, line),
        forRelay: (body) => this.#relays.forward(edge, body),
        notStarted: (error) => this.#log.error("edge-not-started", errorText(error)),
        exited: (code, signal) => resolve(this.#onExited(run, { code, signal })),
        closed: () => void ended.then(() => this.#alertRestart(run)),
      },
    );
    const run: EdgeRun = {
      process: edge,
      startedMs: performance.now(),
      from,
      startupScale,
      http3,
      ended,
      beats: 0,
      stallId: null,
      isReady: false,
      work: null,
      bounce: null,
    };
    return run;
  }

  async #onExited(run: EdgeRun, exit: EdgeExit): Promise<void> {
    void this.#startupFile.clear(run.process.pid);
    // The standby must not take over if its build has just been overwritten.
    await withinLimit(this.#build.refresh(), BUILD_LIMIT_MS, null);
    await this.#recordAbort(run, exit.signal ?? "");
    run.http3?.release();
    if (this.#upgrades.activeConfig.config.hasHttp3 !== true) this.#parts.http3.closeIfUnused();
    const standby = this.#standbyEdge.forget(run, performance.now());
    if (standby === "lost") {
      this.#log.warn?.(
        "standby-lost",
        "the standby process (a spare that takes over if the edge process fails) exited" +
          " unexpectedly",
        {
          pid: run.process.pid,
          exitCode: exit.code,
          signal: exit.signal,
        },
      );
    }
    if (standby !== null) return;
    if (run !== this.#run) return this.#upgrades.otherExited(run, exit);
    this.#ended = run;
    this.#run = null;
    const isReplaced = this.#upgrades.edgeExited();
    this.#policyLoop.run({ kind: "exited", ...exit, isReplaced });
  }

  #onLine(run: EdgeRun, line: PipeMessage): void {
    run.beats += 1;
    switch (line.kind) {
      case "ready":
        return this.#onReady(run);
      case "stall":
        return void this.#reports.receive(run, line.id);
      case "alert": {
        const { alert } = line;
        const fields = { ...alert.fields, pid: run.process.pid };
        return this.#alerts.raise({ ...alert, fields });
      }
      case "work":
        run.work = line.work.breadcrumb === null ? null : line.work;
        return;
      case "startup":
        return this.#onStartup(run, line.report);
      case "outage":
        run.outage = line.text;
        // The ready message that follows reports a new process as serving.
        if (run === this.#run && (run.isReady || line.text !== ""))
          this.#parts.notifier.update(serviceStatusOf(run));
        return;
      case "startupTimedOut":
        return this.#lengthenStartupLimits(run.startupScale);
      case "loaded":
      case "handedOver":
        return this.#upgrades.onMessage(run, line.kind);
      case "endForeseen":
        return this.#coverFor(run, true);
      case "beat":
        return this.#coverFor(run, false);
      case "notReady":
      case "unknown":
        return;
    }
  }

  #lengthenStartupLimits(usedFactor: number): void {
    const nowMs = performance.now();
    if (!this.#startupScale.recordTimeout(usedFactor, nowMs)) return;
    const factor = this.#startupScale.factorAt(nowMs);
    const msg = `a start timed out, possibly on a slow CPU; later starts get ${factor} times the usual limits`;
    this.#log.warn?.("startup-limits-raised", msg, { factor });
  }

  /** Publishes the progress of the active edge or of an upgrade's new process, but not of a standby. */
  #onStartup(run: EdgeRun, { text, isLoading }: StartupReport): void {
    if (run !== this.#run && run !== this.#upgrades.candidate) return;
    if (isLoading) this.#upgrades.onMessage(run, "progressed");
    const elapsedMs = Math.round(performance.now() - run.startedMs);
    void this.#startupFile.write({ pid: run.process.pid, text, elapsedMs });
  }

  /**
   * Handles only a process's first ready message. It can become ready again later, for example
   * after a full disk.
   */
  #onReady(run: EdgeRun): void {
    if (run.isReady) return;
    run.isReady = true;
    this.#hasBeenReady = true;
    void this.#startupFile.clear(run.process.pid);
    const bootMs = Math.round(performance.now() - run.startedMs);
    this.#log.info?.("edge-ready", "the edge process is ready to serve requests", {
      pid: run.process.pid,
      bootMs,
    });
    this.#alerts.resolve("crash-loop", "");
    this.#parts.notifier.notify("READY=1", serviceStatusOf(run));
    if (run === this.#run) this.#policyLoop.run({ kind: "ready" });
    else this.#upgrades.onMessage(run, "ready");
  }

  /**
   * Writes a crash report for an edge that aborted (out of memory, or a native crash) and could not
   * write its own. This must happen before the next edge starts, because that edge reads the
   * report.
   */
  async #recordAbort(run: EdgeRun, signal: string): Promise<void> {
    if (run.work === null || run.stallId !== null || !ABORTS.includes(signal)) return;
    await this.#reports.write(run, abortReport(run.process.pid, run.work, signal));
  }

  #pollSilence(): void {
    const run = this.#run;
    void this.#standBy();
    const stall = this.#silence.poll(run);
    const { unresponsiveMs, limitMs } = this.#silence;
    const isLate = unresponsiveMs * 2 >= limitMs;
    if (isLate && run !== null) this.#coverFor(run, true);
    if (isLate) this.#standbyEdge.coverAll();
    if (run !== null && unresponsiveMs >= EXIT_MS) this.#substituteIfDead(run);
    if (run !== null && stall !== null) this.#killUnresponsive(run, stall);
  }

  /**
   * Starts a standby if one is due. It waits until the active edge has started, so that the two do
   * not compete for CPU.
   */
  readonly #standBy = serialTask(async () => {
    if ((this.#upgrades.activeConfig.config.standbyAfterMs ?? 0) === 0) return;
    const isKept = this.#standbyEdge.fits(this.#upgrades.activeConfig);
    if (isKept && this.#build.ageMs < BUILD_CHECK_MS) return;
    await this.#build.refresh();
    const [run, from, nowMs] = [this.#run, this.#upgrades.activeConfig, performance.now()];
    const { standbyAfterMs = 0 } = from.config;
    if (standbyAfterMs === 0 || run === null || !this.#policy.isReady) return;
    if (nowMs - run.startedMs < standbyAfterMs) return;
    const standby = this.#standbyEdge.keep(from, nowMs);
    if (standby !== null) this.#log.info?.("standby", STANDS_BY, { pid: standby.process.pid });
  });

  /**
   * Makes the standby accept new connections while the active edge is late, and stops it when that
   * edge recovers.
   */
  #coverFor(run: EdgeRun, isLate: boolean): void {
    if (run !== this.#run || !this.#policy.isReady) return;
    const standby = isLate
      ? this.#standbyEdge.cover(this.#upgrades.activeConfig)
      : this.#standbyEdge.uncover(performance.now());
    if (standby === null) return;
    const [event, msg] = isLate ? COVERING : COVERED;
    this.#log.warn?.(event, msg, { pid: run.process.pid, spare: standby.process.pid });
  }

  /** Makes the standby serve instead of an edge that has died, but cannot exit on a stalled disk. */
  #substituteIfDead({ process: { pid } }: EdgeRun): void {
    const from = this.#upgrades.activeConfig;
    const hasClients = from.config.listen.some(({ name }) => name === "http");
    if (!hasClients || !this.#policy.isReady || !isExitBlocked(pid)) return;
    if (this.#standbyEdge.substitute(from, performance.now()) === null) return;
    const fields = { pid };
    this.#alerts.raise({ kind: "disk-fault", subject: `pid ${pid}`, msg: EXIT_BLOCKED, fields });
  }

  #killUnresponsive(run: EdgeRun, stall: StallFacts): void {
    if (!run.isReady) this.#lengthenStartupLimits(run.startupScale);
    void this.#reports.write(run, unresponsiveReport(run.process.pid, stall));
    run.process.signal("SIGKILL");
  }

  /**
   * Raises one alert per restart. In a crash loop, it raises a single alert and logs each restart.
   */
  async #alertRestart(run: EdgeRun): Promise<void> {
    if (run.bounce === null) return;
    const { code, signal, wasReady, delayMs } = run.bounce;
    const { suffix: what, fields: reportFields } = await this.#reports.summarize(run);
    const msg = `the edge process exited (${signal ?? `exit code ${code}`}) and is being restarted${what}`;
    const fields = {
      pid: run.process.pid,
      exitCode: code,
      signal,
      wasReady,
      restartDelayMs: delayMs,
      ...reportFields,
    };
    if (delayMs === 0) {
      const subject = run.stallId ?? `pid ${run.process.pid}`;
      return this.#alerts.raise({ kind: "edge-bounced", subject, msg, fields });
    }
    this.#log.warn?.("edge-bounced", msg, fields);
    const loop = `the edge process keeps exiting before it becomes ready${what}`;
    this.#alerts.raise({ kind: "crash-loop", subject: "", msg: loop, fields });
  }

  #end({ code, reason }: Extract<RestartOutput, { kind: "finish" }>): void {
    if (reason === "crash loop") {
      const msg =
        "the edge process repeatedly exited before it became ready; the supervisor is giving" +
        " up and exiting";
      const fields = { exitCode: code };
      this.#alerts.raise({ kind: "crash-loop", subject: "given up", msg, fields });
    } else {
      const msg =
        reason === "stopped"
          ? reason
          : "the edge process failed to start, and a restart would not help, so the supervisor is" +
            " exiting; the preceding error gives the cause";
      this.#log.info?.("supervisor-ends", msg, { exitCode: code });
    }
    this.#finish(code);
  }
}

function serviceStatusOf({ process: { pid }, outage }: EdgeRun): string {
  return `STATUS=process ${pid} is ${outage ? `not ready: ${outage}` : "serving"}`;
}

const STANDS_BY = "started a standby edge process";
const COVERING = [
  "covering",
  "the edge process is unresponsive; the standby process is accepting new connections",
] as const;
const COVERED = ["covered", "the edge process is responsive again"] as const;
const EXIT_BLOCKED =
  "the edge process has died, but cannot exit while it waits for a stalled disk; the standby process" +
  " serves requests, but the API and health endpoints are down until you restore the storage";
/** On a healthy disk, a process exits within this time after its last keep-alive. */
const EXIT_MS = 1000;
/** A second stop signal within this time is treated as a duplicate of the first. */
const SIGNAL_ECHO_MS = 300;
/** Maximum time that the supervisor waits for pending alerts before it exits. */
const ALERT_LIMIT_MS = 2000;
/** Signals that indicate a crash of the process itself. */
const ABORTS: readonly string[] = ["SIGABRT", "SIGTRAP", "SIGSEGV", "SIGBUS", "SIGILL", "SIGFPE"];
/** Maximum time that the supervisor waits for its last notification to the service manager. */
const NOTICE_LIMIT_MS = 1000;
/** Maximum time that the supervisor waits for its files before it exits. */
const FILES_LIMIT_MS = 2000;
/** Interval between checks that the standby's build has not been overwritten. A restart checks it too. */
const BUILD_CHECK_MS = 5_000;
/** Maximum time for which a stalled disk delays a restart. */
const BUILD_LIMIT_MS = 100;
