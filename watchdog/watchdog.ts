/**
 * The watchdog is a separate thread that detects a stalled event loop, writes a stall report, and
 * kills the process so that the supervisor can restart it.
 *
 * Start the watchdog first, then attach each loop on the thread that runs it. The watchdog treats
 * breadcrumbs (the loops' records of their current work) and metrics as opaque bytes and numbers.
 */
import { Socket } from "node:net";
import { Worker } from "node:worker_threads";
import { PatinaError, assert, errorText } from "#base/errors.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { allocateLoops, loopRegion, readLoop } from "./core/shared-layout.ts";
import { STALL_BUDGETS } from "./core/stall-detector.ts";
import { parseStartupScale } from "./core/startup-scale.ts";
import { type AttachedLoop, attachLoop as attach, detachLoop } from "./attach-loop.ts";
import { waitAtExit } from "./bounded-exit.ts";
import { DiskState } from "./disk-state.ts";
import { buildStallReport, errorFrames, loopStatus } from "./driver/stall-report.ts";
import type { FromWatchdogThread, ToWatchdogThread } from "./driver/thread-messages.ts";
import type { HealthSocket, ServeOptions } from "./driver/thread-messages.ts";
import type { WatchdogThreadData, WatchedLoop } from "./driver/thread-messages.ts";
import { WATCHDOG_LISTEN } from "./errors.ts";
import { watchdogMetrics } from "./metric-declarations.ts";
import { smallHeap } from "./thread-heap.ts";
import type { BreadcrumbDecoder, LoopBeatPlan, ReadyState, StallAction } from "./types.ts";
import type { WatchdogEvents, WatchdogOptions } from "./types.ts";
import { writeLogLine, writeText } from "./write-line.ts";

export type { HealthSocket };

export interface Watchdog {
  /**
   * Resolves with the health port once it is bound, or with null if none is configured or binding
   * is deferred. Rejects with `WATCHDOG_LISTEN`, in which case the loops are still monitored.
   */
  readonly started: Promise<number | null>;
  /** Factor for this process's startup limits, which the supervisor raises after each timeout. */
  readonly startupScale: number;
  /** Notifies the supervisor that a startup limit has expired, so that the next process gets more time. */
  reportStartupTimeout(): void;
  /** Returns the argument for `attachLoop` on the thread that runs loop `name`. */
  loopPlan(name: string): LoopBeatPlan;
  /** Sets the state that `/readyz` reports, and notifies the supervisor when readiness changes. */
  setReady(state: ReadyState): void;
  /**
   * Passes a crash report for a fatal exception to the watchdog thread, which writes it. Uncaught
   * exceptions on the main thread are recorded automatically. Pass action `report` if the process
   * keeps running without that loop.
   */
  recordCrash(loop: string, thrown: unknown, action?: StallAction): void;
  /** Sets whether the process only waits for a command. Its resting loops are then checked once a second. */
  setParked(isParked: boolean): void;
  /** Changes the action to take when loop `name` stalls. */
  setAction(name: string, action: StallAction): void;
  /**
   * Records that the thread of loop `name` has exited. The loop is not monitored until another
   * thread attaches.
   */
  markExited(name: string): void;
  /** The listening socket of the health port, or null while that is closed. */
  readonly healthSocket: HealthSocket | null;
  /** Opens the health port, unless it is open. Rejects with `WATCHDOG_LISTEN`. */
  serve(options?: ServeOptions): Promise<number | null>;
  /** Leaves the health port to another process that has its socket. See `HealthPort.retire`. */
  retire(): Promise<void>;
  /** Releases the health port. Monitoring continues. */
  unserve(): Promise<void>;
  /** Stops monitoring and closes the health port. Call it at the very end of a drain. */
  stop(): Promise<void>;
}

/** Starts the watchdog thread. Call it as early as possible, so that startup is monitored too. */
export function startWatchdog(options: WatchdogOptions, events: WatchdogEvents = {}): Watchdog {
  return new RunningWatchdog(options, events);
}

/**
 * Attaches the calling thread's event loop. Other threads can import the smaller `attach-loop.ts`
 * instead.
 */
export function attachLoop(plan: LoopBeatPlan): AttachedLoop {
  return attach(plan);
}

