/**
 * Writes and removes the guards of `#model/rows/route-guards.ts`. Writes must run inside the
 * transaction that changes the guarded object. Any host may remove a guard, whichever host wrote it.
 */
import type Database from "better-sqlite3";
import type { LostRule } from "#model/rows/lost-rules.ts";
import {
  BLOCKING_ROUTES,
  DENY_LISTS,
  type Guard,
  GUARD_PREFIX,
  guardColumn,
  guardedRulesOf,
  guardToId,
  idToGuard,
  isRuleRow,
  missingRules,
  ruleRowId,
} from "#model/rows/route-guards.ts";
import { isLive } from "../../core/collection/causal-length.ts";
import type { AppClocks } from "./app-clocks.ts";
import type { ObjectRows, ObjectWriter as Writer } from "./object-rows.ts";
import { type HiddenRow, noteOf, routesGuardOf, ruleOf, RuleRecords } from "./rule-records.ts";

/** A hostname or machine, and the app that it belongs to. */
export type Route = Guard & { readonly kind: "hostnames" | "machines" };

interface Obsolete {
  readonly id: string;
  /** The row to write instead, such as the note of a rule that may have been removed by accident. */
  readonly replacement: HiddenRow | null;
  /** If present, the row is a record of `routes` that stays, and gets the other kind of guard. */
  readonly blocks?: { readonly appId: string; readonly isRequired: boolean };
}

interface GuardRow {
  readonly id: string;
  /** For a route's guard, the causal length of the rule's record, or "" if the rule had none. */
  readonly name: unknown;
  readonly settings: unknown;
  readonly node_id: string;
  readonly updated_at: unknown;
}

export class GuardRows {
  readonly #rows: ObjectRows;
  readonly #prepare: (sql: string) => Database.Statement;
  readonly #records: RuleRecords;
  /** The ID after which the next sweep continues. */
  #sweptId = GUARD_PREFIX;
  /** The records and notes that sweeps have found to stand for a lost rule. */
  readonly #lostIds = new Set<string>();

  constructor(rows: ObjectRows, clocks: AppClocks) {
    this.#rows = rows;
    this.#prepare = (sql) => rows.prepare(sql);
    this.#records = new RuleRecords({ prepare: this.#prepare, clocks });
  }

  /** Guards a route that has just been created or changed, if its app is protected. */
  routeWritten(route: Route, writer: Writer, { isNew }: { readonly isNew: boolean }): void {
    const { appId } = route;
    const app = this.#app(appId);
    if (app === undefined && isNew) this.#reopenIfNew(route);
    const rules = this.#rulesOf(appId, app?.settings);
    if (rules.length === 0 || appId.includes("/")) return;
    // Public apps gain deny lists while they serve. A guard for those would only interrupt a running app on
    // an edge that receives another machine first.
    const strict = withoutDenyLists(rules);
    const prefix = `${GUARD_PREFIX}${appId}/machines/`;
    const skipsDenyLists =
      route.kind === "machines" &&
      strict.length < rules.length &&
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
      if (!after.has(name)) this.#prepare(DELETE_OF_SERVICE).run(rangeOf(machine), `@${name}`);
    const changed = [...after.keys()].filter((name) => before.get(name) !== after.get(name));
    if (changed.length === 0 || machine.appId.includes("/")) return;
    const rules = this.#rulesOf(machine.appId, this.#app(machine.appId)?.settings);
    for (const rule of withoutDenyLists(rules)) {
      const first = guardToId(machine, rule);
      const isFirst = this.#app(first) === undefined;
      for (const id of isFirst ? [first] : changed.map((name) => `${first}@${name}`))
        this.#replaceRow({ ...this.#rowOf(machine, rule), id }, writer);
    }
  }

  routeRemoved(route: Route): void {
    this.#prepare(DELETE_RANGE).run(rangeOf(route));
  }

