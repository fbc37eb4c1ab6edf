/**
 * The watchdog thread. It polls the event loops' liveness counters (beats), serves health and
 * metrics, and sends keep-alives to the supervisor. On a stall, it writes a stall report and kills
 * the process.
 *
 * Nothing here depends on the main thread, or blocks on a disk or a pipe. On a stall, the thread
 * waits a limited time for its report to be written, sends one line to the supervisor, and then sends
 * SIGKILL. The supervisor raises the alert, so a hanging webhook or a full stderr pipe cannot delay
 * the restart. Without a supervisor, this thread logs the alert itself.
 */
import { parentPort, workerData } from "node:worker_threads";
import { assert, errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { createAlertingLog } from "../alerting-log.ts";
import { Liveness } from "../core/liveness.ts";
import { outageLine, startupLine, workLine } from "../core/pipe-messages.ts";
import { CELL, type LoopRegion, VITAL, loopRegion, readLoop } from "../core/shared-layout.ts";
import {
  type LoopReading,
  type StallFacts,
  type StallOutput,
  StallDetector,
} from "../core/stall-detector.ts";
import { StartupProgress } from "../core/startup-progress.ts";
import { DiskState, diskFaultText } from "../disk-state.ts";
import { killProcess } from "../kill-process.ts";
import type { BreadcrumbDecoder, LoopStatus, ReadyState, StallAction } from "../types.ts";
import type { CapturedStack } from "../types.ts";
import { writeText } from "../write-line.ts";
import { AlertMetrics } from "./alert-file.ts";
import { CAPTURE_LIMITS_MAX, captureStack } from "./capture-stack.ts";
import { DiskProbe } from "./disk-probe.ts";
import { ReportWriter } from "./report-writer.ts";
import { RestingLoops } from "./resting-loops.ts";
import { buildStallReport, loopStatus, workInProgress } from "./stall-report.ts";
import { HealthPort } from "./health-port.ts";
import { type HealthSource, type ProbeResult, createHealthServer } from "./health-server.ts";
import { helperThreadIds, longestWaitMs, starvedMsByThread, threadTimes } from "./proc-facts.ts";
import { ProcessMetrics } from "./process-metrics.ts";
import { StartupWork } from "./startup-work.ts";
import type { FromWatchdogThread, ToWatchdogThread } from "./thread-messages.ts";
import type { WatchdogThreadData } from "./thread-messages.ts";
import { RecentStalls } from "./recent-stalls.ts";
import { listStallsAsync } from "../stall-files.ts";

class WatchdogThread implements HealthSource {
  readonly #data: WatchdogThreadData;
  readonly #regions: readonly LoopRegion[];
  readonly #resting: RestingLoops;
  #tick: { readonly timer: NodeJS.Timeout; readonly periodMs: number } | undefined;
  #isParked = false;
  /** The current stall action of each loop. */
  readonly #actions: StallAction[];
  readonly #detector: StallDetector;
  /**
   * For each late loop, the position of the work record (breadcrumb) that was last sent to the
   * supervisor.
   */
  readonly #sentCursors = new Map<number, number>();
  /** Each loop's liveness counter at the previous poll. */
  readonly #lastBeats: number[] = [];
  /** Each thread's waits for a CPU at the previous poll; null unless a late loop was asleep then. */
  #lastWaits: ReadonlyMap<number, number> | null = null;
  readonly #helperThreadIds = helperThreadIds(process.pid);
  /** The reading of the main loop when it was last seen to be late. Null once it has resumed. */
  #lateMain: LoopReading | null = null;
  /** Timer for the extra polls that run while a loop is close to its blocking time limit. */
  #closePoll: NodeJS.Timeout | undefined;
  /** Indexed by loop. Null for a loop that does not report progress. */
  readonly #liveness: readonly (Liveness | null)[];
  readonly #slots: readonly MetricSlots[];
  readonly #metrics: ProcessMetrics;
  readonly #alertMetrics: AlertMetrics;
  readonly #log: Logger;
  readonly #disk: DiskState;
  readonly #probe: DiskProbe;
  readonly #reports: ReportWriter;
  /**
   * Stack captures of loops suspected of stalling. After a late poll, an entry stays until the next
   * suspected stall.
   */
  readonly #stackByLoop = new Map<number, Promise<CapturedStack>>();
  #decoder: BreadcrumbDecoder | null = null;
  #ready: ReadyState = { isReady: false, reason: "starting" };
  readonly #startupWork: StartupWork;
  /** Null once the process has been ready. */
  #startup: StartupProgress | null = new StartupProgress(performance.now());
  readonly #healthPort: HealthPort;
  /** Whether this process is the new one of an upgrade, in which the old one serves until it is ready. */
  #isTakeover = false;
  /** Time at which the supervisor was found to have exited. This process then drains and exits. */
  #orphanSinceMs: number | null = null;
  /** True if the pipe was full when the process became ready. */
  #isReadyUnsent = false;

  constructor(data: WatchdogThreadData, disk: DiskState) {
    this.#data = data;
    const log = createAlertingLog({
      level: "info",
      fields: { thread: "watchdog" },
      beatFd: data.beatFd,
    });
    this.#log = log;
    this.#healthPort = new HealthPort({
      address: data.http,
      createServer: (address) => createHealthServer(this, address),
      log,
      post: (message) => this.#post(message),
    });
    this.#disk = disk;
    this.#probe = new DiskProbe(disk, log);
    const stalls = new RecentStalls(log);
    listStallsAsync(data.stateFolder).then(
      (ids) => stalls.add(ids),
      (error: unknown) =>
        log.warn?.("evidence-damaged", `cannot list the stall reports: ${errorText(error)}`),
    );
    this.#reports = new ReportWriter({
      data,
      disk,
      log,
      onWritten: (id) => {
        this.#sendToSupervisor(`s ${id}`);
        stalls.add([id]);
      },
      onFailed: () => this.#metrics.reportFailures.add(),
    });
    this.#actions = data.loops.map(({ action }) => action);
    this.#regions = data.loops.map((_loop, at) => loopRegion(data.loopBuffer, at));
    this.#resting = new RestingLoops(this.#regions);
    this.#startupWork = new StartupWork(data.loops, this.#regions);
    this.#liveness = data.loops.map((loop) => (loop.countsProgress ? new Liveness() : null));
    this.#detector = new StallDetector({
      loops: data.loops,
      pollPeriodMs: POLL_PERIOD_MS,
      captureLimitMs: data.stackLimitMs * (CAPTURE_LIMITS_MAX + 3),
      nextJitterMs: () => Math.random() * data.jitterMs,
    });
    const own = MetricSlots.attach(data.ownMetrics);
    const plans = data.metrics === null ? data.otherMetrics : [...data.otherMetrics, data.metrics];
    this.#slots = [own, ...plans.map((plan) => MetricSlots.attach(plan))];
    this.#metrics = new ProcessMetrics(
      own.writer(0),
      data.loops.map((loop) => loop.name),
    );
    this.#alertMetrics = new AlertMetrics(own.writer(0), data.stateFolder, log);
  }

  start(): void {
    this.#beatSupervisor();
    this.#scheduleTick(0, POLL_PERIOD_MS);
    void this.#alertMetrics.read();
    void this.#loadDecoder();
    if (this.#data.isServing) this.#healthPort.open();
    else this.#post({ kind: "started", socket: null });
  }

  onMessage(message: ToWatchdogThread): void {
    switch (message.kind) {
      case "stop":
        this.#healthPort.close();
        process.exit(0);
        return;
      case "crash":
        return void this.#reports
          .write(message.report)
          .then(() => this.#disk.addPendingReports(-1));
      case "serve":
        this.#isTakeover ||= message.isTakeover === true;
        return this.#healthPort.open(message.fd);
      case "unserve":
        this.#healthPort.close();
        return this.#post({ kind: "unserved" });
      case "retire":
        return void this.#healthPort.retire().then(() => this.#post({ kind: "unserved" }));
      case "park":
        return this.#setParked(message.isParked);
      case "action":
        this.#actions[message.loop] = message.action;
        return this.#detector.handle(message, performance.now());
      case "ready": {
        const wasReady = this.#ready.isReady;
        const outage = outageLine(message.state);
        if (outage !== outageLine(this.#ready)) this.#sendToSupervisor(outage);
        this.#ready = message.state;
        if (message.state.isReady) this.#startup = null;
        if (wasReady !== message.state.isReady) this.#sendToSupervisor(wasReady ? "d" : "r");
      }
    }
  }

  live(): ProbeResult {
    const loops = this.#loopStatuses();
    const stuck = loops.filter(({ isWatched, phase }, at) => {
      return isWatched && this.#stuckMs(at) > this.#detector.budgetMs(at, phase);
    });
    const isOk = stuck.length === 0;
    return { isOk, body: { live: isOk, stuck: stuck.map((loop) => loop.name), loops } };
  }

  ready(): ProbeResult {
    const live = this.live();
    const isTakingOver = this.#isTakeover && this.#ready.reason === "starting";
    const isOk =
      live.isOk && (this.#ready.isReady || isTakingOver) && this.#ready.isOutOfService !== true;
    const reason = live.isOk ? this.#ready.reason : "an event loop is stalled";
    const figures = this.#figures(this.#data.readyFigures);
    const startup = this.#startup?.view(this.#readStartup(), performance.now());
    const { fault } = this.#disk;
    const disk = fault === null ? undefined : diskFaultText(fault);
    return {
      isOk,
      body: { ready: isOk, reason, disk, ...this.#ready.details, ...figures, startup },
    };
  }

  metrics(): ReturnType<HealthSource["metrics"]> {
    this.#metrics.ready.set(this.ready().isOk ? 1 : 0);
    for (const [at, region] of this.#regions.entries()) {
      const loop = this.#metrics.loops[at];
      loop?.silence.set(this.#detector.silentMs(at) / 1000);
      loop?.utilisation.set(region.vitals[VITAL.utilisation] ?? 0);
      loop?.heapUsed.set(region.vitals[VITAL.heapUsed] ?? 0);
    }
    this.#metrics.readProcess();
    return this.#slots
      .flatMap((slots) => slots.snapshot())
      .filter(({ declaration }) => this.#alertMetrics.isKnown(declaration.name));
  }

  /** A single timer drives all periodic work, because wake-ups are the main cost of an idle thread. */
  #scheduleTick(clockMs: number, periodMs: number): void {
    clearTimeout(this.#tick?.timer);
    const timer = setTimeout(() => {
      const isDue = (everyMs: number): boolean => (clockMs % everyMs) + periodMs >= everyMs;
      const areAllResting = this.#resting.check(performance.now());
      const haveRested = periodMs > POLL_PERIOD_MS;
      if (haveRested && !areAllResting) this.#endRest(periodMs);
      if (!haveRested || !areAllResting) this.#poll(periodMs);
      this.#probe.tick(periodMs);
      if (isDue(this.#data.keepAliveMs)) this.#beatSupervisor();
      if (isDue(STARTUP_REPORT_MS)) this.#reportStartup();
      if (isDue(ALERTS_READ_MS) && !this.#isParked) void this.#alertMetrics.read();
      const restingMs = this.#isParked ? PARKED_POLL_PERIOD_MS : RESTING_POLL_PERIOD_MS;
      this.#scheduleTick(clockMs + periodMs, areAllResting ? restingMs : POLL_PERIOD_MS);
    }, periodMs);
    this.#tick = { timer, periodMs };
  }

  #setParked(isParked: boolean): void {
    const wasParked = this.#isParked;
    this.#isParked = isParked;
    if (isParked || !wasParked) return;
    this.#beatSupervisor();
    void this.#alertMetrics.read();
    if (this.#tick?.periodMs === PARKED_POLL_PERIOD_MS)
      this.#scheduleTick(0, RESTING_POLL_PERIOD_MS);
  }

  #readStartup(): Parameters<StartupProgress["observe"]>[0] {
    return { ...this.#startupWork.read(), figures: this.#figures(this.#data.startupFigures) };
  }

  #reportStartup(): void {
    if (this.#startup === null) return;
    const reading = this.#readStartup();
    const nowMs = performance.now();
    const report = this.#startup.observe(reading, nowMs);
    if (report === null) return;
    this.#sendToSupervisor(startupLine(report));
    if (!report.shouldLog) return;
    this.#log.info?.(
      "starting",
      `not ready yet: ${report.text}`,
      this.#startup.view(reading, nowMs),
    );
  }

  #figures(metricByName: Readonly<Record<string, string>>): Readonly<Record<string, number>> {
    const slots = this.#data.metrics === null ? undefined : this.#slots.at(-1);
    const figures = Object.entries(metricByName);
    return Object.fromEntries(figures.map(([name, metric]) => [name, slots?.value(metric) ?? 0]));
  }

  /** Passes the detector the previous tick, at which all loops were alive. It receives no polls during a rest. */
  #endRest(ageMs: number): void {
    const loops = this.#regions.map((region, at) => {
      const { isWatched, beats, phase } = readLoop(region);
      // The next poll treats an unwatched loop as alive, as those that still rest are.
      const hasWoken = isWatched && Atomics.load(region.cells, CELL.resting) === 0;
      if (hasWoken) this.#lastBeats[at] = beats;
      return { isWatched: hasWoken, beats, phase, signs: this.#signs(at), thread: null };
    });
    const poll = { kind: "poll", wallMs: Date.now() - ageMs, periodMs: Infinity, loops } as const;
    this.#detector.handle(poll, performance.now() - ageMs);
  }

  /** `periodMs` is the planned time since the previous poll. */
  #poll(periodMs = POLL_PERIOD_MS): void {
    this.#startupWork.countBootIo();
    const loops = this.#regions.map((region, at) => {
      const { isWatched, beats, phase, nativeThreadId } = readLoop(region);
      // Reading /proc is most of a poll's cost, so do it only for a late loop.
      const lastBeats = this.#lastBeats[at];
      const isLate = beats === lastBeats || this.#detector.overdueMs(at) >= LATE_MS;
      this.#lastBeats[at] = beats;
      const times = isWatched && isLate ? threadTimes(process.pid, nativeThreadId) : null;
      const servesRequests = this.#liveness[at] !== null;
      const isBlocked =
        beats === lastBeats && this.#detector.misses(at) * POLL_PERIOD_MS >= LATE_MS;
      const thread = isBlocked
        ? this.#probe.explain(times, { id: nativeThreadId, servesRequests })
        : times;
      return { isWatched, beats, phase, signs: this.#signs(at), thread };
    });
    const poll = {
      wallMs: Date.now(),
      periodMs,
      loops,
      longestWaitMs: this.#longestWaitMs(loops),
      isHelperBusy: this.#isHelperBusy(loops),
      startupScale: this.#data.startupScale,
      isStarting: this.#startup !== null,
    };
    this.#detector.handle({ kind: "poll", ...poll }, performance.now());
    this.#sendLateWork();
    this.#followMain(loops[MAIN_LOOP]);
    this.#pollFasterNearRestart();
    this.#perform();
  }

  /** Returns whether one of V8's helper threads has work. They are checked only while a loop is overdue. */
  #isHelperBusy(loops: readonly LoopReading[]): boolean {
    return (
      loops.some(({ thread }, at) => thread !== null && this.#detector.overdueMs(at) >= LATE_MS) &&
      this.#helperThreadIds.some((id) => threadTimes(process.pid, id)?.state === "runnable")
    );
  }

  /**
   * Returns the longest CPU wait of any thread since the last poll. This reads one file per thread,
   * so it runs only while a late loop may be waiting for another thread.
   */
  #longestWaitMs(loops: readonly LoopReading[]): number {
    const isNeeded = loops.some(({ thread }, at) => {
      return thread !== null && thread.state !== "runnable" && this.#detector.misses(at) > 0;
    });
    const before = this.#lastWaits;
    const after = isNeeded ? starvedMsByThread(process.pid) : null;
    this.#lastWaits = after;
    return before === null || after === null ? 0 : longestWaitMs(before, after);
  }

  /**
   * Notifies the supervisor as soon as the standby process must start or stop serving in place of
   * the main loop.
   */
  #followMain(main: LoopReading | undefined): void {
    const before = this.#lateMain;
    if (main === undefined) return;
    // Confirming a stall takes a long time when CPU is scarce, and new clients should not have to
    // wait for it.
    const waitLimitMs = this.#restartBudgetMs(MAIN_LOOP) * UNRESPONSIVE_BUDGETS;
    const isUnresponsive = this.#detector.unresponsiveMs(MAIN_LOOP) > waitLimitMs;
    if (isUnresponsive || this.#isNearRestart(MAIN_LOOP)) this.#lateMain = main;
    else if (before !== null && hasMoved(before, main)) this.#lateMain = null;
    if ((before === null) !== (this.#lateMain === null)) this.#beatSupervisor();
  }

  /**
   * Returns true if a stuck loop has used half of its blocking time limit and its stall would
   * restart the process.
   */
  #isNearRestart(loop: number): boolean {
    return this.#stuckMs(loop) > this.#restartBudgetMs(loop) / 2;
  }

  /**
   * Returns the loop's current blocking time limit, or Infinity if a stall of it would not restart
   * the process.
   */
  #restartBudgetMs(loop: number): number {
    const region = this.#regions[loop];
    if (region === undefined || this.#actions[loop] !== "bounce") return Infinity;
    const { isWatched, phase } = readLoop(region);
    return isWatched ? this.#detector.budgetMs(loop, phase) : Infinity;
  }

  #pollFasterNearRestart(): void {
    if (this.#closePoll !== undefined) return;
    if (!this.#regions.some((_region, at) => this.#isNearRestart(at))) return;
    this.#closePoll = setTimeout(() => {
      this.#closePoll = undefined;
      this.#poll();
    }, CLOSE_POLL_MS);
  }

  /**
   * Sends the current work of late loops to the supervisor. An aborting process cannot write a
   * report, so this is its only record.
   */
  #sendLateWork(): void {
    for (const [at, region] of this.#regions.entries()) {
      // Count polls without a liveness signal instead of time charged to the loop, because a loop
      // that is starved of CPU can abort too.
      const isLate = this.#detector.misses(at) * POLL_PERIOD_MS >= LATE_MS;
      const cursor = isLate ? Atomics.load(region.cells, CELL.cursor) : null;
      if (cursor === (this.#sentCursors.get(at) ?? null)) continue;
      if (cursor === null) this.#sentCursors.delete(at);
      else this.#sentCursors.set(at, cursor);
      const breadcrumb = isLate ? workInProgress(region, this.#decoder) : null;
      const loop = this.#data.loops[at]?.name ?? "";
      this.#sendToSupervisor(workLine({ loop, phase: readLoop(region).phase, breadcrumb }));
    }
  }

  #signs(loop: number): number | null {
    const region = this.#regions[loop];
    if (region === undefined) return null;
    const cells = readLoop(region);
    return this.#liveness[loop]?.read(cells, this.#detector.budgetMs(loop, cells.phase)) ?? null;
  }

  /** Returns the time without a liveness signal or without progress, whichever is longer. */
  #stuckMs(loop: number): number {
    return Math.max(this.#detector.silentMs(loop), this.#detector.noProgressMs(loop));
  }

  #perform(): void {
    for (const output of this.#detector.drain()) this.#performOne(output);
  }

  #performOne(output: StallOutput): void {
    switch (output.kind) {
      case "overslept":
        this.#metrics.oversleeps.add();
        return;
      case "suspect":
        this.#metrics.loops[output.stall.loop]?.suspicions.add();
        void this.#captureStack(output.stall.loop);
        return;
      case "accuse":
        void this.#capture(output.stall);
        return;
      case "left":
        this.#stackByLoop.delete(output.loop);
        return;
      case "recovered":
        this.#stackByLoop.delete(output.loop);
        if (output.from === "suspected") return;
        this.#log.warn?.("loop-recovered", "a stalled event loop has resumed", {
          loop: this.#data.loops[output.loop]?.name,
        });
        return;
      case "bounce":
        return void this.#reports.settled.then(killProcess);
      case "report":
        return;
    }
  }

  /** Starts as soon as a stall is suspected, so that the capture overlaps with the jitter delay. */
  #captureStack(loop: number): Promise<CapturedStack> {
    const region = this.#regions[loop] ?? loopRegion(this.#data.loopBuffer, loop);
    const { threadId, nativeThreadId } = readLoop(region);
    const limitMs = this.#data.stackLimitMs;
    const stack = captureStack({ threadId, nativeThreadId, limitMs });
    this.#stackByLoop.set(loop, stack);
    return stack;
  }

  async #capture(stall: StallFacts): Promise<void> {
    const region = this.#regions[stall.loop];
    const loop = this.#data.loops[stall.loop];
    if (region === undefined || loop === undefined) return;
    const begun = this.#stackByLoop.get(stall.loop) ?? this.#captureStack(stall.loop);
    this.#stackByLoop.delete(stall.loop);
    const action = this.#actions[stall.loop] ?? loop.action;
    const stack = await begun;
    const { isLivelock } = stall;
    const beats = isLivelock ? (this.#signs(stall.loop) ?? 0) : readLoop(region).beats;
    // Write no report if the loop has resumed, because it would cause a thread replacement or the
    // withholding (quarantine) of the blamed change.
    if (!readLoop(region).isWatched || !this.#detector.isStillStalled(stall, beats)) return;
    const report = buildStallReport({
      ...stall,
      kind: "stall",
      loop: loop.name,
      action,
      configHash: this.#data.configHash,
      stack,
      error: null,
      region,
      loops: this.#loopStatuses(),
      decoder: this.#decoder,
    });
    this.#metrics.loops[stall.loop]?.stalls.add();
    if (this.#detector.isStartupLimit(stall.phase)) this.#sendToSupervisor("t");
    const writing = this.#reports.write(report);
    const input = { kind: "captured", loop: stall.loop, isLivelock, beats } as const;
    this.#detector.handle(input, performance.now());
    this.#perform();
    await writing;
    if (action === "report") this.#post({ kind: "stall", loop: loop.name, id: report.id });
  }

  #loopStatuses(): readonly LoopStatus[] {
    return this.#data.loops.map(({ name }, at) => {
      const region = this.#regions[at] ?? loopRegion(this.#data.loopBuffer, at);
      return loopStatus(name, region, this.#detector.silentMs(at));
    });
  }

  #beatSupervisor(): void {
    if (this.#isReadyUnsent) this.#sendToSupervisor("r");
    if (this.#orphanSinceMs === null) this.#sendToSupervisor(this.#lateMain === null ? "b" : "e");
    else if (performance.now() - this.#orphanSinceMs > ORPHAN_LIMIT_MS) {
      process.kill(process.pid, "SIGKILL");
    }
  }

  #sendToSupervisor(line: string): void {
    const { beatFd } = this.#data;
    if (beatFd === null || this.#orphanSinceMs !== null) return;
    const outcome = writeText(beatFd, `${line}\n`);
    if (line === "r") this.#isReadyUnsent = outcome === "full";
    if (outcome !== "gone") return;
    this.#orphanSinceMs = performance.now();
    this.#log.error(
      "supervisor-gone",
      "the supervisor has exited, so this process is draining and will exit",
      {},
    );
    process.kill(process.pid, "SIGTERM");
  }

  async #loadDecoder(): Promise<void> {
    const url = this.#data.breadcrumbDecoderUrl;
    if (url === null) return;
    try {
      this.#decoder = (await import(url)) as BreadcrumbDecoder;
    } catch (error) {
      const fields = { url, error: errorText(error) };
      this.#log.warn?.(
        "breadcrumb-decoder",
        "the module that decodes breadcrumbs (records of what a thread was working on) could" +
          " not be loaded; stall reports will contain raw breadcrumbs",
        fields,
      );
    }
  }

  #post(message: FromWatchdogThread): void {
    parentPort?.postMessage(message);
  }
}

