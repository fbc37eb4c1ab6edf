/**
 * Decides for each row of a version (another replica's transaction) how it is merged, so that no change
 * is lost without a record.
 *
 * - Changes to unknown tables and columns are deferred (`deferred-changes.ts`).
 * - Most rows go to `../crsqlite/merger.ts`.
 * - A row that its table might reject goes to `../crsqlite/whole-rows.ts`. If the table rejects it, its
 *   changes are deferred as unfit (`unfit-rows.ts`), and the rest of the version is merged.
 *
 * Unfit changes are retried together with each later change to their row. This matters even if all
 * replicas have the same schema: sync omits overwritten values, so a valid row can arrive in several
 * versions, none of which is valid by itself.
 */
import { bytesToText } from "#base/bytes/byte-text.ts";
import { isLive } from "../../core/collection/causal-length.ts";
import type { MergeFilter } from "../../core/collection/merge-filter.ts";
import type { ColumnChange } from "../../types.ts";
import { unfitKeyReason, unfitValueReason } from "../crsqlite/change-checks.ts";
import { isKnownChange, type CrrTable } from "../crsqlite/crr-tables.ts";
import { Merger, type MergerContext } from "../crsqlite/merger.ts";
import type { RowChange } from "../crsqlite/row-conflicts.ts";
import { needsWholeRows } from "../crsqlite/whole-rows.ts";
import type { DeferredChanges, DeferredVersion } from "./deferred-changes.ts";

export interface VersionMergerContext extends MergerContext {
  readonly deferred: DeferredChanges;
  readonly mergeFilter: MergeFilter;
}

/** Merges inside the caller's transaction. Call `begin`, then `merge` for each version, then `finish`. */
export class VersionMerger {
  readonly #context: VersionMergerContext;
  readonly #merger: Merger;
  /** Names of the tables whose rows are always merged whole. */
  readonly #wholeTables = new Set<string>();
  /** Tables with a collated key in which this transaction has deleted a row. */
  readonly #freedTables = new Set<CrrTable>();
  /** Number of changes that were unfit when they were passed to `merge`. */
  changesUnfit = 0;

  constructor(context: VersionMergerContext) {
    this.#context = context;
    this.#merger = new Merger(context);
    this.inspectTables();
  }

  get rowsWrittenDirectly(): number {
    return this.#merger.rowsWrittenDirectly;
  }

  /** Must be called after an index has changed. */
  inspectTables(): void {
    const { database, tables } = this.#context;
    this.#wholeTables.clear();
    for (const [name, table] of tables) {
      if (needsWholeRows(database, table)) this.#wholeTables.add(name);
    }
  }

  begin(): void {
    this.#freedTables.clear();
    this.#merger.begin();
  }

