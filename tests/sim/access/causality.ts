/**
 * Tracks which host has seen which write, independently of the stored versions, and decides from that which
 * requests an edge must refuse.
 *
 * Sync omits overwritten values, so receiving a transaction is not always seeing it. An obligation therefore needs
 * a write that has arrived complete, whereas an excuse needs only one that may have arrived.
 */
import { type ColumnClock, compareClocks } from "#model/rows/access-versions.ts";
import { KINDS } from "./refusals.ts";

export interface Knowledge {
  readonly certain: Set<Write>;
  readonly possible: Set<Write>;
}

export interface Write extends Knowledge {
  /** The step of the schedule, for messages. */
  readonly label: string;
  /** `edit` sets access settings, `carry` writes the app for another reason, and `route` is a hostname or machine. */
  readonly kind: "edit" | "carry" | "route";
  /** The refusals of the written column. For a route, those that its host applied. */
  readonly refusals: number;
  /** The refusals that the writer may remove. */
  readonly mayRemove: number;
  readonly isVersioned: boolean;
  readonly clock: ColumnClock;
}

export class Causality {
  readonly writes: Write[] = [];
  /** Whether edits follow each other. Otherwise, a write without a version can vanish in a merge. */
  readonly #isSequential: boolean;

  constructor(isSequential: boolean) {
    this.#isSequential = isSequential;
  }

  add(writer: Knowledge, fields: Omit<Write, keyof Knowledge>): Write {
    const write = {
      ...fields,
      certain: new Set(writer.certain),
      possible: new Set(writer.possible),
    };
    this.writes.push(write);
    receive(writer, write, { isComplete: true });
    return write;
  }

  /** Describes a refusal that an edge lacks, although it has a write that requires it. */
  findWeakening(edge: Knowledge, served: number): string | null {
    for (const write of edge.certain)
      for (let bit = 1; bit <= write.refusals; bit <<= 1)
        if (write.refusals & bit & ~served && this.#requires(write, bit))
          return `lacks the refusal ${bit.toString(2)} of "${write.label}"`;
    return null;
  }

  #requires(write: Write, bit: number): boolean {
    if (write.kind === "edit") return !this.#isReleased(write, bit);
    if (write.kind === "carry" || !write.isVersioned) return false;
    if (!KINDS.some(({ guardedBit }) => guardedBit === bit)) return false;
    // A guard names only one of the writes that have its rule.
    const sources = [...write.possible].filter((one) => one.kind === "edit" && one.refusals & bit);
    return sources.length > 0 && !sources.some((one) => this.#isReleased(one, bit));
  }

  /** Returns whether a writer has removed a write's refusal on purpose, or a documented limit applies. */
  #isReleased(write: Write, bit: number): boolean {
    if (!write.isVersioned && !this.#isSequential) return true;
    return this.writes.some((other) => {
      if (other.kind === "route" || other.refusals & bit) return false;
      // A concurrent write without a version looks deliberate, unless its clock is lower.
      if (!other.isVersioned && compareClocks(other.clock, write.clock) > 0) return true;
      if (!(other.mayRemove & bit)) return false;
      return other.possible.has(write) || other.possible.values().some((one) => isTwin(one, write));
    });
  }
}

export function receive(
  host: Knowledge,
  write: Write,
  { isComplete }: { isComplete: boolean },
): void {
  if (isComplete) host.certain.add(write);
  for (const one of [write, ...write.possible]) host.possible.add(one);
}

/** Returns whether `write` may be a late copy of `original`, rather than a deliberate return to its settings. */
function isTwin(original: Write, write: Write): boolean {
  if (original.kind === "route" || original.refusals !== write.refusals) return false;
  if (original.kind === "carry" || !original.isVersioned) return !original.isVersioned;
  const isChange = (later: Write): boolean =>
    later.kind === "edit" &&
    later.isVersioned &&
    later.refusals !== write.refusals &&
    later.certain.has(original);
  return !write.certain.values().some(isChange);
}
