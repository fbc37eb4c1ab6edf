/** Runs the relay process of one config, and replaces it after a crash or a stall until it is told to end. */
import { type ChildProcess, spawn } from "node:child_process";
import { backoffMs } from "#base/backoff.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import {
  RELAY_BEAT_MS,
  type RelayCommand,
  type RelayEvent,
  type RelayUpdate,
} from "../../relay-messages.ts";
import { StallDetector } from "../../core/stall-detector.ts";
import { processTimes } from "../../driver/proc-facts.ts";
import { writeLogLine } from "../../write-line.ts";
import type { RelayConfig, SupervisorConfig } from "../supervisor-config.ts";
import type { Alerts } from "./alerts.ts";
import type { LogReader } from "./edge-process.ts";

export interface RelayHost {
  readonly log: Logger;
  readonly alerts: Pick<Alerts, "raise">;
  readonly logReader: LogReader | undefined;
  /** Returns the current factor for startup limits. */
  readonly startupScale: () => number;
}

interface SupervisedRelayOptions extends RelayHost {
  readonly config: SupervisorConfig;
  readonly relay: RelayConfig;
  /** Returns the path of the effective config, and whether another relay may be listening on the port. */
  readonly source: () => { readonly path: string; readonly isUpgrade: boolean };
  readonly onUpdate: (pid: number, update: RelayUpdate) => void;
}

/** One process. */
interface RelayRun {
  readonly child: ChildProcess;
  readonly pid: number;
  readonly startedMs: number;
  beats: number;
  failure: { readonly cause: "crash" | "stall"; readonly text: string } | null;
}

export class SupervisedRelay {
  readonly config: RelayConfig;
  readonly #options: SupervisedRelayOptions;
  readonly #started = Promise.withResolvers<void>();
  readonly #ended = Promise.withResolvers<void>();
  #run: RelayRun | null = null;
  #restart: NodeJS.Timeout | undefined;
  /** Number of consecutive processes that have failed soon after their start. */
  #failures = 0;
  #isEnding = false;

  constructor(options: SupervisedRelayOptions) {
    this.#options = options;
    this.config = options.relay;
    this.#spawn();
  }

  /** Resolves when the first process has tried to listen, or has exited. */
  get started(): Promise<void> {
    return this.#started.promise;
  }

  /** Resolves when the last process has exited, after `end`. */
  get ended(): Promise<void> {
    return this.#ended.promise;
  }

