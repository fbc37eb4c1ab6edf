/**
 * The watchdog's data types: loop status, stall reports, alerts and options. All of them are plain
 * data that can be sent between threads.
 */
import type { AlertingCode } from "#model/conditions/declarations.ts";
import type { MetricSlotsPlan } from "#base/shared-memory/metric-slots.ts";

/**
 * The kind of work that an event loop is doing. Each phase has its own limit on how long the loop
 * may block.
 */
export type LoopPhase = "boot" | "load" | "apply" | "steady" | "drain";

/**
 * Maximum time that a loop may go without a liveness signal (beat) in each phase, in milliseconds.
 */
export type StallBudgets = Readonly<Record<LoopPhase, number>>;

/**
 * Action to take on a confirmed stall. `bounce` kills the process so that it is restarted. `report`
 * writes a stall report, raises an alert and calls `onStall`, for a loop whose thread can be
 * replaced without a restart.
 */
export type StallAction = "bounce" | "report";

/** Declares an event loop to monitor. It is monitored from `attach` until `leave`. */
export interface LoopDeclaration {
  /** Name from a small, fixed set, such as `main`, `data-plane-1`, `replica` or `store`. */
  readonly name: string;
  /** Default `bounce`. */
  readonly action?: StallAction;
  /**
   * True if the loop serves requests and calls `LoopBeat.progress`, which enables livelock detection.
   * The default is false.
   */
  readonly countsProgress?: boolean;
  /** Describes the loop's work in the phases `boot` and `load`, for reports of a startup's progress. */
  readonly startupStep?: string;
  /**
   * True if reading or writing files counts as progress in the phase `boot`. It is for a loop that starts
   * with long native calls, which cannot report their progress. The default is false.
   */
  readonly countsBootIo?: boolean;
  /** Overrides of the blocking time limits for this loop. */
  readonly budgets?: Partial<StallBudgets>;
}

/** The data that a thread needs to attach its `LoopBeat`. Pass it as `workerData`. */
export interface LoopBeatPlan {
  readonly buffer: SharedArrayBuffer;
  /** Index of the loop in declaration order. */
  readonly loop: number;
  /** True if the loop serves requests. It then reports its load (see `request-load.ts`). */
  readonly servesRequests?: boolean;
}

/**
 * A breadcrumb (a loop's note about its current work) as read from shared memory. Only the decoder
 * interprets it.
 */
export interface BreadcrumbRecord {
  /** Application-defined type, from 1 to 255. */
  readonly kind: number;
  /** An associated number, such as a version, a count or a request number. */
  readonly value: number;
  /** At most 512 bytes of data. Strings are encoded as UTF-8. */
  readonly bytes: Uint8Array;
  /** True if the data was truncated. */
  readonly isCut: boolean;
}

/**
 * A module that decodes breadcrumbs, the loops' records of their current work. The watchdog thread
 * loads it, so it must have almost no imports. If it throws, the stall report contains the
 * undecoded record.
 */
export interface BreadcrumbDecoder {
  /** Returns any JSON value. */
  decodeBreadcrumb(record: BreadcrumbRecord): unknown;
}

/** Alert kinds. Each is also the event name of the alert's log line. */
export type AlertKind = AlertingCode | SupervisorAlertKind;

/** The events that the supervisor reports by itself, because the edge process may be unable to. */
export type SupervisorAlertKind =
  /** The edge process exited unexpectedly and is being restarted. */
  | "edge-bounced"
  /** The edge process keeps exiting before it becomes ready. */
  | "crash-loop"
  /** A loop whose thread can be replaced without a restart has stalled or thrown an exception. */
  | "loop-stalled"
  | "loop-crashed"
  /** An upgrade failed and was rolled back. */
  | "upgrade-rolled-back";

/** A problem that needs an operator's attention. */
export interface Alert {
  readonly kind: AlertKind;
  /**
   * Distinguishes alerts of one kind, for example by stall report ID or certificate path. Empty if
   * the kind has only one instance.
   */
  readonly subject: string;
  readonly msg: string;
  readonly fields: Readonly<Record<string, unknown>>;
  /** The syslog severity, for a supervisor whose release does not know the kind. */
  readonly severity?: 2 | 3;
}

/**
 * One frame of a captured stack. Stacks list the innermost frame first. Lines and columns start at
 * 1.
 */
export interface StackFrame {
  readonly function: string;
  readonly url: string;
  readonly line: number;
  readonly column: number;
}

/** The stack of a loop at the time of its stall. */
export type CapturedStack =
  | { readonly kind: "javascript"; readonly frames: readonly StackFrame[] }
  /**
   * The thread could not be interrupted in JavaScript. `reason` explains why, and `thread` holds
   * the kernel's view of it.
   */
  | { readonly kind: "native"; readonly reason: string; readonly thread: ThreadInfo | null };

/** Information about one thread from /proc. Fields that the kernel does not report are absent. */
export interface ThreadInfo {
  readonly threadId: number;
  readonly name?: string;
  /** One letter as in proc(5): R running, S sleeping, D in uninterruptible wait, T stopped. */
  readonly state?: string;
  /** The kernel function in which the thread is waiting. */
  readonly waitChannel?: string;
  /** Number of the current system call, or `running`. */
  readonly systemCall?: string;
  readonly userMs?: number;
  readonly systemMs?: number;
}