class RunningWatchdog implements Watchdog {
  readonly started: Promise<number | null>;
  healthSocket: HealthSocket | null = null;
  readonly #data: WatchdogThreadData;
  readonly #worker: Worker;
  readonly #disk: DiskState;
  #decoder: BreadcrumbDecoder | null = null;
  /** Settles when the pending request to bind or release the health port completes. */
  #port = Promise.withResolvers<number | null>();
  readonly #onUncaught = (thrown: unknown): void => {
    this.recordCrash(this.#data.loops[0]?.name ?? "main", thrown);
  };

  constructor(options: WatchdogOptions, events: WatchdogEvents) {
    this.#data = threadData(options);
    this.#disk = DiskState.share([
      ...new Set([...(options.dataDirectories ?? []), options.stateFolder]),
    ]);
    // This makes the pipe non-blocking, in case the supervisor is paused. No other process shares the flag.
    if (options.beatFd !== null) new Socket({ fd: options.beatFd, readable: false }).unref();
    waitAtExit(() => this.#waitForReports());
    const url = new URL("./driver/watchdog-thread.ts", import.meta.url);
    // There is deliberately no error listener. If the watchdog dies, the process exits and the
    // supervisor restarts it.
    this.#worker = new Worker(url, {
      name: "watchdog",
      ...(options.preloadUrl === undefined ? {} : { execArgv: ["--import", options.preloadUrl] }),
      workerData: this.#data,
      resourceLimits: smallHeap(YOUNG_GENERATION_MIB),
    });
    this.started = this.#whenStarted(events);
    // Prevent an unhandled rejection, because the caller may await `started` late or never.
    this.started.catch((error: unknown) => errorText(error));
    process.on("uncaughtExceptionMonitor", this.#onUncaught);
  }

  get startupScale(): number {
    return this.#data.startupScale;
  }

  reportStartupTimeout(): void {
    if (this.#data.beatFd !== null) writeText(this.#data.beatFd, "t\n");
  }

  loopPlan(name: string): LoopBeatPlan {
    const loop = this.#data.loops.findIndex((one) => one.name === name);
    assert(loop !== -1, `loop ${name} is declared`);
    const servesRequests = this.#data.loops[loop]?.countsProgress === true;
    return { buffer: this.#data.loopBuffer, loop, servesRequests };
  }

  setReady(state: ReadyState): void {
    this.#post({ kind: "ready", state });
  }

  setParked(isParked: boolean): void {
    this.#post({ kind: "park", isParked });
  }

  setAction(name: string, action: StallAction): void {
    this.#post({ kind: "action", loop: this.loopPlan(name).loop, action });
  }

  markExited(name: string): void {
    detachLoop(this.loopPlan(name));
  }

  recordCrash(loop: string, thrown: unknown, action: StallAction = "bounce"): void {
    const region = loopRegion(this.#data.loopBuffer, this.loopPlan(loop).loop);
    const report = buildStallReport({
      kind: "crash",
      loop,
      action,
      phase: readLoop(region).phase,
      budgetMs: 0,
      silentMs: 0,
      misses: 0,
      configHash: this.#data.configHash,
      stack: { kind: "javascript", frames: errorFrames(thrown) },
      error: errorText(thrown),
      region,
      loops: this.#data.loops.map(({ name }, at) =>
        loopStatus(name, loopRegion(this.#data.loopBuffer, at), 0),
      ),
      decoder: this.#decoder,
    });
    if (this.#worker.threadId === EXITED) {
      const lost = {
        level: "error",
        event: "evidence-lost",
        msg: `the watchdog has exited: ${report.error}`,
      };
      return writeLogLine(`${JSON.stringify(lost)}\n`, "error");
    }
    this.#disk.addPendingReports(1);
    this.#post({ kind: "crash", report });
  }

  serve(options: ServeOptions = {}): Promise<number | null> {
    return this.#requestPort({ kind: "serve", ...options });
  }

  async retire(): Promise<void> {
    await this.#requestPort({ kind: "retire" });
  }

  async unserve(): Promise<void> {
    await this.#requestPort({ kind: "unserve" });
  }

  #requestPort(message: ToWatchdogThread): Promise<number | null> {
    this.#port = Promise.withResolvers();
    this.#post(message);
    return this.#port.promise;
  }

  async stop(): Promise<void> {
    process.off("uncaughtExceptionMonitor", this.#onUncaught);
    this.#worker.ref();
    const ended = new Promise((resolve) => this.#worker.once("exit", resolve));
    this.#post({ kind: "stop" });
    await ended;
  }

  /** Returns false if a thread may be blocked on the disk, which would delay the exit. */
  #waitForReports(): boolean {
    // The wait must not be taken for a stall.
    detachLoop({ buffer: this.#data.loopBuffer, loop: 0 });
    this.#disk.waitForReports();
    return !this.#disk.isBlocking;
  }

  #whenStarted(events: WatchdogEvents): Promise<number | null> {
    const { breadcrumbDecoderUrl } = this.#data;
    this.#worker.on("message", (message: FromWatchdogThread) => {
      switch (message.kind) {
        case "stall":
          return events.onStall?.({ loop: message.loop, id: message.id });
        case "started":
          this.healthSocket = message.socket;
          return this.#port.resolve(message.socket?.port ?? null);
        case "unserved":
          this.healthSocket = null;
          return this.#port.resolve(null);
        case "failed":
          return this.#port.reject(listenError(message, this.#data));
      }
    });
    // Adding a listener refs the worker, but the watchdog must never keep the process alive.
    this.#worker.unref();
    if (breadcrumbDecoderUrl !== null) void this.#loadDecoder(breadcrumbDecoderUrl);
    return this.#port.promise;
  }

  /**
   * Loads the decoder for this thread's crash reports. The watchdog thread loads its own copy and
   * logs any failure.
   */
  async #loadDecoder(url: string): Promise<void> {
    const loaded: unknown = await import(url).catch(() => null);
    this.#decoder = loaded as BreadcrumbDecoder | null;
  }

  #post(message: ToWatchdogThread): void {
    this.#worker.postMessage(message);
  }
}

