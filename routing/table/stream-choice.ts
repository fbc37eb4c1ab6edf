/**
 * Resolves conflicts between the routing table's two change streams, from the regional cluster
 * (first) and the global cluster (second). If both have a row with the same key, the first stream's
 * row wins. The second stream's row is shadowed ("covered") and takes effect when the first is
 * deleted.
 *
 * The result does not depend on the order in which the streams deliver their rows. A reset or
 * deletion in one stream never removes a row that the other stream still has.
 */
import type { RowChange, StreamNumber } from "../types.ts";
import { isDown } from "../quarantine/deny-set.ts";
import { imageOf } from "./table-rows.ts";
import type { RowKey, Rows } from "./records/rows.ts";

/** Applies a row to the routing table on behalf of a change stream. */
type ApplyRow = (change: RowChange, stream: StreamNumber) => void;

/**
 * Decides whether the regional or the global change stream's row takes effect in a routing table.
 */
export class StreamChoice {
  readonly #rows: Rows;

  constructor(rows: Rows) {
    this.#rows = rows;
  }

  /**
   * Returns whether the routing table's other change stream supplies the row in use after this
   * change, so that the change takes nothing out of service.
   */
  isSuppliedByOtherStream(change: RowChange, stream: StreamNumber): boolean {
    const { streams, covered } = this.#rows;
    if (!streams.isUsed(1)) return false;
    const owner = this.#rows.streamOf(change);
    if (stream === 1) return owner === 0;
    return change.row === null && (owner === 1 || covered.find(change) !== 0);
  }

  /**
   * Resolves a change against the other change stream's row and passes the effective change, if
   * there is one, to `take`.
   */
  take(change: RowChange, stream: StreamNumber, take: ApplyRow): void {
    // With a single stream there are no conflicts, so skip the lookups.
    if (!this.#rows.streams.isUsed(1)) return take(change, stream);
    const isSuppliedByOtherStream = isDown(change) && this.isSuppliedByOtherStream(change, stream);
    if (stream === 0) this.#takeOfFirst(change, take);
    else this.#takeOfSecond(change, take);
    // `applyRemovalEarly` may have applied this removal before the other stream's row arrived.
    if (isSuppliedByOtherStream) this.#rows.revive(change);
  }

  /** Yields deletions for those of the first stream's stale rows that shadow a row from the second stream. */
  *uncovered(keys: Iterable<RowKey>): Generator<RowChange> {
    const { streams, covered } = this.#rows;
    if (!streams.isUsed(1)) return;
    for (const { table, key } of keys) {
      const change: RowChange = { table, key, row: null, actorId: "", version: 0 };
      if (covered.find(change) !== 0 && this.#rows.tagOf(change) === streams.staleTag(0))
        yield change;
    }
  }

  #takeOfFirst(change: RowChange, take: ApplyRow): void {
    const { streams, covered } = this.#rows;
    const owner = this.#rows.streamOf(change);
    if (imageOf(change) !== null) {
      const before = owner === 1 ? this.#rows.row(change) : null;
      if (before !== null) covered.set(change, before, this.#rows.tagOf(change) ?? streams.tag(1));
      const below = covered.find(change);
      if (below !== 0) covered.detach(below);
      take(change, 0);
      if (below !== 0) covered.share(below);
      return;
    }
    if (owner === 1) return;
    const other = covered.find(change);
    if (other === 0) return take(change, 0);
    // The writer and version of a fallback row from the global stream are not stored, so a stall
    // report shows them as empty.
    take({ ...change, row: covered.row(other).row, actorId: "", version: 0 }, 1);
    covered.remove(other);
  }

  #takeOfSecond(change: RowChange, take: ApplyRow): void {
    const { streams, covered } = this.#rows;
    const image = imageOf(change);
    const isCovered = this.#rows.streamOf(change) === 0;
    if (isCovered && image !== null)
      return covered.share(covered.set(change, image, streams.tag(1)));
    const other = covered.find(change);
    if (other !== 0) covered.remove(other);
    if (!isCovered) take(change, 1);
  }
}
