/**
 * Resolves the conflicts between a stored row and changes to it, by cr-sqlite's rules and the rule for
 * sentinels in `merger.ts`. It does no I/O, so that the caller can write the result in one statement.
 *
 * Based on cr-sqlite 0.16.3: `changes_vtab_write.rs` and `compare_values.rs`.
 */
import { isLive } from "../../core/collection/causal-length.ts";
import { SENTINEL, type ColumnChange, type SqlValue } from "../../types.ts";
import { actorBytes, type VersionRecord } from "../merge/ledger.ts";
import { unfitValueReason } from "./change-checks.ts";
import type { CrrTable } from "./crr-tables.ts";

/** A change together with the version (transaction) that it belongs to. */
export interface RowChange {
  readonly version: Omit<VersionRecord, "local">;
  readonly change: ColumnChange;
}

/** The write that a stored column or sentinel (the record of an insert or delete) comes from. */
export interface StoredClock {
  readonly colVersion: number;
  readonly site: Uint8Array;
  /** Negative for a sentinel that was generated locally. */
  readonly seq: number;
  readonly val: SqlValue;
}

export interface Resolution {
  /** The row's causal length (count of inserts and deletes) after the merge. */
  readonly cl: number;
  /** True if the causal length has increased, which discards the stored values. */
  readonly isReplaced: boolean;
  /** The winning sentinel. If it is a column's change, a sentinel has to be generated from it. */
  readonly sentinel: RowChange | null;
  readonly columns: ReadonlyMap<string, RowChange>;
  /** Changes that won, but whose columns cannot store their values. */
  readonly unfit: readonly RowChange[];
}

/** A change to a column that the table lacks only proves that the row exists. */
export function resolveRow(
  table: CrrTable,
  stored: ReadonlyMap<string, StoredClock>,
  changes: readonly RowChange[],
): Resolution {
  const storedCl = stored.get(SENTINEL)?.colVersion ?? Math.min(stored.size, 1);
  const cl = changes.reduce((highest, { change }) => Math.max(highest, change.cl), storedCl);
  const isReplaced = cl > storedCl;
  const current = changes.filter(({ change }) => change.cl === cl);
  const clocks = new Map(isReplaced ? [] : stored);
  const winners = new Map<string, RowChange>();
  for (const one of current) {
    const { cid, colVersion, seq, val } = one.change;
    if (cid !== SENTINEL && !table.valueByName.has(cid)) continue;
    const clock = { colVersion, seq, val, site: actorBytes(one.version.actorId) };
    const other = clocks.get(cid);
    if (other !== undefined && !wins(cid, clock, other)) continue;
    clocks.set(cid, clock);
    winners.set(cid, one);
  }
  const unfit = [...winners.values()].filter(({ change }) => unfitValueReason(table, change));
  for (const { change } of unfit) winners.delete(change.cid);
  const received = winners.get(SENTINEL) ?? null;
  winners.delete(SENTINEL);
  // A row that was never deleted needs a sentinel only if it has no other clock.
  const needsSentinel = isReplaced && (cl > 1 || winners.size === 0);
  const generated = needsSentinel ? current.find((one) => !unfit.includes(one)) : undefined;
  const sentinel = received ?? generated ?? null;
  if (isReplaced && isLive(cl) && sentinel === null && winners.size === 0) {
    return { cl: storedCl, isReplaced: false, sentinel, columns: winners, unfit };
  }
  return { cl, isReplaced, sentinel, columns: winners, unfit };
}

function wins(cid: string, clock: StoredClock, other: StoredClock): boolean {
  const bySite = Buffer.compare(clock.site, other.site);
  if (cid === SENTINEL) return other.seq < 0 || bySite > 0;
  return (clock.colVersion - other.colVersion || compareValues(clock.val, other.val) || bySite) > 0;
}

function compareValues(left: SqlValue, right: SqlValue): number {
  const byType = rankOf(left) - rankOf(right);
  if (byType !== 0 || left === null || right === null) return byType;
  if (isBytes(left) && isBytes(right)) return Buffer.compare(Buffer.from(left), Buffer.from(right));
  // The types have the same rank, so both values are numbers.
  const one = left as number | bigint;
  const other = right as number | bigint;
  return Number(one > other) - Number(one < other);
}

function isBytes(value: SqlValue): value is string | Uint8Array {
  return typeof value === "string" || value instanceof Uint8Array;
}

function rankOf(value: SqlValue): number {
  return value === null ? -1 : TYPE_ORDER.indexOf(typeof value);
}

/** The types of values from lowest to highest: blob, text, real and integer. NULL is below them all. */
const TYPE_ORDER = ["object", "string", "number", "bigint"];
