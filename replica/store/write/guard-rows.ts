/**
 * Writes and removes the guards of `#model/rows/route-guards.ts`. Writes must run inside the
 * transaction that changes the guarded object. Any host may remove a guard, whichever host wrote it.
 */
import type Database from "better-sqlite3";
import { isDeletion, versionRowId } from "#model/rows/access-versions.ts";
import {
  BLOCKING_ROUTES,
  DENY_LISTS,
  type Guard,
  GUARD_PREFIX,
  guardColumn,
  guardedRulesOf,
  guardToId,
  idToGuard,
  missingRules,
  ruleRecordId,
} from "#model/rows/route-guards.ts";
import type { AccessHistory } from "../access/access-history.ts";
import { guardNameOf, isGuardAnswered, isVersionedGuard } from "../access/guard-verdicts.ts";
import { type AccessReader, rangeOf } from "../access/access-reader.ts";
import type { ObjectRows, ObjectWriter as Writer } from "./object-rows.ts";

/** A hostname or machine, and the app that it belongs to. */
export type Route = Guard & { readonly kind: "hostnames" | "machines" };

/** The `name` column for the guards of each of an app's rules. */
type NameByRule = ReadonlyMap<string, string>;

export class GuardRows {
  readonly #rows: ObjectRows;
  readonly #reader: AccessReader;
  readonly #prepare: (sql: string) => Database.Statement;

  constructor(rows: ObjectRows, reader: AccessReader) {
    this.#rows = rows;
    this.#reader = reader;
    this.#prepare = (sql) => rows.prepare(sql);
  }