/**
 * Returns true if the loop has resumed. Compares counters, because a late poll resets the time for
 * which a loop has been stuck.
 */
function hasMoved(before: LoopReading, { beats, signs }: LoopReading): boolean {
  return beats !== before.beats && (signs === null || signs !== before.signs);
}

/**
 * Index of the main loop. The standby process accepts connections on its socket while it is late.
 */
const MAIN_LOOP = 0;
/**
 * Wall time, as a multiple of the loop's blocking time limit, after which the standby process
 * starts serving even if the loop is only starved of CPU.
 */
const UNRESPONSIVE_BUDGETS = 2.5;
/**
 * Interval between polls of the event loops, a tenth of the default blocking time limit in phase
 * `steady`.
 */
const POLL_PERIOD_MS = 100;
/**
 * Poll period while all loops rest. A stall is then first seen within 200 ms, which is also the sum of a busy
 * loop's beat period and poll period.
 */
const RESTING_POLL_PERIOD_MS = 200;
const PARKED_POLL_PERIOD_MS = 1_000;
/** Poll period while a loop is close to its blocking time limit. */
const CLOSE_POLL_MS = 20;
/**
 * Time after which a loop is considered late. A healthy loop beats every 100 ms, so it misses at
 * most a poll or two.
 */
const LATE_MS = 150;
const STARTUP_REPORT_MS = 1_000;
/** Interval between reads of the alert file, so that an alert appears in the metrics by the next scrape. */
const ALERTS_READ_MS = 2_000;
/** Drain timeout after the supervisor has exited. */
const ORPHAN_LIMIT_MS = 30_000;

assert(parentPort !== null, "the watchdog runs in a worker thread");
const diskState = DiskState.ofProcess();
assert(diskState !== null, "the owner of the watchdog shares the state of the disk");
const thread = new WatchdogThread(workerData as WatchdogThreadData, diskState);
parentPort.on("message", (message: ToWatchdogThread) => thread.onMessage(message));
thread.start();
