/**
 * Writes and removes the guards of `#model/rows/route-guards.ts`. Writes must run inside the
 * transaction that changes the guarded object. Any host may remove a guard, whichever host wrote it.
 */
import type Database from "better-sqlite3";
import {
  DENY_LISTS,
  type Guard,
  GUARD_PREFIX,
  guardColumn,
  guardedRulesOf,
  guardToId,
  idToGuard,
  missingRules,
} from "#model/rows/route-guards.ts";

interface GuardParts<Writer> {
  readonly prepare: (sql: string) => Database.Statement;
  /** Inserts or updates a row of `apps`. */
  readonly putRow: (id: string, settings: string, writer: Writer) => void;
}

/** A hostname or machine, and the app that it belongs to. */
export type Route = Guard & { readonly kind: "hostnames" | "machines" };

interface WriterIdentity {
  readonly nodeId: string;
  readonly nowMs: number;
}

interface GuardRow {
  readonly id: string;
  readonly settings: unknown;
  readonly node_id: unknown;
  readonly updated_at: unknown;
}

export class GuardRows<Writer extends WriterIdentity> {
  readonly #prepare: GuardParts<Writer>["prepare"];
  readonly #putRow: GuardParts<Writer>["putRow"];
  /** The ID after which the next call to `findObsolete` continues. */
  #sweptId = GUARD_PREFIX;

  constructor({ prepare, putRow }: GuardParts<Writer>) {
    this.#prepare = prepare;
    this.#putRow = putRow;
  }

  /** Guards a route that has just been created or changed, if its app is protected. */
  routeWritten(route: Route, writer: Writer, { isNew }: { readonly isNew: boolean }): void {
    const { appId } = route;
    const app = this.#app(appId);
    if (app === undefined && isNew) return this.#reopenIfNew(route);
    const rules = guardedRulesOf(app?.settings);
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
    for (const rule of withoutDenyLists(guardedRulesOf(this.#app(machine.appId)?.settings))) {
      const first = guardToId(machine, rule);
      const isFirst = this.#app(first) === undefined;
      for (const id of isFirst ? [first] : changed.map((name) => `${first}@${name}`))
        this.#replaceRow(id, guardColumn([rule]), writer);
    }
  }

  routeRemoved(route: Route): void {
    this.#prepare(DELETE_RANGE).run(rangeOf(route));
  }

  /** Removes the guards that name a rule which the app's new `settings` column does not have. */
  appWritten(appId: string, column: string | null): void {
    const prefix = `${GUARD_PREFIX}${appId}/`;
    const range = [prefix, endOf(prefix)];
    for (const settings of this.#prepare(DISTINCT_COLUMNS).pluck().all(range)) {
      if (missingRules(guardedRulesOf(settings), column).length > 0)
        this.#prepare(DELETE_BY_COLUMN).run(range, settings);
    }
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
   * Checks the next page of guards and returns the IDs of the obsolete ones. These remain after changes
   * by SQL, by an older version, or by two hosts concurrently. Does not require a transaction.
   */
  findObsolete(writer: WriterIdentity): string[] {
    const obsolete: string[] = [];
    const rows = this.#prepare(PAGE).all(this.#sweptId, endOf(GUARD_PREFIX)) as GuardRow[];
    this.#sweptId = rows[PAGE_ROWS - 1]?.id ?? GUARD_PREFIX;
    const rulesByColumn = new Map<unknown, readonly string[]>();
    let last: AppFacts | undefined;
    for (const row of rows) {
      const guard = idToGuard(row.id);
      if (guard === null || guard.kind === "regions") continue;
      if (last?.id !== guard.appId)
        last = { id: guard.appId, row: this.#app(guard.appId), isLackingByColumn: new Map() };
      const app = last.row;
      // Any other host may have an older row of the app than the guard's writer had.
      if (row.node_id !== writer.nodeId && app?.node_id !== writer.nodeId) continue;
      const rules = rulesByColumn.getOrInsertComputed(row.settings, guardedRulesOf);
      const isLacking = last.isLackingByColumn.getOrInsertComputed(
        row.settings,
        () => app !== undefined && missingRules(rules, app.settings).length > 0,
      );
      // A guard that is dated far in the future was written before a clock was set back.
      const isOld = Math.abs(writer.nowMs - Number(row.updated_at)) >= DELETED_RETENTION_MS;
      const isUnused =
        guard.kind === "deleted"
          ? isOld && (app !== undefined || this.#countRoutes(guard.appId) === 0)
          : this.#prepare(APP_OF[guard.kind]).pluck().get(guard.id) !== guard.appId;
      if (isLacking || isUnused) obsolete.push(row.id);
    }
    return obsolete;
  }

  hasAny(): boolean {
    return this.#prepare(ANY_IN_RANGE).get(GUARD_PREFIX, endOf(GUARD_PREFIX)) !== undefined;
  }

  remove(ids: readonly string[]): void {
    for (const id of ids) this.#prepare(DELETE).run(id);
  }

  /** The first route of a deleted app that had none left starts a new app with the same ID. */
  #reopenIfNew({ appId }: Route): void {
    if (this.wasDeleted(appId) && this.#countRoutes(appId) === 1)
      this.#prepare(DELETE_RANGE).run(rangeOf(deletionOf(appId)));
  }

  #put(guard: Guard, rules: readonly string[], writer: Writer): void {
    for (const rule of rules) this.#putRow(guardToId(guard, rule), guardColumn([rule]), writer);
  }

  /** Writes all columns again. A row that is inserted with the same timestamp would not be replicated. */
  #replaceRow(id: string, column: string, writer: Writer): void {
    const isSameMs = Number(this.#app(id)?.updated_at) === Math.trunc(writer.nowMs);
    this.remove([id]);
    this.#putRow(id, column, isSameMs ? { ...writer, nowMs: writer.nowMs + 1 } : writer);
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
  /** Whether the app's row lacks a rule, by the `settings` column of the guard that names the rule. */
  readonly isLackingByColumn: Map<unknown, boolean>;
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
/** Number of an app's machines that are checked for one without a guard, which bounds a write's cost. */
export const MACHINES_SAMPLED = 32;
const SELECT = "SELECT id, settings, node_id, updated_at FROM patina_apps";
const PAGE = `${SELECT} WHERE id > ? AND id < ? ORDER BY id LIMIT ${PAGE_ROWS}`;
const DELETE = "DELETE FROM patina_apps WHERE id = ?";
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