  /** Guards a route that has just been created or changed, if its app is protected. */
  routeWritten(route: Route, writer: Writer, { isNew }: { readonly isNew: boolean }): void {
    const { appId } = route;
    if (appId.includes("/")) return;
    if (isNew && this.#prepare(NAME).get(appId) === undefined) this.#reopenIfNew(appId);
    const rules = this.#rulesOf(appId);
    // Public apps gain deny lists while they serve. A guard for those would only interrupt a running app on
    // an edge that receives another machine first.
    const strict = withoutDenyLists(rules);
    const prefix = `${GUARD_PREFIX}${appId}/machines/`;
    const skipsDenyLists =
      route.kind === "machines" &&
      strict.size < rules.size &&
      this.#prepare(UNGUARDED_MACHINE).get(appId, route.id, prefix, prefix) !== undefined;
    this.#put(route, skipsDenyLists ? strict : rules, writer);
  }

  /**
   * Guards the addresses that a write has added to an existing machine, or has changed. Both maps have the
   * address of each service.
   *
   * The transaction must carry a guard even if the machine has one, because an edge may lack both. Rewriting
   * that guard would remove it from its own transaction during sync. Each service therefore has a further row,
   * which changes exactly when the address does.
   */
  addressesWritten(
    machine: Route,
    writer: Writer,
    { before, after }: Record<"before" | "after", ReadonlyMap<string, unknown>>,
  ): void {
    for (const name of before.keys())
      if (!after.has(name)) this.#prepare(DELETE_OF_SERVICE).run(rowsOf(machine), `@${name}`);
    const changed = [...after.keys()].filter((name) => before.get(name) !== after.get(name));
    if (changed.length === 0 || machine.appId.includes("/")) return;
    for (const [rule, name] of withoutDenyLists(this.#rulesOf(machine.appId))) {
      const first = guardToId(machine, rule);
      const isFirst = this.#prepare(NAME).get(first) === undefined;
      for (const id of isFirst ? [first] : changed.map((service) => `${first}@${service}`))
        this.#replaceRow({ id, name, rule }, writer);
    }
  }

  routeRemoved(route: Route): void {
    this.#prepare(DELETE_RANGE).run(rowsOf(route));
  }

  /**
   * Deletes the records of 0.8, and their guards, whose rules SQL has removed since the last sweep. After another
   * write of the app, the column would no longer show who has removed them.
   */
  releaseRecords(appId: string, before: AccessHistory): void {
    const read = (prefix: string) =>
      this.#prepare(RANGE).raw().all(rangeOf(prefix)) as [string, string, unknown][];
    for (const [, record, column] of read(ruleRecordId(appId, ""))) {
      const isRemoved = missingRules(guardedRulesOf(column), before.access).length > 0;
      if (!isRemoved || !isGuardAnswered(before, record, record)) continue;
      for (const [id, name, settings] of read(`${GUARD_PREFIX}${appId}/`)) {
        const isOfRecord = settings === column && !isVersionedGuard(name);
        if (isOfRecord && idToGuard(id)?.kind !== "regions") this.#rows.delete("apps", [id]);
      }
    }
  }

  /** Unguards the rules that an app's new `access` settings remove on purpose. */
  appWritten(
    appId: string,
    { before, access }: { readonly before: AccessHistory; readonly access: string },
    writer: Writer,
  ): void {
    const named = writer.access?.names;
    const isNewApp = !before.rows.hasRow && this.countRoutes(appId) === 0;
    const seen = rulesIn(before);
    const isNamed = (rule: string): boolean => isNewApp || (named?.includes(rule) ?? true);
    const isRemoved = (rule: string): boolean =>
      rule === BLOCKING_ROUTES
        ? isNamed("routes")
        : (isNamed(rule) || seen.includes(rule)) && missingRules([rule], access).length > 0;
    // The guards of regions sort after these, and belong to no writer of the app.
    const range = [`${GUARD_PREFIX}${appId}/`, `${GUARD_PREFIX}${appId}/regions`];
    for (const settings of this.#prepare(DISTINCT_COLUMNS).pluck().all(range)) {
      if (guardedRulesOf(settings).some(isRemoved))
        this.#prepare(DELETE_BY_COLUMN).run(range, settings);
    }
    // The record of a deny list has no column, but a host of 0.8 would report the rule as lost.
    for (const rule of DENY_LISTS.filter(isRemoved))
      this.#rows.delete("apps", [ruleRecordId(appId, rule)]);
  }

  /** Closes a protected app that has just been deleted, because edges may still have its routes. */
  appDeleted(appId: string, before: AccessHistory, writer: Writer): void {
    this.#guardDeletion(appId, this.#rulesOf(appId, before), writer);
    this.#prepare(DELETE_RANGE).run(rangeOf(ruleRecordId(appId, "")));
  }

  /**
   * Guards an app whose row has been inserted again, which clears it on every edge. Sync omits the new settings if
   * a later transaction has overwritten them, so this transaction can have the effect of a deletion.
   */
  appReinserted(appId: string, writer: Writer): void {
    this.#guardDeletion(appId, this.#rulesOf(appId), writer);
  }

  /** Returns whether the guard of an app's deletion still exists. */
  wasDeleted(appId: string): boolean {
    return this.#prepare(ANY_IN_RANGE).get(rowsOf(deletionOf(appId))) !== undefined;
  }

  /** Counts an app's hostnames and machines, up to two. */
  countRoutes(appId: string): number {
    return this.#prepare(TWO_ROUTES).all(appId, appId).length;
  }

  #guardDeletion(appId: string, rules: NameByRule, writer: Writer): void {
    if (rules.size === 0) return;
    // Replace the guards of an earlier deletion, so that the retention period starts again.
    this.#prepare(DELETE_RANGE).run(rowsOf(deletionOf(appId)));
    this.#put(deletionOf(appId), rules, writer);
  }

  /** Returns the rules of an app's column and survivors, and those for whose lack a record of 0.8 closes it. */
  #rulesOf(appId: string, known?: AccessHistory): NameByRule {
    const records = this.#prepare(DISTINCT_COLUMNS)
      .pluck()
      .all(rangeOf(ruleRecordId(appId, "")));
    const isPublic =
      known === undefined &&
      records.length === 0 &&
      guardedRulesOf(this.#prepare(SETTINGS).pluck().get(appId)).length === 0 &&
      !this.#reader.hasVersions(appId);
    if (isPublic) return new Map();
    const history = known ?? this.#reader.history(appId);
    const rules = new Map(rulesIn(history).map((rule) => [rule, guardNameOf(history, rule)]));
    for (const rule of records.flatMap((column) => guardedRulesOf(column))) {
      const own = rule === BLOCKING_ROUTES ? "routes" : rule;
      rules.getOrInsertComputed(own, () =>
        String(this.#reader.column(ruleRecordId(appId, own)).clock[0]),
      );
    }
    return rules;
  }

  /** The first route of a deleted app that had none left starts a new app with the same ID. */
  #reopenIfNew(appId: string): void {
    const isGuarded = this.wasDeleted(appId);
    if ((!isGuarded && !this.#reader.hasVersions(appId)) || this.countRoutes(appId) > 1) return;
    this.#prepare(DELETE_RANGE).run(rowsOf(deletionOf(appId)));
    const { unsettled, rows } = this.#reader.history(appId);
    if (isDeletion(rows.clock) && unsettled?.isDeleted === true && !isGuarded)
      this.#prepare(DELETE_RANGE).run(rangeOf(versionRowId(appId, "")));
  }

  /** An existing guard keeps its name, because sync would omit a changed one from the guard's own transaction. */
  #put(guard: Guard, rules: NameByRule, writer: Writer): void {
    for (const [rule, name] of rules) {
      const id = guardToId(guard, rule);
      const stored = this.#prepare(NAME).pluck().get(id);
      this.#putRow({ id, name: typeof stored === "string" ? stored : name, rule }, writer);
    }
  }

  #putRow({ id, name, rule }: GuardRow, writer: Writer): void {
    const values = { node_id: writer.nodeId, name, settings: guardColumn([rule]) };
    this.#rows.put({ table: "apps", key: [id], values, writer });
  }

  /** Writes all columns again. A row that is inserted with the same timestamp would not be replicated. */
  #replaceRow(row: GuardRow, writer: Writer): void {
    const updatedAt = this.#rows.read("apps", [row.id])?.["updated_at"];
    this.#rows.delete("apps", [row.id]);
    const isSameMs = Number(updatedAt) === Math.trunc(writer.nowMs);
    this.#putRow(row, isSameMs ? { ...writer, nowMs: writer.nowMs + 1 } : writer);
  }
}

