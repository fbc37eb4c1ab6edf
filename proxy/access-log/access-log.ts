/**
 * Writes the access log, one line per request. Lines are collected in batches, which go to a file or
 * to the thread that writes to standard output. If the target cannot keep up, lines are dropped and
 * counted. A renamed or deleted file is reopened within a second, which allows log rotation.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { RecordRing } from "#base/shared-memory/record-ring.ts";
import { type PeriodicTask, repeat } from "#base/periodic-task.ts";
import {
  commonTime,
  setMilliseconds,
  writeAccessLine,
  type AccessLogFormat,
} from "./core/access-line.ts";
import { LineWriter } from "./core/line-writer.ts";
import { LogFile } from "./log-file.ts";
import { bytesOf } from "../http/core/bytes.ts";
import type { RequestSummary } from "../exchange/types.ts";

interface AccessLogOptions {
  readonly path: string;
  /** The `RecordRing` of the thread that writes to standard output. If set, `path` is not used. */
  readonly stdout?: SharedArrayBuffer | undefined;
  /** Defaults to `json`. */
  readonly format?: AccessLogFormat;
  /** Fallback `cause` for each error code, used when an error has no cause of its own. */
  readonly causes?: ReadonlyMap<string, string>;
  readonly onDropped?: (lines: number) => void;
  /** Called if a full, read-only or failing disk keeps the file from being opened. */
  readonly onDiskFault?: (error: unknown) => void;
}

/** Appends request summaries to the log. */
export class AccessLog {
  /** Number of lines lost because the buffer was full or a write failed. */
  dropped = 0;
  readonly #options: AccessLogOptions;
  readonly #format: AccessLogFormat;
  readonly #target: LogFile | RecordRing;
  /** Buffer of lines that have not been written yet. */
  readonly #out = new LineWriter(new Uint8Array(BLOCK_BYTES));
  #lines = 0;
  /** The previous write's buffer, kept for reuse. */
  #spare: Uint8Array | null = null;
  #timeMs = 0;
  /** `#timeMs` formatted for the log. */
  #time = bytesOf("");
  /** Set while lines wait for a flush. */
  #timer: NodeJS.Timeout | undefined;
  readonly #rotationChecks: PeriodicTask;

  /** Opens the file for appending. Throws `CONFIG_INVALID` if its path is unusable. */
  constructor(options: AccessLogOptions) {
    this.#options = options;
    this.#format = options.format ?? "json";
    const { stdout, path, onDiskFault } = options;
    this.#target = stdout ? new RecordRing(stdout) : new LogFile(path, onDiskFault);
    this.#rotationChecks = repeat(ROTATION_CHECK_MS, () => void this.checkRotation());
  }

  /** Logs one finished request. */
  write(summary: RequestSummary): void {
    if (this.#out.at > WAITING_BYTES_MAX) return this.#drop(1);
    const time = this.#timeAt(Date.now());
    const cause = summary.cause || (this.#options.causes?.get(summary.errorCode) ?? "");
    writeAccessLine(this.#out, this.#format, { summary, cause, time });
    this.#lines += 1;
    if (this.#timer === undefined) this.#flushLater();
    if (this.#out.at > FLUSH_BYTES) this.#flush();
  }

  /** Reopens the file if it was renamed or deleted. Called from a timer, and by tests. */
  async checkRotation(): Promise<void> {
    if (this.#target instanceof LogFile) await this.#target.checkRotation();
  }

  /** Flushes pending lines and closes the file. Lines that a stalled disk does not accept are dropped. */
  async close(): Promise<void> {
    clearTimeout(this.#timer);
    this.#rotationChecks.stop();
    for (let left = CLOSE_POLLS_MAX; left > 0 && (this.#lines > 0 || this.#isWriting); left--) {
      this.#flush();
      await sleep(CLOSE_POLL_MS);
    }
    if (this.#lines > 0) this.#drop(this.#lines);
    if (this.#target instanceof LogFile) this.#target.close();
  }

  get #isWriting(): boolean {
    return this.#target instanceof LogFile && this.#target.isWriting;
  }

  #flushLater(): void {
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      this.#flush();
      if (this.#lines > 0) this.#flushLater();
    }, FLUSH_MS).unref();
  }

  #flush(): void {
    if (this.#isWriting || this.#lines === 0) return;
    const lines = this.#lines;
    const { bytes, at } = this.#out;
    this.#out.bytes = this.#spare ?? new Uint8Array(BLOCK_BYTES);
    this.#out.at = 0;
    this.#lines = 0;
    // Do not reuse a buffer that grew during a burst.
    this.#spare = bytes.length === BLOCK_BYTES ? bytes : null;
    const batch = bytes.subarray(0, at);
    if (this.#target instanceof LogFile) this.#target.write(batch, () => this.#drop(lines));
    else if (this.#target.push(batch)) this.#target.notifyReader();
    else this.#drop(lines);
  }

  #drop(lines: number): void {
    this.dropped += lines;
    this.#options.onDropped?.(lines);
  }

  /**
   * Returns the formatted timestamp. Formatting costs as much as a request, so it is done once a
   * second and the milliseconds are patched in place.
   */
  #timeAt(nowMs: number): Uint8Array {
    const ms = nowMs % 1000;
    if (nowMs - ms !== this.#timeMs) {
      this.#timeMs = nowMs - ms;
      const iso = new Date(this.#timeMs).toISOString();
      this.#time = bytesOf(this.#format === "json" ? iso : commonTime(iso));
    }
    if (this.#format === "json") setMilliseconds(this.#time, ms);
    return this.#time;
  }
}

const FLUSH_MS = 100;
const FLUSH_BYTES = 65_536;
/**
 * Buffer size. It leaves space for the line that crosses `FLUSH_BYTES` and for lines that arrive
 * during a write.
 */
const BLOCK_BYTES = 2 * FLUSH_BYTES;
const WAITING_BYTES_MAX = 8 * 1024 * 1024;
const ROTATION_CHECK_MS = 1_000;
/** `close` waits at least 3 seconds for the disk. */
const CLOSE_POLLS_MAX = 600;
const CLOSE_POLL_MS = 5;
