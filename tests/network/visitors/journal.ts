/** Collects the history of a run, and writes a log in which it is interleaved with the hosts' output. */
import { appendFileSync, writeFileSync } from "node:fs";
import type { Change, Fault, History, Receipt, Span, Visit } from "./history.ts";

type Open<Entry> = { -readonly [Key in keyof Entry]: Entry[Key] };

export class Journal implements History {
  readonly visits: Visit[] = [];
  readonly receipts: Receipt[] = [];
  readonly faults: Fault[] = [];
  readonly owners: Change<string>[] = [];
  readonly passwords: Change<boolean>[] = [];
  readonly placements: Change<readonly string[]>[] = [];
  readonly logFile: string;
  readonly #originMs = performance.now();
  readonly #unsettled: Open<Span>[] = [];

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

  /** Records that the operator is about to make a change. */
  change<Value>(changes: Change<Value>[], key: string, value: Value): void {
    changes.push(this.#open({ key, value }));
  }

  /** Records a fault, and the time that `apply` needs to cause it. */
  async fault(kind: Fault["kind"], host: string, apply: () => Promise<unknown>): Promise<void> {
    const fault = this.#open({ kind, host, appliedMs: Infinity });
    this.faults.push(fault);
    await apply();
    fault.appliedMs = this.now();
  }

  /** Ends all changes and faults, because their effects have reached every edge. */
  settle(): void {
    for (const span of this.#unsettled.splice(0)) span.endMs = this.now();
    this.log("test", "the cluster has settled");
  }

  #open<Fields>(fields: Fields): Fields & Span {
    const entry = { ...fields, startMs: this.now(), endMs: Infinity };
    this.#unsettled.push(entry);
    return entry;
  }
}

/** Formats a time as in the log, in seconds. */
export function formatTime(timeMs: number): string {
  return (timeMs / 1_000).toFixed(3);
}