interface GuardRow {
  readonly id: string;
  readonly name: string;
  readonly rule: string;
}

/** Returns the guarded rules that an app's column or any survivor has. */
export function rulesIn({ access, survivors }: AccessHistory): string[] {
  const columns = [access, ...survivors.map(({ settings }) => settings)];
  return [...new Set(columns.flatMap((column) => guardedRulesOf(column)))];
}

function withoutDenyLists(rules: NameByRule): NameByRule {
  return new Map(rules.entries().filter(([rule]) => !DENY_LISTS.includes(rule)));
}

function deletionOf(appId: string): Guard {
  return { appId, kind: "deleted", id: "" };
}

/** Returns the exclusive bounds of the IDs of a guard's rows. */
function rowsOf(guard: Guard): [string, string] {
  return rangeOf(guardToId(guard, ""));
}

/** Number of an app's machines that are checked for one without a guard, which bounds a write's cost. */
export const MACHINES_SAMPLED = 32;
const NAME = "SELECT name FROM patina_apps WHERE id = ?";
const RANGE = "SELECT id, name, settings FROM patina_apps WHERE id > ? AND id < ?";
const SETTINGS = "SELECT settings FROM patina_apps WHERE id = ?";
const DELETE_RANGE = "DELETE FROM patina_apps WHERE id > ? AND id < ?";
const DELETE_OF_SERVICE = `${DELETE_RANGE} AND id GLOB '*' || ?`;
const ANY_IN_RANGE = "SELECT 1 FROM patina_apps WHERE id > ? AND id < ? LIMIT 1";
const DISTINCT_COLUMNS = "SELECT DISTINCT settings FROM patina_apps WHERE id > ? AND id < ?";
const DELETE_BY_COLUMN = "DELETE FROM patina_apps WHERE id > ? AND id < ? AND settings = ?";
const TWO_ROUTES = `SELECT 1 FROM patina_hostnames WHERE app_id = ?
  UNION ALL SELECT 1 FROM patina_machines WHERE app_id = ? LIMIT 2`;
const UNGUARDED_MACHINE = `SELECT 1
  FROM (SELECT id, state FROM patina_machines WHERE app_id = ? AND id <> ? LIMIT ${MACHINES_SAMPLED}) m
  WHERE m.state = 'started' AND NOT EXISTS
    (SELECT 1 FROM patina_apps g WHERE g.id > ? || m.id || '/' AND g.id < ? || m.id || '0') LIMIT 1`;
