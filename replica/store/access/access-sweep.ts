/**
 * Finds the guards and versions that no longer have an effect, one page at a time. They remain after changes by
 * SQL, by an older release, or by two hosts concurrently. It also notes the apps that such changes have left
 * unsettled or closed, for the status.
 *
 * A round of full pages covers all rows at startup, and after more changes than fit in a page. Otherwise a sweep
 * checks the changed apps, those that a guard may be closing, and a small page for the rows that have expired.
 */
import {
  ACCESS_PREFIX,
  appOfVersionRow,
  compareClocks,
  isDeletion,
  type UnsettledAccess,
  versionRowId,
} from "#model/rows/access-versions.ts";
import {
  BLOCKING_ROUTES,
  type Guard,
  GUARD_PREFIX,
  guardedRulesOf,
  idToGuard,
  isRuleRow,
  missingRules,
  ruleRecordId,
} from "#model/rows/route-guards.ts";
import type { AccessHistory } from "./access-history.ts";
import { isGuardAnswered, isVersionedGuard, parseClock } from "./guard-verdicts.ts";
import { planSweep, REPLACED_RETENTION_MS, type VersionPlan } from "./version-plans.ts";
import { ANY_IN_RANGE, rangeOf } from "./access-reader.ts";
import type { AccessWrites } from "./access-writes.ts";
import type { GuardRows } from "../write/guard-rows.ts";
import type { ObjectRows, ObjectWriter as Writer } from "../write/object-rows.ts";

/** An app whose column may not be what edges apply. */
export interface ContestedApp {
  readonly app: string;
  /** The host that owns the app, or "" if the app has no row. */
  readonly owner: string;
  readonly unsettled: UnsettledAccess | null;
  /** The rules that a merge among hosts of 0.8 has dropped. Their records close the app. */
  readonly droppedRules: readonly string[];
}

interface Obsolete {
  readonly guardIds: readonly string[];
  readonly planByApp: ReadonlyMap<string, VersionPlan>;
}

interface GuardRow {
  readonly id: string;
  readonly name: unknown;
  readonly settings: unknown;
  readonly node_id: string;
  readonly updated_at: unknown;
}

export class AccessSweep {
  readonly #rows: ObjectRows;
  readonly #guards: GuardRows;
  readonly #access: AccessWrites;
  /** The ID after which the next sweep continues, by the prefix of the rows. */
  readonly #cursors = new Map<string, string>();
  /** Number of times that each cursor must still reach its end before the round of full pages is complete. */
  readonly #lapsLeft = new Map(PREFIXES.map((prefix) => [prefix, 1]));
  readonly #contested = new Set<string>();
  /** The apps that have a route whose guard names a missing rule. Deleting the route makes that guard obsolete. */
  readonly #closed = new Set<string>();

  constructor(rows: ObjectRows, guards: GuardRows, access: AccessWrites) {
    this.#rows = rows;
    this.#guards = guards;
    this.#access = access;
  }

  /** Whether a sweep can find something that matters to visitors, although no app has changed. */
  get hasWork(): boolean {
    return this.#closed.size + this.#contested.size + this.#lapsLeft.size > 0;
  }