function threadData(options: WatchdogOptions): WatchdogThreadData {
  const names = options.loops.map((loop) => loop.name);
  assert(new Set(names).size === names.length, "loop names are unique");
  const loops = options.loops.map((loop): WatchedLoop => ({
    name: loop.name,
    action: loop.action ?? "bounce",
    countsProgress: loop.countsProgress ?? false,
    startupStep: loop.startupStep ?? null,
    countsBootIo: loop.countsBootIo ?? false,
    budgets: { ...STALL_BUDGETS, ...options.budgets, ...loop.budgets },
  }));
  return {
    loops,
    loopBuffer: allocateLoops(loops.length),
    ownMetrics: MetricSlots.allocate(watchdogMetrics(names), 1).plan,
    metrics: options.metrics,
    otherMetrics: options.otherMetrics ?? [],
    readyFigures: options.readyFigures ?? {},
    startupFigures: options.startupFigures ?? {},
    stateFolder: options.stateFolder,
    http: options.http,
    isServing: options.isServing ?? true,
    beatFd: options.beatFd,
    jitterMs: options.jitterMs ?? JITTER_MS,
    startupScale: parseStartupScale(process.env["PATINA_STARTUP_SCALE"]),
    keepAliveMs: Number(process.env["PATINA_KEEP_ALIVE_MS"]) || KEEP_ALIVE_MS,
    breadcrumbDecoderUrl: options.breadcrumbDecoderUrl,
    configHash: options.configHash,
    stallFilesMax: options.stallFilesMax ?? STALL_FILES_MAX,
    stackLimitMs: options.stackLimitMs ?? STACK_LIMIT_MS,
  };
}

function listenError(
  failed: { readonly code: string; readonly message: string },
  { http }: WatchdogThreadData,
): PatinaError {
  const where = http === null ? "nowhere" : `${http.host} port ${http.port}`;
  const message = `cannot serve metrics on ${where}: ${failed.message}`;
  return new PatinaError(WATCHDOG_LISTEN, message, { details: { cause: failed.code } });
}

/** The `threadId` of a worker that has exited. */
const EXITED = -1;
/** Interval between keep-alives, unless the supervisor requests another one. */
const KEEP_ALIVE_MS = 200;
/** Default jitter. It spreads out a fleet's restarts without a noticeable delay. */
const JITTER_MS = 200;
/** Default stack capture timeout. A thread that the inspector has not woken by then will not respond. */
const STACK_LIMIT_MS = 150;
/** Default number of stall reports to retain, at about 20 KB each. */
const STALL_FILES_MAX = 20;

/**
 * The thread produces little garbage, but V8 fills the whole young generation before it collects,
 * so keep that small.
 */
const YOUNG_GENERATION_MIB = 3;
