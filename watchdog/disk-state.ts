/**
 * Shares the watchdog thread's knowledge of the disk with the other threads of its process: the current
 * fault, and the number of crash reports that it has yet to write.
 */
import { getEnvironmentData, setEnvironmentData } from "node:worker_threads";

export const DISK_FAULTS = ["stalled", "full", "read-only", "failing"] as const;

export interface DiskFault {
  readonly kind: (typeof DISK_FAULTS)[number];
  readonly directory: string;
}

interface DiskStateMemory {
  readonly directories: readonly string[];
  readonly slots: Int32Array;
}

export class DiskState {
  /** The directories that the watchdog probes. */
  readonly directories: readonly string[];
  readonly #slots: Int32Array;

  private constructor({ directories, slots }: DiskStateMemory) {
    this.directories = directories;
    this.#slots = slots;
  }

  /** Creates the state for the calling thread and the threads that it starts afterwards. */
  static share(directories: readonly string[]): DiskState {
    const memory: DiskStateMemory = {
      directories,
      slots: new Int32Array(new SharedArrayBuffer(12)),
    };
    setEnvironmentData(KEY, memory);
    return new DiskState(memory);
  }

  /** Returns null in a process without a watchdog. */
  static ofProcess(): DiskState | null {
    const memory = getEnvironmentData(KEY) as DiskStateMemory | undefined;
    return memory === undefined ? null : new DiskState(memory);
  }

  get fault(): DiskFault | null {
    const code = Atomics.load(this.#slots, FAULT);
    const kind = DISK_FAULTS[(code & 0xff) - 1];
    const directory = this.directories[code >> 8];
    return kind === undefined || directory === undefined ? null : { kind, directory };
  }

  set fault(fault: DiskFault | null) {
    const code =
      fault &&
      (this.directories.indexOf(fault.directory) << 8) | (DISK_FAULTS.indexOf(fault.kind) + 1);
    Atomics.store(this.#slots, FAULT, code ?? 0);
  }

  /** Whether a thread of this process is probably blocked on the disk. */
  get isBlocking(): boolean {
    return this.fault?.kind === "stalled" || Atomics.load(this.#slots, REPORT_WRITES) > 0;
  }

  /** Changes the number of unfinished writes of reports, which includes those that have timed out. */
  addReportWrites(count: 1 | -1): number {
    return Atomics.add(this.#slots, REPORT_WRITES, count) + count;
  }

  /** Changes the number of crash reports that the watchdog thread has not finished with. */
  addPendingReports(count: 1 | -1): void {
    Atomics.add(this.#slots, PENDING_REPORTS, count);
    Atomics.notify(this.#slots, PENDING_REPORTS);
  }

  /** Resolves when each crash report so far has been written, or its time limit has expired. */
  async reportsWritten(): Promise<void> {
    for (let count = this.#pendingReports; count > 0; count = this.#pendingReports) {
      const { value } = Atomics.waitAsync(this.#slots, PENDING_REPORTS, count, WAIT_LIMIT_MS);
      if ((await value) === "timed-out") return;
    }
  }

  /** Like `reportsWritten`, but blocks the thread. */
  waitForReports(): void {
    for (let count = this.#pendingReports; count > 0; count = this.#pendingReports) {
      if (Atomics.wait(this.#slots, PENDING_REPORTS, count, WAIT_LIMIT_MS) === "timed-out") return;
    }
  }

  get #pendingReports(): number {
    return Atomics.load(this.#slots, PENDING_REPORTS);
  }
}

/** Returns the operator's description of a fault. */
export function diskFaultText({ kind, directory }: DiskFault): string {
  return `the disk that holds ${directory} is ${kind}`;
}

const KEY = "patina.diskState";
/** One slot holds the fault's kind and directory, so that they change together. */
const FAULT = 0;
const PENDING_REPORTS = 1;
const REPORT_WRITES = 2;
/** Applies only if the watchdog thread is stuck, because its own limit for a report is shorter. */
const WAIT_LIMIT_MS = 5_000;