/** A report on one stall, crash or unresponsive process, as stored in the `stalls` directory. */
export interface StallReport {
  readonly format: 1;
  /** Sorts by time. It is also the file name, without `.json`. */
  readonly id: string;
  /**
   * The edge process writes `stall` and `crash` reports. The supervisor writes `silence` reports,
   * and `crash` reports after an abort.
   */
  readonly kind: "stall" | "crash" | "silence";
  /** ISO 8601, UTC. */
  readonly time: string;
  readonly pid: number;
  /** Name of the loop, or `edge` if the whole process was unresponsive. */
  readonly loop: string;
  readonly phase: LoopPhase | null;
  readonly action: StallAction;
  readonly budgetMs: number;
  readonly silentMs: number;
  /** Number of consecutive polls that saw no liveness signal from the loop. */
  readonly misses: number;
  /**
   * True if the loop kept running at full utilization but made no progress for `silentMs`. Absent
   * means false.
   */
  readonly isLivelock?: boolean;
  readonly stack: CapturedStack;
  /** For a crash, the message of the thrown error. */
  readonly error: string | null;
  /** The decoded work in progress, or null if there was none. */
  readonly breadcrumb: unknown;
  /**
   * The most recent records of the loop's work (breadcrumbs), decoded and newest first, including
   * the one in progress.
   */
  readonly lastBreadcrumbs: readonly unknown[];
  readonly loops: readonly LoopStatus[];
  /** Memory, file descriptor and thread counts of the process. Keys include their units. */
  readonly resources: Readonly<Record<string, number>>;
  readonly threads: readonly ThreadInfo[];
  readonly configHash: string;
}

export interface LoopStatus {
  readonly name: string;
  readonly isWatched: boolean;
  readonly phase: LoopPhase;
  readonly beats: number;
  readonly progress: number;
  readonly silentMs: number;
  readonly heapUsedBytes: number;
  readonly heapTotalBytes: number;
  readonly externalBytes: number;
  /** Share of time the loop was busy over its last second, 0 to 1. */
  readonly utilisation: number;
}

/**
 * The state that `/readyz` reports. `details`, such as the replication lag, is merged into the
 * response body.
 */
export interface ReadyState {
  readonly isReady: boolean;
  /** Fails `/readyz` without notifying the supervisor, so that startup and upgrades still complete. */
  readonly isOutOfService?: boolean;
  readonly reason: string;
  readonly details?: Readonly<Record<string, unknown>>;
}

/** Listen address for /healthz, /readyz and /metrics. */
export interface HealthAddress {
  readonly host: string;
  readonly port: number;
  /**
   * Host names that a loopback listener accepts in addition to this host's own. The default is
   * none.
   */
  readonly allowedHosts?: readonly string[] | undefined;
  /**
   * If true, any free port is used when this one is in use. Set when the operator did not choose
   * the port. The default is false.
   */
  readonly mayMove?: boolean;
}

/** Options for starting a process's watchdog. */
export interface WatchdogOptions {
  readonly loops: readonly LoopDeclaration[];
  /**
   * The process's metrics, allocated by the caller. If null, only the watchdog's own metrics are
   * exported.
   */
  readonly metrics: MetricSlotsPlan | null;
  /** Further metrics to export. Default: none. */
  readonly otherMetrics?: readonly MetricSlotsPlan[];
  /** Metrics to include in the `/readyz` body, as a map from field name to metric name. */
  readonly readyFigures?: Readonly<Record<string, string>>;
  /** Like `readyFigures`, for the reports of a startup's progress. */
  readonly startupFigures?: Readonly<Record<string, string>>;
  /** State directory. Stall reports are written to `<stateFolder>/stalls/`. */
  readonly stateFolder: string;
  /** Directories whose disks are probed in addition to that of the state directory. */
  readonly dataDirectories?: readonly string[];
  /** Address for health and metrics, or null to disable them. Port 0 selects any free port. */
  readonly http: HealthAddress | null;
  /**
   * If false, the port is not bound until `serve` is called, because another process still uses it.
   * The default is true.
   */
  readonly isServing?: boolean;
  /**
   * File descriptor of the pipe to the supervisor (`PATINA_FDS.beat`), or null if there is no
   * supervisor.
   */
  readonly beatFd: number | null;
  readonly budgets?: Partial<StallBudgets>;
  /** Maximum random delay between suspecting and declaring a stall. The default is 200. */
  readonly jitterMs?: number;
  /**
   * `file:` URL of a `BreadcrumbDecoder` module. If null, stall reports contain undecoded records
   * of the loops' work.
   */
  readonly breadcrumbDecoderUrl: string | null;
  /** `file:` URL of a module that the watchdog's thread runs first. */
  readonly preloadUrl?: string;
  readonly configHash: string;
  /** Number of stall reports to retain. The default is 20. */
  readonly stallFilesMax?: number;
  /** Timeout for capturing the stack of a thread that sleeps in native code. The default is 150. */
  readonly stackLimitMs?: number;
}

/** Callbacks from the watchdog. Restarting a stalled process does not depend on them. */
export interface WatchdogEvents {
  /** Called when a loop with action `report` has stalled, after its stall report was written or timed out. */
  onStall?(stall: { readonly loop: string; readonly id: string }): void;
}
