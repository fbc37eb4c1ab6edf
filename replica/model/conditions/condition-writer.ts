/** Tracks the conditions of one thread, and copies the first instances of each to the shared table. */
import { evictOldest } from "#base/bounded-map.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { type ConditionTable, hasExpired, type TimedInstance } from "./condition-table.ts";
import type { ConditionInstance, ConditionSink } from "#base/condition-sink.ts";
import { type ConditionCode, CONDITIONS } from "./declarations.ts";

interface ConditionWriterOptions {
  readonly table: ConditionTable;
  readonly threadId: number;
  /** Whether the conditions concern the global cluster's replica. */
  readonly isGlobal: boolean;
  /** Returns the time of the monotonic clock that readers pass to `ConditionTable.list`. */
  readonly nowMs: () => number;
  readonly wallMs: () => number;
}

interface Raised {
  slot: number | null;
  readonly bySubject: Map<string, TimedInstance>;
}

export class ConditionWriter implements ConditionSink<ConditionCode> {
  readonly #options: ConditionWriterOptions;
  readonly #byCode = new Map<ConditionCode, Raised>();

  constructor(options: ConditionWriterOptions) {
    this.#options = options;
  }

  raise(code: ConditionCode, { subject, message, count }: ConditionInstance): boolean {
    const nowMs = this.#options.nowMs();
    const raised = this.#byCode.getOrInsertComputed(code, () => ({
      slot: null,
      bySubject: new Map(),
    }));
    const { bySubject } = raised;
    const before = bySubject.get(subject);
    const isNew = before === undefined || hasExpired(code, before, nowMs);
    // Readers cannot expire an omitted instance, so an expiring condition has none.
    const subjectsMax = CONDITIONS[code].lastsMs === undefined ? SUBJECTS_MAX : SHOWN_MAX;
    if (before === undefined) evictOldest(bySubject, subjectsMax - 1);
    bySubject.set(subject, {
      subject: visibleText(subject).slice(0, SUBJECT_LENGTH_MAX),
      message: visibleText(message).slice(0, MESSAGE_LENGTH_MAX),
      count,
      sinceMs: isNew ? this.#options.wallMs() : before.sinceMs,
      raisedMs: nowMs,
    });
    this.#publish(code, raised);
    return isNew;
  }

  clear(code: ConditionCode, subject?: string): void {
    const raised = this.#byCode.get(code);
    if (raised === undefined) return;
    if (subject === undefined) raised.bySubject.clear();
    else if (!raised.bySubject.delete(subject)) return;
    if (raised.bySubject.size > 0) return this.#publish(code, raised);
    this.#byCode.delete(code);
    if (raised.slot !== null) this.#options.table.release(raised.slot);
  }

  #publish(code: ConditionCode, raised: Raised): void {
    const { table, threadId, isGlobal } = this.#options;
    raised.slot ??= table.claim(threadId);
    if (raised.slot === null) return;
    const instances = raised.bySubject.values().take(SHOWN_MAX).toArray();
    const omitted = raised.bySubject.size - instances.length;
    table.write(raised.slot, { code, isGlobal, instances, omitted });
  }
}

const SHOWN_MAX = 3;
const SUBJECTS_MAX = 10_000;
const SUBJECT_LENGTH_MAX = 256;
const MESSAGE_LENGTH_MAX = 1_000;
