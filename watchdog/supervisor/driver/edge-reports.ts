/**
 * The supervisor's handling of stall reports. It summarizes them for alerts, and builds reports for
 * edges that could not write their own.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { type Result, failure } from "#base/result.ts";
import { withinLimit } from "#base/time-limit.ts";
import { workText } from "../../core/alert-outbox.ts";
import type { LateWork } from "../../core/pipe-messages.ts";
import type { StallFacts } from "../../core/stall-detector.ts";
import { resourcesOf, threadsOf } from "../../driver/proc-facts.ts";
import { newStallId, readStallAsync, stallFile, writeStall } from "../../stall-files.ts";
import type { StallReport } from "../../types.ts";
import type { Alerts } from "./alerts.ts";
import type { EdgeRun } from "./edge-process.ts";
import type { FileQueue } from "./file-queue.ts";

interface EdgeReportsParts {
  readonly stateFolder: string;
  readonly files: FileQueue;
  readonly alerts: Pick<Alerts, "raise">;
  readonly log: Logger;
}

/** The description of a report for an alert. Both are empty if the process has left no report. */
interface ReportSummary {
  /** A phrase that starts with a colon, for the end of a message. */
  readonly suffix: string;
  readonly fields: Readonly<Record<string, unknown>>;
}

/** Reads and writes the reports of edge processes. A stalled disk delays no caller for long. */
export class EdgeReports {
  readonly #parts: EdgeReportsParts;

  constructor(parts: EdgeReportsParts) {
    this.#parts = parts;
  }

  /**
   * Handles a report that a process has written. A loop with action `report` causes no restart, so its
   * alert is raised immediately.
   */
  async receive(run: EdgeRun, id: string): Promise<void> {
    const report = await this.#read(id);
    if (!report.ok || report.value.action !== "report") return void (run.stallId = id);
    const kind = report.value.kind === "crash" ? "loop-crashed" : "loop-stalled";
    const fields = reportFields(this.#parts.stateFolder, id, report);
    this.#parts.alerts.raise({ kind, subject: id, msg: describeReport(report.value), fields });
  }

  /** Writes a report for a process that cannot write its own. */
  async write(run: EdgeRun, report: StallReport): Promise<void> {
    const { stateFolder, files, log } = this.#parts;
    run.stallId = report.id;
    const writing = files
      .run(() => writeStall(stateFolder, report, STALL_FILES_MAX))
      .catch((error: unknown) => {
        run.stallId = null;
        log.error("evidence-lost", "the edge's stall report could not be written", {
          error: errorText(error),
        });
      });
    await withinLimit(writing, DISK_LIMIT_MS, null);
  }

  /** Describes the report that explains the exit of a process. */
  async summarize(run: EdgeRun | null): Promise<ReportSummary> {
    await this.#parts.files.settle(DISK_LIMIT_MS);
    const id = run?.stallId ?? null;
    if (id === null) return { suffix: "", fields: {} };
    const report = await withinLimit(
      this.#read(id),
      DISK_LIMIT_MS,
      failure("the disk is not responding"),
    );
    const suffix = report.ok ? `: ${describeReport(report.value)}` : "";
    return { suffix, fields: reportFields(this.#parts.stateFolder, id, report) };
  }

  #read(id: string): Promise<Result<StallReport, string>> {
    const { stateFolder, files } = this.#parts;
    return files
      .run(() => readStallAsync(stateFolder, id))
      .catch((error: unknown) => failure(errorText(error)));
  }
}

/** Returns the alert fields that summarize a stall report. */
function reportFields(
  stateFolder: string,
  id: string,
  report: Result<StallReport, string>,
): ReportSummary["fields"] {
  const file = stallFile(stateFolder, id);
  if (!report.ok) return { stall: id, file, evidenceProblem: report.error };
  const { kind, loop, phase, isLivelock, budgetMs, silentMs, breadcrumb, error } = report.value;
  const { stack } = report.value;
  const at = stack.kind === "javascript" ? topFrame(stack.frames) : stack.reason;
  const where = { kind, loop, phase, isLivelock, budgetMs, silentMs };
  return { stall: id, file, ...where, error, breadcrumb, at };
}

/** Describes a stall or crash in one phrase, including the work in progress. */
function describeReport(report: StallReport): string {
  const { loop, kind, error, isLivelock, breadcrumb } = report;
  const stalled = isLivelock === true ? "was busy without making progress" : "stalled";
  const ended = kind === "crash" ? `crashed (${error})` : "stopped responding";
  const what = kind === "stall" ? stalled : ended;
  const work = workText(breadcrumb);
  const at = work === null ? "" : ` at ${work}`;
  return `loop ${loop} ${what}${at}`;
}

function topFrame(frames: Frames): string {
  const [frame] = frames;
  return frame === undefined ? "no frames" : `${frame.function} (${frame.url}:${frame.line})`;
}

type Frames = Extract<StallReport["stack"], { kind: "javascript" }>["frames"];

/**
 * Builds a report from /proc for an edge that is still running but whose watchdog thread has
 * stopped responding.
 */
export function unresponsiveReport(pid: number, stall: StallFacts): StallReport {
  const reason =
    "the watchdog thread itself stopped responding; only the kernel's view of the process is" +
    " available";
  return {
    ...commonFields(pid, "edge"),
    kind: "silence",
    phase: stall.phase,
    budgetMs: stall.budgetMs,
    silentMs: Math.round(stall.silentMs),
    misses: stall.misses,
    stack: { kind: "native", reason, thread: null },
    error: null,
    breadcrumb: null,
    lastBreadcrumbs: [],
    resources: resourcesOf(pid),
    threads: threadsOf(pid),
  };
}

/** Builds a report for an edge that aborted. `work` is the last work that a late loop reported. */
export function abortReport(pid: number, work: LateWork, signal: string): StallReport {
  const { loop, phase, breadcrumb } = work;
  const reason = "the process exited before its stack could be captured";
  return {
    ...commonFields(pid, loop),
    kind: "crash",
    phase,
    budgetMs: 0,
    silentMs: 0,
    misses: 0,
    stack: { kind: "native", reason, thread: null },
    error: `the process aborted (${signal}) because it ran out of memory or crashed in native code`,
    breadcrumb,
    lastBreadcrumbs: [breadcrumb],
    resources: {},
    threads: [],
  };
}

function commonFields(pid: number, loop: string) {
  const time = new Date();
  return {
    format: 1,
    id: newStallId(time, pid, loop),
    time: time.toISOString(),
    pid,
    loop,
    action: "bounce",
    loops: [],
    configHash: "",
  } as const;
}

/** Number of stall reports to retain, the same as in the edge. */
const STALL_FILES_MAX = 20;
/** Maximum time for which a restart or an alert waits for a report. */
const DISK_LIMIT_MS = 2_000;
