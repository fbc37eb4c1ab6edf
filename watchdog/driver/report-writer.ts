/** Writes stall and crash reports, and limits the time for which the disk can delay a recovery. */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { serialQueue } from "#base/serial-task.ts";
import { withinLimit } from "#base/time-limit.ts";
import type { DiskState } from "../disk-state.ts";
import { sourceFrames } from "../line-table.ts";
import { writeStall } from "../stall-files.ts";
import type { StallReport } from "../types.ts";
import type { WatchdogThreadData } from "./thread-messages.ts";

interface ReportWriterOptions {
  readonly data: Pick<WatchdogThreadData, "stateFolder" | "stallFilesMax" | "beatFd">;
  readonly disk: DiskState;
  readonly log: Logger;
  readonly onWritten: (id: string) => void;
  readonly onFailed: () => void;
}

export class ReportWriter {
  readonly #options: ReportWriterOptions;
  /** Writes run in sequence, so that a stalled disk occupies one thread of libuv's pool. */
  readonly #inSequence = serialQueue();
  /** Resolves when the last report is on disk, or has been logged instead. */
  settled: Promise<void> = Promise.resolve();

  constructor(options: ReportWriterOptions) {
    this.#options = options;
  }

  /** Returns `settled`. A report that is late is still written when the disk recovers. */
  write(report: StallReport): Promise<void> {
    return (this.settled = this.#writeOrLog(report));
  }

  async #writeOrLog(report: StallReport): Promise<void> {
    const { data, disk, log, onWritten, onFailed } = this.#options;
    const { id, kind, loop, phase, silentMs, breadcrumb } = report;
    const fields = { id, loop, phase, silentMs, breadcrumb };
    const limitMs = disk.fault?.kind === "stalled" ? 0 : WRITE_LIMIT_MS;
    try {
      const file = await withinLimit(this.#enqueue(report), limitMs, null);
      if (file === null) throw new Error("the disk is not responding");
      onWritten(id);
      if (data.beatFd === null && kind === "stall")
        log.error("loop-stalled", `loop ${loop} stalled`, { ...fields, file });
    } catch (error) {
      onFailed();
      const [event, what] =
        kind === "stall"
          ? ["loop-stalled", "stalled"]
          : ["evidence-lost", `crashed (${report.error})`];
      const msg = `loop ${loop} ${what}, and its stall report could not be written`;
      log.error(event, msg, { ...fields, stall: id, error: errorText(error) });
    }
  }

  async #enqueue(report: StallReport): Promise<string> {
    const { data, disk } = this.#options;
    try {
      if (disk.addReportWrites(1) > data.stallFilesMax)
        throw new Error("too many reports are waiting for the disk");
      return await this.#inSequence(async () =>
        writeStall(data.stateFolder, await withSourceFrames(report), data.stallFilesMax),
      );
    } finally {
      disk.addReportWrites(-1);
    }
  }
}

async function withSourceFrames(report: StallReport): Promise<StallReport> {
  if (report.stack.kind !== "javascript") return report;
  return {
    ...report,
    stack: { kind: "javascript", frames: await sourceFrames(report.stack.frames) },
  };
}

/** A report takes a write and two fsyncs, so this is enough for a disk that needs 500 ms for each. */
const WRITE_LIMIT_MS = 2_000;
