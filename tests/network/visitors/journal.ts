/** Collects the history of a run, and writes a log in which it is interleaved with the hosts' output. */
import { appendFileSync, writeFileSync } from "node:fs";
import type { Access, Change, Fault, History, Receipt, Visit } from "./history.ts";

export type Writable<Entry> = { -readonly [Key in keyof Entry]: Entry[Key] };

export class Journal implements History {
  readonly visits: Visit[] = [];
  readonly receipts: Receipt[] = [];
  readonly faults: Fault[] = [];
  readonly owners: Change<string>[] = [];
  readonly rules: Change<Access>[] = [];
  readonly placements: Change<readonly string[]>[] = [];
  readonly gateways: Record<string, string> = {};
  readonly logFile: string;
  readonly #originMs = performance.now();
  readonly #unsettled: { settledMs: number }[] = [];

  constructor(logFile: string) {
    this.logFile = logFile;
    writeFileSync(logFile, "");
  }

  /** Returns the milliseconds since the start of the run. */
  now(): number {
    return performance.now() - this.#originMs;
  }

  log(source: string, line: string): void {
    appendFileSync(this.logFile, `${formatTime(this.now())} [${source}] ${line}\n`);
  }

  /** Records a change that the operator makes now. */
  change<Value>(
    changes: Change<Value>[],
    fields: Pick<Change<Value>, "key" | "value" | "hosts">,
  ): void {
    changes.push(this.#open({ ...fields, atMs: this.now() }));
  }

  /** Records a fault. `apply` causes it, and `hold` resolves when the operator has removed the cause. */
  async fault(
    fields: Pick<Fault, "kind" | "host" | "app">,
    apply: () => unknown,
    hold?: () => Promise<unknown>,
  ): Promise<void> {
    const startMs = this.now();
    const fault = this.#open({ ...fields, startMs, appliedMs: startMs, endMs: startMs });
    this.faults.push(fault);
    try {
      await apply();
      fault.appliedMs = this.now();
      await hold?.();
    } finally {
      fault.endMs = this.now();
    }
  }

  /** Records that the effects of all changes and faults have reached every edge. */
  settle(): void {
    for (const entry of this.#unsettled.splice(0)) entry.settledMs = this.now();
    this.log("test", "the cluster has settled");
  }

  #open<Fields>(fields: Fields): Fields & { settledMs: number } {
    const entry = { ...fields, settledMs: NEVER_MS };
    this.#unsettled.push(entry);
    return entry;
  }
}

/** Formats a time as in the log, in seconds. */
export function formatTime(timeMs: number): string {
  return (timeMs / 1_000).toFixed(3);
}

/** A failed seed's history is saved as JSON, which has no `Infinity`. */
const NEVER_MS = Number.MAX_SAFE_INTEGER;
