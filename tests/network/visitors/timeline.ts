/**
 * Determines which of an operator's changes an edge may have been using during a request.
 *
 * A change replaces the earlier ones on an edge when its time limit expires, or as soon as a response
 * has shown that the edge has it. An edge therefore cannot return to an earlier value.
 */
import { type Limits, untilRecovered } from "./exceptions.ts";
import { type Change, type Fault, overlaps, type Visit } from "./history.ts";
import { OUTBOUND_ONLY_HOST } from "./layout.ts";

export class Timeline<Value> {
  readonly #changesByKey: Map<string, Change<Value>[]>;
  readonly #faults: readonly Fault[];
  readonly #limits: Limits;
  /** For each change, the time from which each edge is known to have it. */
  readonly #confirmations = new Map<Change<Value>, Map<string | null, number>>();

  constructor(changes: readonly Change<Value>[], faults: readonly Fault[], limits: Limits) {
    this.#changesByKey = Map.groupBy(changes, ({ key }) => key);
    this.#faults = faults;
    this.#limits = limits;
  }

  /** Returns the changes whose time has not expired, oldest first. The last one is the current value. */
  unexpired(key: string, visit: Visit): Change<Value>[] {
    const begun = (this.#changesByKey.get(key) ?? []).filter(({ atMs }) => atMs <= visit.endMs);
    return fromLast(begun, (change) => this.#deadlineOf(change, visit.edge) < visit.startMs);
  }

  /** Like `unexpired`, but omits the changes that the edge is known to have replaced. */
  candidates(key: string, visit: Visit): Change<Value>[] {
    return fromLast(
      this.unexpired(key, visit),
      (change) => (this.#confirmations.get(change)?.get(visit.edge) ?? Infinity) < visit.startMs,
    );
  }

  /** Records that a response has shown this change, or a later one, on its edge. */
  confirm(change: Change<Value>, visit: Visit): void {
    const byEdge = this.#confirmations.get(change) ?? new Map<string | null, number>();
    byEdge.set(visit.edge, Math.min(byEdge.get(visit.edge) ?? Infinity, this.#bindingFrom(visit)));
    this.#confirmations.set(change, byEdge);
  }

  #deadlineOf(change: Change<Value>, edge: string | null): number {
    const { spreadMs, saveMs } = this.#limits;
    let deadlineMs = Math.min(change.atMs + spreadMs, change.settledMs + saveMs);
    for (const fault of this.#faults) {
      if (fault.startMs > deadlineMs || !canDelay(fault, change)) continue;
      // A wiped edge has no earlier routes, so it gets no more time to replace them.
      const isOnEdge = fault.host === edge && fault.kind !== "wipe";
      if (!isOnEdge && !change.hosts.includes(fault.host)) continue;
      deadlineMs = Math.max(deadlineMs, untilRecovered(fault, this.#limits).endMs);
    }
    return deadlineMs;
  }

  /** Returns the time from which all of an edge's processes must have what this response has shown. */
  #bindingFrom(visit: Visit): number {
    const { saveMs, drainMs } = this.#limits;
    const unsaved = { startMs: visit.startMs, endMs: visit.endMs + saveMs };
    let fromMs = visit.endMs;
    for (const { host, kind, startMs, appliedMs, endMs } of this.#faults) {
      if (host !== visit.edge) continue;
      if (LOSES_UNSAVED_TABLE.has(kind) && overlaps({ startMs, endMs: appliedMs }, unsaved))
        return Infinity;
      if (!overlaps({ startMs, endMs: endMs + drainMs }, unsaved)) continue;
      if (RUNS_TWO_PROCESSES.has(kind)) fromMs = unsaved.endMs;
    }
    return fromMs;
  }
}

/** Replication needs no backend, and needs a relay only for the uplink of the outbound-only host. */
function canDelay({ kind }: Fault, { hosts }: Change<unknown>): boolean {
  if (kind === "crash-relay" || kind === "freeze-relay") return hosts.includes(OUTBOUND_ONLY_HOST);
  return kind !== "crash-backend";
}

/** Returns the items from the last one that meets the condition, or all if none does. */
function fromLast<Item>(items: Item[], condition: (item: Item) => boolean): Item[] {
  return items.slice(Math.max(items.findLastIndex(condition), 0));
}

const LOSES_UNSAVED_TABLE = new Set<Fault["kind"]>([
  "stop",
  "kill",
  "wipe",
  "crash-main",
  "freeze-main",
]);
const RUNS_TWO_PROCESSES = new Set<Fault["kind"]>([
  "reload",
  "upgrade",
  "new-release",
  "freeze-main",
]);
