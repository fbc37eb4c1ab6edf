/**
 * Collects local commits during a steady stream, so that each peer receives one stream per batch
 * window instead of one per commit. An urgent commit releases the batch immediately. Releasing all of
 * it keeps versions in order, which saves the peers a sync round to fill the gap.
 */
import { BatchWindow, msUntilWindowEnds } from "#base/batch-window.ts";
import type { Changeset } from "../../types.ts";
import { ntp64ToUnixMs } from "../hlc.ts";
import type { BroadcastConfig, BroadcastInput } from "./types.ts";
import { hasUrgentChange } from "./urgency.ts";

type Committed = Extract<BroadcastInput, { kind: "committed" }>;

export class CommitBatcher {
  /** Whether the latest write shared its SQLite commit with writes that have not been reported yet. */
  expectsMore = false;
  readonly #window = new BatchWindow({ sizeMax: CHANGESETS_MAX, blocksSenders: false });
  readonly #urgentColumns: BroadcastConfig["urgentColumns"];
  #changesets: Changeset[] = [];
  #bodies: (Uint8Array | null)[] = [];

  constructor(urgentColumns: BroadcastConfig["urgentColumns"]) {
    this.#urgentColumns = urgentColumns;
  }

  add({ changesets, bodies }: Committed, nowMs: number, nowUnixMs: number): void {
    for (const [at, changeset] of changesets.entries()) {
      this.#changesets.push(changeset);
      this.#bodies.push(bodies?.[at] ?? null);
      this.#window.add(nowMs, this.#waitMsOf(changeset, nowUnixMs));
    }
  }

  /** Removes and returns the batch if it is due. Pass `Infinity` to release it regardless. */
  take(nowMs: number): Committed | null {
    if (this.#changesets.length === 0 || nowMs < this.#window.dueMs) return null;
    const batch = { changesets: this.#changesets, bodies: this.#bodies };
    this.#changesets = [];
    this.#bodies = [];
    this.#window.released();
    return { kind: "committed", ...batch, isBatch: this.#window.isBatching };
  }

  deadlineMs(): number {
    return this.#window.dueMs;
  }

  /** Returns the latest version to advertise to sync peers, so that they do not fetch the batch. */
  headForSync(head: number): number {
    const [first] = this.#changesets;
    return first?.kind === "full" ? Math.min(head, first.version - 1) : head;
  }

  #waitMsOf(changeset: Changeset, nowUnixMs: number): number | null {
    if (changeset.kind !== "full") return null;
    if (hasUrgentChange(changeset.changes, this.#urgentColumns)) return null;
    // Writes that were committed together arrive one by one, so even a late one waits for the others.
    const waitMinMs = this.expectsMore ? SAME_COMMIT_WAIT_MS : 0;
    return Math.max(msUntilWindowEnds(ntp64ToUnixMs(changeset.ts), nowUnixMs), waitMinMs);
  }
}

/** About as many small changesets as one stream carries. */
const CHANGESETS_MAX = 128;
/** Ends the wait for the other writes of a commit, which may have failed or changed nothing. */
const SAME_COMMIT_WAIT_MS = 5;