  /**
   * Releases the rules that SQL has removed since the last sweep. Call it before a write of the app, which
   * would otherwise pass for one that has never seen them. Returns the rules that the write may remove.
   */
  releaseRemoved(appId: string, seenRules: readonly string[]): readonly string[] {
    const app = this.#factsOf(appId);
    for (const rule of new Set(this.#records.rulesById(appId).values())) {
      if (this.#isLacking(app, rule) && this.#records.verdictOf(appId, rule) === "removed")
        this.#remove(ruleRowId(appId, "added", rule));
    }
    const hasLostBlocks =
      this.#records.verdictOf(appId, "routes") !== null && this.#isLacking(app, "routes");
    // A writer that knows only the winner's routing rules has not seen the blocking ones.
    return hasLostBlocks && !seenRules.includes(BLOCKING_ROUTES)
      ? seenRules.filter((rule) => rule !== "routes")
      : seenRules;
  }

  /** Records the rules that an app's `settings` column has gained, and unguards those that the writer removes. */
  appWritten(
    appId: string,
    { before, after }: Record<"before" | "after", unknown>,
    writer: Writer,
  ): void {
    if (appId.includes("/")) return;
    const isRemoved = (rule: string): boolean =>
      writer.seenRules?.includes(rule) !== false && missingRules([rule], after).length > 0;
    for (const [id, rule] of this.#records.rulesById(appId)) if (isRemoved(rule)) this.#remove(id);
    const prefix = `${GUARD_PREFIX}${appId}/`;
    const range = [prefix, endOf(prefix)];
    for (const settings of this.#prepare(DISTINCT_COLUMNS).pluck().all(range)) {
      if (guardedRulesOf(settings).some((rule) => rule !== BLOCKING_ROUTES && isRemoved(rule)))
        this.#prepare(DELETE_BY_COLUMN).run(range, settings);
    }
    if (before === after && writer.hasBlockingRoutes !== false) return;
    // Publishing unchanged routing rules confirms the removal of the blocking ones.
    for (const rule of before === after ? ["routes"] : guardedRulesOf(after))
      this.#record(appId, rule, before, writer);
  }

  /** Writes the record of a rule that an app's changed settings have. */
  #record(appId: string, rule: string, before: unknown, writer: Writer): void {
    const id = ruleRowId(appId, "added", rule);
    const blocks = rule === "routes" ? writer.hasBlockingRoutes : undefined;
    if (blocks === false && writer.seenRules?.includes(rule) !== false) return this.#remove(id);
    if (blocks !== undefined) this.#records.requireBlocks(appId, !blocks);
    if (blocks === false) return;
    const isNew =
      missingRules([rule], before).length > 0 || (blocks && this.#app(id) === undefined);
    if (!isNew) return this.#records.touch(appId, rule);
    // Public apps gain deny lists while they serve, and must not be interrupted for them.
    const closes = !DENY_LISTS.includes(rule) || this.#countRoutes(appId) === 0;
    this.#replaceRow(this.#records.recordOf(appId, rule, { closes }), writer);
  }

  /** Replaces the records of an app with the guards of its deletion. */
  appDeleted(appId: string, column: unknown, writer: Writer): void {
    const rules = this.#rulesOf(appId, column);
    for (const id of this.#records.rulesById(appId).keys()) this.#remove(id);
    this.appRemoved(appId, guardColumn(rules), writer);
  }

  /** Closes a protected app that has just been deleted, because edges may still have its routes. */
  appRemoved(appId: string, column: unknown, writer: Writer): void {
    const rules = guardedRulesOf(column);
    if (rules.length === 0 || appId.includes("/")) return;
    // Replace the guards of an earlier deletion, so that the retention period starts again.
    this.#prepare(DELETE_RANGE).run(rangeOf(deletionOf(appId)));
    this.#put(deletionOf(appId), rules, writer);
  }

  /** Returns whether the guard of an app's deletion still exists. */
  wasDeleted(appId: string): boolean {
    return this.#prepare(ANY_IN_RANGE).get(rangeOf(deletionOf(appId))) !== undefined;
  }

  /**
   * Checks the next page of guards. Obsolete ones remain after changes by SQL, by an older version, or by two
   * hosts concurrently. Does not require a transaction.
   */
  findObsolete(writer: Writer): Obsolete[] {
    const rows = this.#prepare(PAGE).all(this.#sweptId, endOf(GUARD_PREFIX)) as GuardRow[];
    this.#sweptId = rows[PAGE_ROWS - 1]?.id ?? GUARD_PREFIX;
    let last: AppFacts | undefined;
    return rows.flatMap((row) => {
      const guard = idToGuard(row.id);
      if (guard === null || guard.kind === "regions") return [];
      if (last?.id !== guard.appId) last = this.#factsOf(guard.appId);
      if (!isRuleRow(guard)) return this.#checkGuard({ ...row, guard }, last, writer) ?? [];
      if (this.#lostIds.size < LOST_RULES_MAX && this.#lossOf(row, last, writer) !== null)
        this.#lostIds.add(row.id);
      return this.#checkRuleRow(row, last, writer) ?? [];
    });
  }

  /** Returns the lost rules that `findObsolete` has come across, and that are still lost. */
  lostRules(time: Pick<Writer, "nowMs">): LostRule[] {
    return [...this.#lostIds].flatMap((id) => {
      const row = this.#app(id);
      const loss = row && this.#lossOf(row, this.#factsOf(idToGuard(id)?.appId ?? ""), time);
      if (!loss) this.#lostIds.delete(id);
      return loss ?? [];
    });
  }

  #lossOf(row: GuardRow, app: AppFacts, time: Pick<Writer, "nowMs">): LostRule | null {
    if (!this.#isLacking(app, ruleOf(row.id))) return null;
    const loss = this.#records.lossOf(app.id, row.id, app.row?.node_id ?? "");
    return loss?.isClosed === false && isOld(row, time) ? null : loss;
  }

  #isLacking({ id, row, isLackingByRule }: AppFacts, rule: string): boolean {
    return isLackingByRule.getOrInsertComputed(
      rule,
      () =>
        missingRules([rule], row?.settings).length > 0 ||
        (rule === "routes" && this.#records.lacksBlocks(id)),
    );
  }

  #factsOf(appId: string): AppFacts {
    return { id: appId, row: this.#app(appId), isLackingByRule: new Map() };
  }

  /** Checks the guard of a route or of a deletion. */
  #checkGuard(row: GuardRow & { guard: Guard }, app: AppFacts, writer: Writer): Obsolete | null {
    const { id, guard } = row;
    // Any other host may have an older row of the app than the guard's writer had.
    if (row.node_id !== writer.nodeId && app.row?.node_id !== writer.nodeId) return null;
    const isUnused =
      guard.kind === "hostnames" || guard.kind === "machines"
        ? this.#prepare(APP_OF[guard.kind]).pluck().get(guard.id) !== app.id
        : isOld(row, writer) && (app.row !== undefined || this.#countRoutes(app.id) === 0);
    if (isUnused) return { id, replacement: null };
    const rule = guardedRulesOf(row.settings).find((one) => this.#isLacking(app, one));
    if (app.row === undefined || rule === undefined) return null;
    const verdict = this.#records.verdictOf(app.id, rule);
    if (verdict !== null) return verdict === "removed" ? { id, replacement: null } : null;
    const cl = this.#records.causalLengthOf(app.id, rule);
    // The record has yet to arrive. The guard's writer has had it, and can only have collected its tombstone.
    if (cl < Number(row.name) && row.node_id !== writer.nodeId) return null;
    // Routing rules without a record only choose a backend.
    return { id, replacement: cl === 0 && rule !== "routes" ? noteOf(app.id, rule) : null };
  }

  /** Checks a record or a note. Any host releases a record, because the clocks show whether that host lags. */
  #checkRuleRow(row: GuardRow, app: AppFacts, writer: Writer): Obsolete | null {
    const { id } = row;
    const rule = ruleOf(id);
    if (id !== ruleRowId(app.id, "added", rule))
      return isOld(row, writer) ? { id, replacement: null } : null;
    const verdict = this.#isLacking(app, rule) ? this.#records.verdictOf(app.id, rule) : null;
    if (verdict === "removed") return { id, replacement: app.row ? noteOf(app.id, rule) : null };
    // Other hosts would wait forever for the write that the record refers to.
    if (verdict === "withdrawn")
      return {
        id,
        replacement: this.#records.recordOf(app.id, rule, { closes: row.settings !== null }),
      };
    const isRequired = rule === "routes" && this.#records.lacksBlocks(app.id);
    if (rule === "routes" && verdict !== "pending" && row.settings === routesGuardOf(!isRequired))
      return { id, replacement: null, blocks: { appId: app.id, isRequired } };
    const isDeleted = verdict === "unseen" && app.row === undefined && isOld(row, writer);
    return isDeleted && this.#countRoutes(app.id) === 0 ? { id, replacement: null } : null;
  }

  hasAny(): boolean {
    return this.#prepare(ANY_IN_RANGE).get(GUARD_PREFIX, endOf(GUARD_PREFIX)) !== undefined;
  }

  removeObsolete(rows: readonly Obsolete[], writer: Writer): void {
    const replacements = new Map<string, HiddenRow>();
    for (const { id, replacement, blocks } of rows) {
      if (blocks === undefined) this.#remove(id);
      else this.#records.requireBlocks(blocks.appId, blocks.isRequired);
      if (replacement !== null) replacements.set(replacement.id, replacement);
    }
    for (const row of replacements.values()) this.#replaceRow(row, writer);
  }

  /** Returns the rules in an app's `settings` column, and those for whose lack a record closes the app. */
  #rulesOf(appId: string, column: unknown): string[] {
    const records = this.#records.rulesById(appId).keys();
    const columns = [column, ...records.map((id) => this.#app(id)?.settings)];
    const rules = columns.flatMap((one) => guardedRulesOf(one));
    return [...new Set(rules.map((rule) => (rule === BLOCKING_ROUTES ? "routes" : rule)))];
  }

  #remove(id: string): void {
    this.#rows.delete("apps", [id]);
  }

  /** The first route of a deleted app that had none left starts a new app with the same ID. */
  #reopenIfNew({ appId }: Route): void {
    if (this.wasDeleted(appId) && this.#countRoutes(appId) === 1)
      this.#prepare(DELETE_RANGE).run(rangeOf(deletionOf(appId)));
  }

  #put(guard: Guard, rules: readonly string[], writer: Writer): void {
    for (const rule of rules) this.#putRow(this.#rowOf(guard, rule), writer);
  }

  #rowOf(guard: Guard, rule: string): HiddenRow {
    const cl = this.#records.causalLengthOf(guard.appId, rule);
    const name = isLive(cl) ? String(cl) : "";
    return { id: guardToId(guard, rule), name, settings: guardColumn([rule]) };
  }

  #putRow({ id, name, settings }: HiddenRow, writer: Writer): void {
    const values = { node_id: isRuleRow(idToGuard(id)) ? "" : writer.nodeId, name, settings };
    this.#rows.put({ table: "apps", key: [id], values, writer });
  }

  /** Writes all columns again. A row that is inserted with the same timestamp would not be replicated. */
  #replaceRow(row: HiddenRow, writer: Writer): void {
    const isSameMs = Number(this.#app(row.id)?.updated_at) === Math.trunc(writer.nowMs);
    this.#remove(row.id);
    this.#putRow(row, isSameMs ? { ...writer, nowMs: writer.nowMs + 1 } : writer);
  }

  #app(id: string): GuardRow | undefined {
    return this.#prepare(`${SELECT} WHERE id = ?`).get(id) as GuardRow | undefined;
  }