  /** The queue of a stalled process is bounded by time, because that process is killed. */
  send(command: RelayCommand): void {
    // The write fails if the process has exited, which its exit event reports.
    if (this.#run?.child.connected === true) this.#run.child.send(command, () => undefined);
  }

  /** Stops replacing the process, and kills it after `limitMs`. The earliest limit of all calls applies. */
  end(limitMs: number): void {
    this.#isEnding = true;
    clearTimeout(this.#restart);
    if (this.#run === null) return this.#ended.resolve();
    const timer = setTimeout(
      () => this.#run?.child.kill("SIGKILL"),
      Math.min(limitMs, TIMER_MAX_MS),
    );
    void this.ended.then(() => clearTimeout(timer));
  }

  #spawn(): void {
    const { config, relay, source, logReader } = this.#options;
    const { path, isUpgrade } = source();
    const args = [...relay.nodeFlags, relay.entry, path, ...(isUpgrade ? ["upgrade"] : [])];
    const failed = (error: unknown): void =>
      this.#onExit(0, { cause: "crash", text: `could not be started: ${errorText(error)}` });
    let child: ChildProcess;
    try {
      child = spawn(config.nodePath ?? process.execPath, args, {
        stdio: ["ignore", "ignore", logReader ? "pipe" : "inherit", "ipc"],
        env: { ...process.env, ...relay.env },
        // Ctrl-C in a terminal must reach only the supervisor.
        detached: true,
      });
    } catch (error) {
      return void setImmediate(failed, error);
    }
    const { pid } = child;
    if (pid === undefined) return void child.once("error", failed);
    const run: RelayRun = { child, pid, startedMs: performance.now(), beats: 0, failure: null };
    this.#run = run;
    if (child.stderr) logReader?.readStream(child.stderr);
    const watch = this.#watch(run);
    child.on("message", (event) => this.#onEvent(run, event as RelayEvent));
    // Unlike `exit`, this event follows the process's last messages.
    child.once("close", (code, signal) => {
      clearInterval(watch);
      const exit = { cause: "crash", text: `exited (${signal ?? `exit code ${code}`})` } as const;
      if (performance.now() - run.startedMs > STABLE_MS) this.#failures = 0;
      this.#onExit(pid, run.failure ?? exit, { isExpected: this.#isEnding && code === 0 });
    });
  }

  #onEvent(run: RelayRun, event: RelayEvent): void {
    const { logReader, onUpdate } = this.#options;
    if (event.kind === "beat") run.beats += 1;
    else if (event.kind === "forward") onUpdate(run.pid, event);
    else if (event.kind === "started") this.#started.resolve();
    else if (event.kind === "crashed")
      run.failure = { cause: "crash", text: `crashed: ${event.error}` };
    else if (event.kind === "log" && logReader) logReader.readLine(event.line);
    else if (event.kind === "log") writeLogLine(event.line, event.level);
  }

  /** Kills the process when its beats stop. Time that it spends waiting for a CPU does not count. */
  #watch(run: RelayRun): NodeJS.Timeout {
    const { config, relay, startupScale } = this.#options;
    const boot = config.bootSilenceLimitMs ?? BOOT_MS;
    const steady = relay.stallLimitMs + 2 * RELAY_BEAT_MS;
    const budgets = { boot, load: boot, apply: steady, steady, drain: steady };
    const detector = new StallDetector({
      loops: [{ action: "bounce", budgets }],
      pollPeriodMs: RELAY_BEAT_MS,
      nextJitterMs: () => 0,
    });
    let lastBeats = 0;
    return setInterval(() => {
      const { beats, pid } = run;
      const thread = beats === lastBeats ? processTimes(pid) : null;
      lastBeats = beats;
      const phase = beats === 0 ? "boot" : "steady";
      const loops = [{ isWatched: true, beats, phase, signs: null, thread }] as const;
      const poll = { wallMs: Date.now(), loops, startupScale: startupScale() };
      detector.handle({ kind: "poll", ...poll }, performance.now());
      for (const output of detector.drain()) {
        if (output.kind !== "accuse") continue;
        const text = `was killed, because it had stalled for ${Math.round(output.stall.silentMs)} ms`;
        run.failure = { cause: "stall", text };
        run.child.kill("SIGKILL");
      }
    }, RELAY_BEAT_MS);
  }

  #onExit(
    pid: number,
    failure: NonNullable<RelayRun["failure"]>,
    { isExpected = false } = {},
  ): void {
    const { log, alerts, onUpdate } = this.#options;
    const { cause, text } = failure;
    const reason = `the relay process ${text}`;
    this.#run = null;
    this.#started.resolve();
    onUpdate(pid, { kind: "exited", reason });
    if (this.#isEnding) {
      if (!isExpected) log.warn?.("relay-drain-failed", `${reason} while it was draining`, { pid });
      return this.#ended.resolve();
    }
    this.#failures += 1;
    const delayed = this.#failures - IMMEDIATE_RESTARTS;
    const waitMs = delayed <= 0 ? 0 : backoffMs(delayed - 1, BACKOFF);
    this.#restart = setTimeout(() => this.#spawn(), waitMs);
    const msg = `${reason}; it is being restarted`;
    log.error("relay-thread-lost", msg, { pid, cause, waitMs });
    alerts.raise({
      kind: cause === "stall" ? "loop-stalled" : "loop-crashed",
      // A crash loop has one subject, so that its alerts are deduplicated.
      subject: waitMs === 0 ? `pid ${pid}` : "relay",
      msg,
      fields: { loop: "relay", pid },
    });
  }
}

const IMMEDIATE_RESTARTS = 3;
/** The maximum leaves a new relay time to start within the five seconds for which edges wait for it. */
const BACKOFF = { firstMs: 250, maxMs: 2_000 };
/** A process that has run for this long resets the backoff. */
const STABLE_MS = 60_000;
const BOOT_MS = 30_000;
/** Node runs a timer with a longer delay immediately. */
const TIMER_MAX_MS = 2 ** 31 - 1;
