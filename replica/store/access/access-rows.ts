/**
 * Prepares the rows of `apps` for routing, in the change stream and in table snapshots. It attaches the survivors
 * to each unsettled app, omits the rows of versions, and removes the guards that no longer apply.
 */
import {
  ACCESS_PREFIX,
  appOfVersionRow,
  digestOfVersion,
  versionRowId,
} from "#model/rows/access-versions.ts";
import { accessSettingsOf } from "#model/settings/access-settings.ts";
import { appOfRow } from "#model/rows/app-rows.ts";
import {
  GUARD_PREFIX,
  guardColumn,
  guardedRulesOf,
  idToGuard,
  missingRules,
  ruleRecordId,
} from "#model/rows/route-guards.ts";
import { type AccessHistory, digestOf } from "./access-history.ts";
import { isGuardAnswered } from "./guard-verdicts.ts";
import type { RowChange } from "../../types.ts";
import { type AccessReader, rangeOf } from "./access-reader.ts";

/** Caches what it reads, so use one instance only while the database does not change. */
export class AccessRows {
  readonly #reader: AccessReader;
  /** With `isBulk`, the ID of each app's only version row, or "" if it has several. Otherwise null. */
  readonly #soleVersions: Map<string, string> | null = null;
  #last: { readonly appId: string; readonly history: AccessHistory } | undefined;

  /** With `isBulk`, one scan replaces a lookup for each app. */
  constructor(reader: AccessReader, { isBulk = false } = {}) {
    this.#reader = reader;
    if (!isBulk) return;
    const sole = (this.#soleVersions = new Map<string, string>());
    for (const id of reader.prepare(IDS).pluck().iterate(rangeOf(ACCESS_PREFIX))) {
      const appId = appOfVersionRow(String(id)) ?? "";
      sole.set(appId, sole.has(appId) ? "" : String(id).slice(versionRowId(appId, "").length));
    }
  }

  /** Returns the cr-sqlite keys of the rows of `apps` whose meaning these changes may have altered. */
  dependents(changes: readonly RowChange[]): bigint[] {
    const keys: bigint[] = [];
    const ids = changes.flatMap(({ table, key }) => (table === "apps" ? String(key[0]) : []));
    const reader = this.#reader;
    for (const appId of new Set(ids.flatMap((id) => appOfRow(id) ?? appOfVersionRow(id) ?? []))) {
      const guards = rangeOf(`${GUARD_PREFIX}${appId}/`);
      if (!this.#hasVersions(appId) && reader.prepare(ANY_GUARD).get(guards) === undefined)
        continue;
      const history = this.#historyOf(appId);
      // A guard has no effect while all candidates have its rule, and an app can have thousands of those.
      const met = guardedRulesOf(history.rows.column).filter((rule) => !mayLack(history, [rule]));
      const columns = JSON.stringify(met.map((rule) => guardColumn([rule])));
      keys.push(...(reader.prepare(KEY).pluck().all(appId) as bigint[]));
      for (const key of reader.prepare(OTHER_GUARDS).pluck().all(guards, columns))
        keys.push(key as bigint);
    }
    // A removed guard must not precede the survivors that have its rule.
    for (const appId of new Set(ids.flatMap((id) => idToGuard(id)?.appId ?? [])))
      if (this.#hasVersions(appId) && this.#historyOf(appId).unsettled !== null)
        keys.push(...(reader.prepare(KEY).pluck().all(appId) as bigint[]));
    return keys;
  }

  /** Call it after the owner rule has been applied. */
  prepare(changes: RowChange[]): RowChange[] {
    if (!changes.some(({ table }) => table === "apps")) return changes;
    return changes.flatMap((change) => {
      const id = change.key[0];
      if (change.table !== "apps" || typeof id !== "string") return change;
      if (!id.includes("/"))
        return change.refusal === undefined ? this.#attach(change, id) : change;
      if (!id.startsWith(ACCESS_PREFIX))
        return this.#isVoidGuard(id, change.row) ? { ...change, row: null } : change;
      // No other change stands for an app that has no row.
      const appId = appOfVersionRow(id);
      if (appId === null || this.#reader.prepare(NAME).get(appId) !== undefined) return [];
      const app = this.#attach({ ...change, key: [appId], row: null }, appId);
      return app.unsettled === undefined && change.row !== null ? [] : app;
    });
  }

  #attach(change: RowChange, appId: string): RowChange {
    if (!this.#hasVersions(appId) || this.#isEvidentlySettled(appId, change.row?.["settings"]))
      return change;
    const { unsettled } = this.#historyOf(appId);
    return unsettled === null ? change : { ...change, unsettled };
  }

  #isVoidGuard(id: string, row: RowChange["row"]): boolean {
    const guard = row === null ? null : idToGuard(id);
    if (guard === null || guard.kind === "regions") return false;
    const rules = guardedRulesOf(row?.["settings"]);
    const column = this.#soleVersions && this.#reader.prepare(SETTINGS).pluck().get(guard.appId);
    if (missingRules(rules, column).length === 0 && this.#isEvidentlySettled(guard.appId, column))
      return false;
    const history = this.#historyOf(guard.appId);
    if (!mayLack(history, rules)) return false;
    const nameOf = (rowId: string) => this.#reader.prepare(NAME).pluck().get(rowId);
    const record = nameOf(ruleRecordId(guard.appId, rules[0] ?? ""));
    return isGuardAnswered(history, String(nameOf(id)), typeof record === "string" ? record : null);
  }

  /** Saves a snapshot from reading the versions and clocks of most apps. */
  #isEvidentlySettled(appId: string, column: unknown): boolean {
    if (this.#soleVersions === null || typeof column !== "string") return false;
    const id = this.#soleVersions.get(appId);
    return id === undefined || digestOfVersion(id) === digestOf(accessSettingsOf(column));
  }

  #hasVersions(appId: string): boolean {
    return this.#soleVersions?.has(appId) ?? this.#reader.hasVersions(appId);
  }

  #historyOf(appId: string): AccessHistory {
    if (this.#last?.appId !== appId) this.#last = { appId, history: this.#reader.history(appId) };
    return this.#last.history;
  }
}

/** Returns whether the settings that apply to an app may lack one of these rules. */
function mayLack({ access, survivors }: AccessHistory, rules: readonly string[]): boolean {
  const candidates = new Set([access, ...survivors.map(({ settings }) => settings)]);
  return candidates.values().some((settings) => missingRules(rules, settings).length > 0);
}

const IDS = "SELECT id FROM $apps WHERE id > ? AND id < ?";
const ANY_GUARD = `${IDS} LIMIT 1`;
const NAME = "SELECT name FROM $apps WHERE id = ?";
const SETTINGS = "SELECT settings FROM $apps WHERE id = ?";
const KEY = "SELECT __crsql_key FROM $apps__crsql_pks WHERE id = ?";
/** The unary plus lets SQLite use the index of cr-sqlite's keys, whose column has no affinity. */
const OTHER_GUARDS = `SELECT p.__crsql_key FROM $apps t CROSS JOIN $apps__crsql_pks p ON p.id = +t.id
  WHERE t.id > ? AND t.id < ? AND t.settings NOT IN (SELECT value FROM json_each(?))`;
