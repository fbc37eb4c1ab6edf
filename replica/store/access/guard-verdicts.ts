/**
 * Decides, without I/O, when a guard no longer applies. A guard's `name` column identifies the write that has given
 * the app its rule. Once a replica has that write, the app's own rows decide whether the rule applies.
 */
import { compareClocks, isVersionId } from "#model/rows/access-versions.ts";
import { missingRules } from "#model/rows/route-guards.ts";
import type { AccessHistory } from "./access-history.ts";

/** Returns the `name` for a new guard: the ID of a version that has the rule, or else the column's clock. */
export function guardNameOf(history: AccessHistory, rule: string): string {
  const source = history.survivors.find(
    (one) => one !== history.unversioned && missingRules([rule], one.settings).length === 0,
  );
  return source?.id ?? `${CLOCK_PREFIX}${history.rows.clock.join(".")}`;
}

/** Returns whether a guard's `name` comes from `guardNameOf`. Those of older releases are empty or a number. */
export function isVersionedGuard(name: string): boolean {
  return isVersionId(name) || name.startsWith(CLOCK_PREFIX);
}

/**
 * Returns whether this replica has the write that a guard waits for. `record` is the `name` of the record of the
 * guard's rule, which Patina 0.8 has written, or null. The guards of a deleted app always apply.
 */
export function isGuardAnswered(
  history: AccessHistory,
  name: string,
  record: string | null,
): boolean {
  const { hasRow, clock, writer } = history.rows;
  if (!hasRow) return false;
  if (isVersionId(name)) return history.isKnown(name);
  // A column version of 0 belongs to a row that has arrived without its settings.
  if ((clock[1] ?? 0) === 0) return false;
  if (name.startsWith(CLOCK_PREFIX)) return compareClocks(clock, parseClock(name.slice(1))) >= 0;
  // The API deletes the record of a rule that it removes on purpose. SQL cannot.
  return Boolean(record) && writer === "sql" && compareClocks(clock, parseClock(record ?? "")) > 0;
}

/** Parses the clock in the `name` of a guard or of a record. */
export function parseClock(text: string): number[] {
  return text.split(".").map(Number);
}

const CLOCK_PREFIX = "@";