  /** A mirror has none to sweep, because it copies the deletes of its cluster. */
  hasRows(): boolean {
    if (this.#access.reader.isMirror) return false;
    const any = this.#access.reader.prepare(ANY_IN_RANGE);
    return PREFIXES.some((prefix) => any.get(rangeOf(prefix)) !== undefined);
  }

  /** Checks the next page of guards and of versions. Returns null if all are needed. Needs no transaction. */
  findObsolete(writer: Writer, changedApps?: readonly string[]): Obsolete | null {
    const apps = changedApps && new Set([...changedApps, ...this.#closed, ...this.#contested]);
    this.#closed.clear();
    const historyByApp = new Map<string, AccessHistory>();
    const historyOf = (appId: string) =>
      historyByApp.getOrInsertComputed(appId, () => this.#access.reader.history(appId));
    const guardIds = this.#nextRows(GUARD_PREFIX, GUARDS_PER_SWEEP, apps).flatMap((row) => {
      const guard = idToGuard(row.id);
      if (guard === null || guard.kind === "regions") return [];
      const history = historyOf(guard.appId);
      if (guard.kind !== "deleted" && lacksRule(history, row)) {
        if (isRuleRow(guard)) this.#note(guard.appId);
        else this.#closed.add(guard.appId);
      }
      return this.#isObsolete({ ...row, guard }, history, writer) ? row.id : [];
    });
    const planByApp = new Map<string, VersionPlan>();
    const page = this.#nextRows(ACCESS_PREFIX, VERSIONS_PER_SWEEP, apps);
    for (const appId of new Set(page.flatMap(({ id }) => appOfVersionRow(id) ?? []))) {
      const history = historyOf(appId);
      if (history.unsettled !== null) this.#note(appId);
      const newestMs = this.#rows
        .prepare(NEWEST)
        .pluck()
        .get(rangeOf(versionRowId(appId, "")));
      const plan = planSweep(history, {
        isOld: isOlderThan(REPLACED_RETENTION_MS, newestMs, writer),
        hasRoutes: () => this.#guards.countRoutes(appId) > 0,
        hasDeletionGuard: () => this.#guards.wasDeleted(appId),
      });
      if (plan.put.length + plan.remove.length > 0) planByApp.set(appId, plan);
    }
    return guardIds.length + planByApp.size > 0 ? { guardIds, planByApp } : null;
  }

  remove({ guardIds, planByApp }: Obsolete, writer: Writer): void {
    for (const id of guardIds) this.#rows.delete("apps", [id]);
    for (const [appId, plan] of planByApp) this.#access.apply(appId, plan, writer);
  }

  /** Returns the apps that `findObsolete` has found contested, and that still are. */
  contestedApps(): ContestedApp[] {
    return [...this.#contested].flatMap((appId) => {
      const found = this.#describe(appId);
      if (found === null) this.#contested.delete(appId);
      return found ?? [];
    });
  }

  #note(appId: string): void {
    if (this.#contested.size < CONTESTED_MAX) this.#contested.add(appId);
  }

  #describe(app: string): ContestedApp | null {
    const history = this.#access.reader.history(app);
    const { clock } = history.rows;
    const { unsettled } = history;
    const records = this.#rows.prepare(RANGE).all(rangeOf(ruleRecordId(app, ""))) as GuardRow[];
    const droppedRules = records
      .filter(({ name }) => name !== "" && compareClocks(clock, parseClock(String(name))) >= 0)
      .filter(({ name }) => !isGuardAnswered(history, String(name), String(name)))
      .flatMap(({ settings }) => missingRules(guardedRulesOf(settings), history.access))
      .map((rule) => (rule === BLOCKING_ROUTES ? "routes" : rule));
    if (unsettled === null && droppedRules.length === 0) return null;
    return { app, owner: this.#ownerOf(app), unsettled, droppedRules };
  }

  #isObsolete(row: GuardRow & { guard: Guard }, history: AccessHistory, writer: Writer): boolean {
    const { appId, kind, id } = row.guard;
    const { hasRow, clock } = history.rows;
    const name = String(row.name);
    const recordId = ruleRecordId(appId, guardedRulesOf(row.settings)[0] ?? "");
    const isLacking = lacksRule(history, row);
    const record = isLacking ? this.#rows.read("apps", [recordId]) : null;
    if (isLacking && isGuardAnswered(history, name, record && String(record["name"]))) return true;
    const isOld = isOlderThan(DELETED_RETENTION_MS, row.updated_at, writer);
    const isUnreachable = (): boolean => this.#guards.countRoutes(appId) === 0;
    if (isRuleRow(row.guard))
      return isOld && (id === "@removed" || (isDeletion(clock) && isUnreachable()));
    // Any other host may have an older row of the app or of the route than the guard's writer had.
    if (row.node_id !== writer.nodeId && this.#ownerOf(appId) !== writer.nodeId) return false;
    const isUnused =
      kind === "hostnames" || kind === "machines"
        ? this.#rows.prepare(APP_OF[kind]).pluck().get(id) !== appId
        : isOld && (hasRow || isUnreachable());
    if (isUnused) return true;
    if (!hasRow || !isLacking || isVersionedGuard(name) || record !== null) return false;
    // An older release has named the causal length of the rule's record, which may have yet to arrive.
    const [recordLength = 0] = this.#access.reader.column(recordId).clock;
    return recordLength >= Number(name) || row.node_id === writer.nodeId;
  }

  #ownerOf(appId: string): string {
    return (this.#rows.prepare(OWNER).pluck().get(appId) as string | undefined) ?? "";
  }

  /** Returns the rows of `apps` and a small page, or a full page during a round. */
  #nextRows(prefix: string, size: number, apps: ReadonlySet<string> | undefined): GuardRow[] {
    if (apps === undefined) return this.#nextPage(prefix, size);
    const rows: GuardRow[] = [];
    const ofApp = this.#rows.prepare(`${RANGE} LIMIT ${size}`);
    for (const appId of apps) {
      if (rows.length < size)
        rows.push(...(ofApp.all(rangeOf(`${prefix}${appId}/`)) as GuardRow[]));
    }
    // The cursor may already have passed the rows that do not fit.
    if (apps.size > CHANGED_APPS_MAX || rows.length >= size) this.#lapsLeft.set(prefix, 2);
    rows.push(...this.#nextPage(prefix, this.#lapsLeft.has(prefix) ? size : size / AUDIT_DIVISOR));
    return [...new Map(rows.map((row) => [row.id, row])).values()];
  }

  #nextPage(prefix: string, size: number): GuardRow[] {
    const after = this.#cursors.get(prefix) ?? prefix;
    const page = this.#rows.prepare(`${RANGE} ORDER BY id LIMIT ${size}`);
    const rows = page.all(after, rangeOf(prefix)[1]) as GuardRow[];
    this.#cursors.set(prefix, rows[size - 1]?.id ?? prefix);
    const lapsLeft = (this.#lapsLeft.get(prefix) ?? 0) - Number(rows.length < size);
    if (lapsLeft > 0) this.#lapsLeft.set(prefix, lapsLeft);
    else this.#lapsLeft.delete(prefix);
    return rows;
  }
}

/** Returns whether neither an app's column nor any survivor has the rule that a guard names. */
function lacksRule({ access, survivors }: AccessHistory, guard: GuardRow): boolean {
  const rules = guardedRulesOf(guard.settings);
  const candidates = [access, ...survivors.map(({ settings }) => settings)];
  return candidates.every((settings) => missingRules(rules, settings).length > 0);
}

/** A row that is dated far in the future was written before a clock was set back. */
function isOlderThan(ageMs: number, updatedAt: unknown, { nowMs }: Writer): boolean {
  return Math.abs(nowMs - Number(updatedAt)) >= ageMs;
}

/** Time for which a deleted app without routes stays closed, so that lagging edges can catch up. */
export const DELETED_RETENTION_MS = 3_600_000;
/** These numbers of rows take the store a few milliseconds. */
const GUARDS_PER_SWEEP = 500;
const VERSIONS_PER_SWEEP = 250;
const AUDIT_DIVISOR = 25;
/** With more changed apps than this, a sweep starts a round, so the caller may omit the others. */
export const CHANGED_APPS_MAX = 250;
const PREFIXES = [GUARD_PREFIX, ACCESS_PREFIX];
/** Number of contested apps that are reported at a time. */
const CONTESTED_MAX = 100;
const RANGE =
  "SELECT id, name, settings, node_id, updated_at FROM patina_apps WHERE id > ? AND id < ?";
const NEWEST = "SELECT max(updated_at) FROM patina_apps WHERE id > ? AND id < ?";
const OWNER = "SELECT node_id FROM patina_apps WHERE id = ?";
const APP_OF = {
  hostnames: "SELECT app_id FROM patina_hostnames WHERE hostname = ?",
  machines: "SELECT app_id FROM patina_machines WHERE id = ?",
};