  /** Merges or defers each change, none of which may be malformed. Returns the number of changed rows. */
  merge(version: DeferredVersion, changes: readonly ColumnChange[]): number {
    const { mergeFilter, deferred, tables, hooks } = this.#context;
    const unknown = changes.filter((change) => !isKnownChange(tables, change));
    const known =
      unknown.length === 0 ? changes : changes.filter((change) => isKnownChange(tables, change));
    for (const change of known) deferred.dropSuperseded(change);
    if (unknown.length > 0) deferred.defer(version, unknown);
    const { plain, whole } = this.#split(known, unknown);
    let rowsChanged = this.#merger.merge(version, mergeFilter.prepare(version, plain));
    if (whole.length === 0) return rowsChanged;
    // Deletes come first, because a collated key may be inserted again in another spelling.
    const rows = [...Map.groupBy(whole, rowName).values()].toSorted(
      ([left], [right]) => Number(isLive(left?.cl ?? 0)) - Number(isLive(right?.cl ?? 0)),
    );
    for (const [index, row] of rows.entries()) {
      const [first] = row;
      if (index % PROGRESS_INTERVAL_ROWS === 0) hooks.progressed?.();
      const received = row.map((change) => ({ version, change }));
      if (first !== undefined && this.#mergeRow(first, received)) rowsChanged += 1;
    }
    this.#merger.recordRows();
    return rowsChanged;
  }

  /** Retries the unfit rows of the tables. Returns the number of changed rows. */
  retryUnfit(tables: Iterable<CrrTable>): number {
    const { deferred, hooks } = this.#context;
    let rowsChanged = 0;
    for (const table of tables) {
      for (const [index, row] of deferred.unfit.rowsOf(table.changeName).entries()) {
        if (index % PROGRESS_INTERVAL_ROWS === 0) hooks.progressed?.();
        if (this.#mergeRow(row, [])) rowsChanged += 1;
      }
    }
    this.#merger.recordRows();
    return rowsChanged;
  }

  /** Call this before COMMIT. */
  finish(): void {
    this.retryUnfit(this.#freedTables);
    this.#merger.finish();
  }

  /** Separates the changes of the rows that have to be merged whole. */
  #split(
    known: readonly ColumnChange[],
    unknown: readonly ColumnChange[],
  ): { plain: readonly ColumnChange[]; whole: readonly ColumnChange[] } {
    const { deferred, tables } = this.#context;
    const names = new Set<string>();
    let previous: ColumnChange | null = null;
    for (const change of known) {
      const table = tables.get(change.table);
      if (table === undefined) continue;
      const isNextRow = previous?.pk !== change.pk || previous.table !== change.table;
      previous = change;
      const isWhole =
        isNextRow &&
        (this.#wholeTables.has(change.table) ||
          unfitKeyReason(table, change.pk) !== null ||
          deferred.unfit.has(change));
      if (isWhole || unfitValueReason(table, change) !== null) names.add(rowName(change));
    }
    // A row whose changes are all deferred is created anyway. It would otherwise pass for deleted.
    const ofKnownTables = unknown.filter((change) => tables.has(change.table));
    const merged = ofKnownTables.length === 0 ? null : new Set(known.map(rowName));
    const bare = ofKnownTables.filter((change) => !merged?.has(rowName(change)));
    if (names.size === 0) return { plain: known, whole: bare };
    const { plain = [], whole = [] } = Object.groupBy(known, (change) =>
      names.has(rowName(change)) ? "whole" : "plain",
    );
    return { plain, whole: [...whole, ...bare] };
  }

  /** Merges a row's new and unfit changes, and defers what does not fit. Returns true if it changed. */
  #mergeRow(row: RowName, received: readonly RowChange[]): boolean {
    const { mergeFilter, deferred, tables } = this.#context;
    const table = tables.get(row.table);
    if (table === undefined) return false;
    const defer = (changes: readonly RowChange[], reason: string): void => {
      for (const { version, change } of changes) deferred.deferUnfit(version, change, reason);
      this.changesUnfit += changes.filter((one) => received.includes(one)).length;
    };
    const keyReason = unfitKeyReason(table, row.pk);
    if (keyReason !== null) {
      // The table cannot have the row, so a delete has nothing left to do.
      defer(
        received.filter(({ change }) => isLive(change.cl)),
        keyReason,
      );
      return false;
    }
    const merge = (changes: readonly RowChange[]) =>
      this.#merger.mergeRow(
        table,
        row.pk,
        changes.filter(({ version, change }) => mergeFilter.prepare(version, [change]).length > 0),
      );
    const isUnfit = deferred.unfit.has(row);
    const waiting = isUnfit ? deferred.readRow(row) : [];
    let outcome = merge([...waiting, ...received]);
    if (outcome.kind === "merged" && isUnfit) {
      deferred.remove(waiting.filter(({ change }) => isKnownChange(tables, change)));
      if (outcome.unfit.length === 0 || isLive(outcome.cl)) deferred.unfit.clear(row);
    } else if (outcome.kind === "rejected" && waiting.length > 0) {
      outcome = merge(received);
    }
    if (outcome.kind === "rejected") {
      defer(received, outcome.reason);
      return false;
    }
    for (const one of outcome.unfit) {
      defer([one], unfitValueReason(table, one.change) ?? "");
    }
    if (table.hasCollatedKey && outcome.isChanged && !isLive(outcome.cl))
      this.#freedTables.add(table);
    return outcome.isChanged;
  }
}

type RowName = Pick<ColumnChange, "table" | "pk">;

function rowName({ table, pk }: RowName): string {
  return `${table}\0${bytesToText(pk)}`;
}

/** Number of rows between progress callbacks, which is a few milliseconds of work. */
const PROGRESS_INTERVAL_ROWS = 50;
