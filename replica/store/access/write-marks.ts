/**
 * Marks the transactions that write an app together with its versions.
 *
 * A column that lacks a version's rule may come from a concurrent edit of another setting, which must not remove
 * the rule, or from a later edit by Corrosion or an older release, which must. The timestamp is the only part of a
 * write that every member replicates with it and never merges, so it distinguishes the two.
 */
import { REPUBLISHED_TS_MARK } from "../../core/collection/repair-rules.ts";
import type { ColumnWriter } from "./access-history.ts";

/** Returns the timestamp for such a transaction. The mark adds less than 0.25 ms. */
export function markVersioned(ts: bigint): bigint {
  return (ts | MARK_BITS) - VERSIONED_OFFSET;
}

export function writerOf(ts: bigint): ColumnWriter {
  const offset = MARK_BITS - (ts & MARK_BITS);
  if (BigInt.asUintN(32, ts) === REPUBLISHED_TS_MARK) return "republished";
  if (offset === VERSIONED_OFFSET) return "versioned";
  return offset < VERSIONED_OFFSET ? "api" : "sql";
}

/** The lowest four bits are a clock's logical counter, which other writers almost never exhaust. */
const MARK_BITS = 0xf_ffffn;
/** Patina 0.8 subtracts 0, 1 or 2 from `MARK_BITS`. */
const VERSIONED_OFFSET = 3n;