  /** Counts an app's hostnames and machines, up to two. */
  #countRoutes(appId: string): number {
    return this.#prepare(TWO_ROUTES).all(appId, appId).length;
  }
}

interface AppFacts {
  readonly id: string;
  readonly row: GuardRow | undefined;
  readonly isLackingByRule: Map<string, boolean>;
}

/** A guard that is dated far in the future was written before a clock was set back. */
function isOld(row: GuardRow, { nowMs }: Pick<Writer, "nowMs">): boolean {
  return Math.abs(nowMs - Number(row.updated_at)) >= DELETED_RETENTION_MS;
}

function withoutDenyLists(rules: readonly string[]): readonly string[] {
  return rules.filter((name) => !DENY_LISTS.includes(name));
}

function deletionOf(appId: string): Guard {
  return { appId, kind: "deleted", id: "" };
}

/** Returns the exclusive bounds of the IDs of a guard's rows. */
function rangeOf(guard: Guard): [string, string] {
  const prefix = guardToId(guard, "");
  return [prefix, endOf(prefix)];
}

/** Returns the first string that sorts after every string with this prefix, which ends in a slash. */
function endOf(prefix: string): string {
  return `${prefix.slice(0, -1)}0`;
}

/** Time for which a deleted app without routes stays closed, so that lagging edges can catch up. */
export const DELETED_RETENTION_MS = 3_600_000;
/** Number of guards that one sweep checks, which takes the store a few milliseconds. */
const PAGE_ROWS = 500;
/** Number of lost rules that are reported at a time. */
const LOST_RULES_MAX = 100;
/** Number of an app's machines that are checked for one without a guard, which bounds a write's cost. */
export const MACHINES_SAMPLED = 32;
const SELECT = "SELECT id, name, settings, node_id, updated_at FROM patina_apps";
const PAGE = `${SELECT} WHERE id > ? AND id < ? ORDER BY id LIMIT ${PAGE_ROWS}`;
const DELETE_RANGE = "DELETE FROM patina_apps WHERE id > ? AND id < ?";
const DELETE_OF_SERVICE = `${DELETE_RANGE} AND id GLOB '*' || ?`;
const ANY_IN_RANGE = "SELECT 1 FROM patina_apps WHERE id > ? AND id < ? LIMIT 1";
const DISTINCT_COLUMNS = "SELECT DISTINCT settings FROM patina_apps WHERE id > ? AND id < ?";
const DELETE_BY_COLUMN = "DELETE FROM patina_apps WHERE id > ? AND id < ? AND settings = ?";
const APP_OF = {
  hostnames: "SELECT app_id FROM patina_hostnames WHERE hostname = ?",
  machines: "SELECT app_id FROM patina_machines WHERE id = ?",
};
const TWO_ROUTES = `SELECT 1 FROM patina_hostnames WHERE app_id = ?
  UNION ALL SELECT 1 FROM patina_machines WHERE app_id = ? LIMIT 2`;
const UNGUARDED_MACHINE = `SELECT 1
  FROM (SELECT id, state FROM patina_machines WHERE app_id = ? AND id <> ? LIMIT ${MACHINES_SAMPLED}) m
  WHERE m.state = 'started' AND NOT EXISTS
    (SELECT 1 FROM patina_apps g WHERE g.id > ? || m.id || '/' AND g.id < ? || m.id || '0') LIMIT 1`;
