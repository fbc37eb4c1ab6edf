/**
 * Version bookkeeping as the database stores it, with one row per gap and per seq range, updated
 * only through `BookkeepingChange`s. Loading it after a simulated crash verifies that those changes
 * are complete.
 */
import { assert } from "#base/errors.ts";
import type { BookkeepingChange, PartialChange } from "../core/bookkeeping/bookkeeping.ts";
import type { ActorBookkeeping, ActorId, PartialVersion, VersionRange } from "../types.ts";

/** The stored bookkeeping rows of all actors. */
export class StoredBookkeeping {
  readonly #actors = new Map<ActorId, StoredActor>();

  /**
   * Applies a change. Deleting a row that does not exist fails an assertion, because the change is
   * wrong.
   */
  store(change: BookkeepingChange): void {
    let actor = this.#actors.get(change.actorId);
    if (actor === undefined) {
      actor = { head: 0, gapEnds: new Map(), partials: new Map() };
      this.#actors.set(change.actorId, actor);
    }
    actor.head = change.head ?? actor.head;
    for (const row of change.gapsDeleted) {
      assert(actor.gapEnds.get(row.start) === row.end, "a deleted gap row was stored");
      actor.gapEnds.delete(row.start);
    }
    for (const row of change.gapsInserted) actor.gapEnds.set(row.start, row.end);
    for (const partial of change.partials) storePartial(actor, partial);
  }

  forget(actorId: ActorId): void {
    this.#actors.delete(actorId);
  }

  /** Returns the bookkeeping as a restarted replica would load it. */
  load(): Map<ActorId, ActorBookkeeping> {
    const bookkeeping = new Map<ActorId, ActorBookkeeping>();
    for (const [actorId, { head, gapEnds, partials }] of this.#actors) {
      const loaded = new Map<number, PartialVersion>();
      for (const [version, { seqEnds, lastSeq, ts }] of partials) {
        loaded.set(version, { seqs: sortedRanges(seqEnds), lastSeq, ts });
      }
      bookkeeping.set(actorId, { head, gaps: sortedRanges(gapEnds), partials: loaded });
    }
    return bookkeeping;
  }
}

interface StoredActor {
  head: number;
  readonly gapEnds: Map<number, number>;
  readonly partials: Map<number, StoredPartial>;
}

interface StoredPartial {
  readonly seqEnds: Map<number, number>;
  readonly lastSeq: number;
  readonly ts: bigint;
}

function storePartial(actor: StoredActor, change: PartialChange): void {
  const { version, lastSeq, ts } = change;
  if (change.isClosed) {
    actor.partials.delete(version);
    return;
  }
  const seqEnds = actor.partials.get(version)?.seqEnds ?? new Map<number, number>();
  for (const row of change.seqsDeleted) {
    assert(seqEnds.get(row.start) === row.end, "a deleted seq row was stored");
    seqEnds.delete(row.start);
  }
  for (const row of change.seqsInserted) seqEnds.set(row.start, row.end);
  actor.partials.set(version, { seqEnds, lastSeq, ts });
}

function sortedRanges(endByStart: ReadonlyMap<number, number>): VersionRange[] {
  return [...endByStart].sort(([a], [b]) => a - b).map(([start, end]) => ({ start, end }));
}
