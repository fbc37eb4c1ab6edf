/**
 * Stores apps and their routes in routing table memory, and tracks which apps are dirty (need their
 * lists of candidate upstreams rebuilt).
 */
import { LONG_ROW_KEY } from "#model/settings/long-settings.ts";
import {
  type Guard,
  GUARD_PREFIX,
  guardColumn,
  idToGuard,
  missingRules,
} from "#model/rows/route-guards.ts";
import { isSuspension, SUSPENDED_RULE, suspendedColumn } from "#model/rows/suspensions.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import { GuardCounts, type StoredColumn } from "./app-guards.ts";
import type { AppRow } from "../table-rows.ts";
import { DIRTY_BITS } from "./dirty-apps.ts";
import { APP, APP_DETAILS, appOfRoute, detailOf, DIRTY, OF_SECOND } from "../memory/layout.ts";
import type { Names } from "../memory/names.ts";
import { ServiceRoutes } from "./service-routes.ts";
import { freeSettings, writeSettings, SettingsCache } from "./settings-records.ts";
import { ROOT, type TableMemory } from "../memory/table-memory.ts";
import { TextIndex } from "../memory/text-index.ts";
import { readText, startsWith } from "../memory/texts.ts";

export class Apps {
  readonly routes: ServiceRoutes;
  readonly #memory: TableMemory;
  readonly #names: Names;
  readonly #index: TextIndex;
  readonly #region: string;
  readonly #ruleTargets = new SettingsCache(hasRuleSettings);
  readonly #guards = new GuardCounts();
  readonly #deletions = new GuardCounts();
  #dirty: number[] = [];

  constructor(memory: TableMemory, names: Names, region: string) {
    this.#region = region.toLowerCase();
    this.#memory = memory;
    this.#names = names;
    this.routes = new ServiceRoutes(memory, names);
    this.#index = new TextIndex(memory, ROOT.apps, APP.text);
  }

  /** Number of apps that any row refers to. */
  get size(): number {
    return this.#index.size;
  }

  /** Returns the offset of an app's record, or 0 if no row refers to the app. */
  find(id: string): number {
    return this.#index.find(id);
  }

  /**
   * Finds or creates an app's record. A new record is marked dirty, so that it is removed again if
   * it stays unused.
   */
  need(id: string): number {
    const known = this.#index.find(id);
    if (known !== 0) return known;
    const app = this.#index.create();
    this.#index.add(app);
    this.touch(app);
    return app;
  }

  /**
   * Returns the offset of an app's `APP_DETAILS` record, creating it if needed. The record is freed
   * once none of its fields is set.
   */
  needDetails(app: number): number {
    const { words } = this.#memory;
    if (words[app + APP.details] === 0) {
      const details = this.#memory.allocate(APP_DETAILS.words);
      words.fill(0, details, details + APP_DETAILS.words);
      Atomics.store(words, app + APP.details, details);
      this.touch(app);
    }
    return words[app + APP.details] as number;
  }

  id(app: number): string {
    return readText(this.#memory, app + APP.text);
  }

  /** Yields all app records in no particular order. */
  all(): Generator<number> {
    return this.#index.records();
  }

  /** Yields all records while the routing table keeps changing. See `TextIndex.scan`. */
  scan(): Generator<number> {
    return this.#index.scan();
  }

  /** Returns the access rules that an app's guards name, in either change stream. */
  guardedRules(appId: string): readonly string[] {
    return this.#rulesOf(appId, { column: "", isRegional: false });
  }

  /** Returns whether an app is closed because it was deleted while it had access rules. */
  isDeleted(appId: string): boolean {
    const rules = this.#deletions.rulesOf(appId, { isRegional: false });
    return rules.length > 0 && !this.hasRow(this.find(appId));
  }

  /** Returns whether any hostname leads to the app. */
  hasHostnames(app: number): boolean {
    let has = (this.#memory.words[app + APP.state] as number) >= ONE_HOSTNAME;
    const { routes } = this;
    for (let route = routes.first(app); route !== 0 && !has; route = routes.next(route))
      has = routes.hostnameCount(route) > 0;
    return has;
  }

  /** Call it when an app has got its first machine, or has lost its last one. */
  machinesChanged(app: number): void {
    if (!this.hasRow(app) || this.#isRegional(app)) return;
    const id = this.id(app);
    if (this.#deletions.rulesOf(id, { isRegional: true }).length === 0) return;
    const stored = this.#stored(app);
    this.#memory.withReserve(() => this.#publish(app, stored.column, this.#rulesOf(id, stored)));
  }

  /**
   * Returns the rules that an app with this row must have. If the global cluster has settings for a deleted app,
   * another region defines it, so the deletion closes only the machines that are left in the deleting region.
   */
  #rulesOf(appId: string, { column, isRegional }: StoredColumn): readonly string[] {
    const rules = this.#guards.rulesOf(appId, { isRegional });
    const isReplaced = !isRegional && column !== "";
    const deleted = this.#deletions.rulesOf(appId, { isRegional: isRegional || isReplaced });
    if (deleted.length === 0) return rules;
    if (isReplaced && detailOf(this.#memory.words, this.find(appId), APP_DETAILS.machines) === 0)
      return rules;
    return [...new Set([...rules, ...deleted])].toSorted();
  }

  #countsOf({ kind }: Guard): GuardCounts {
    return kind === "deleted" ? this.#deletions : this.#guards;
  }

  /** Returns how many of an app's candidate upstreams need rebuilding, as a `DIRTY` level. */
  dirtyOf(app: number): number {
    return (this.#memory.words[app + APP.state] as number) & DIRTY_BITS;
  }

  /** Marks an app's candidate upstreams for rebuilding. By default, all of them are rebuilt. */
  touch(app: number, dirty: number = DIRTY.all): void {
    const before = this.dirtyOf(app);
    if (before === DIRTY.nothing) this.#dirty.push(app);
    if (before < dirty) this.#setDirty(app, dirty);
  }

  #setDirty(app: number, dirty: number): void {
    const { words } = this.#memory;
    const others = (words[app + APP.state] as number) & ~DIRTY_BITS;
    Atomics.store(words, app + APP.state, others | dirty);
  }

  /**
   * Returns and clears the list of apps whose candidates need rebuilding. The caller must call
   * `settle` or `postpone` for each one.
   */
  takeDirty(): readonly number[] {
    const dirty = this.#dirty;
    this.#dirty = [];
    return dirty;
  }

  /** Keeps an app dirty after a failed rebuild, so that the next batch retries it. */
  postpone(app: number): void {
    this.#setDirty(app, DIRTY.all);
    this.#dirty.push(app);
  }

  /** Marks an app as clean after a rebuild, and removes it if no row refers to it. */
  settle(app: number): void {
    const { words } = this.#memory;
    this.#setDirty(app, DIRTY.nothing);
    const hasMachines = detailOf(words, app, APP_DETAILS.machines) !== 0;
    const isClosed = detailOf(words, app, APP_DETAILS.settings) !== 0;
    if (hasMachines || isClosed || this.hasRow(app) || this.routes.first(app) !== 0) return;
    const details = Atomics.exchange(words, app + APP.details, 0);
    if (details !== 0) this.#memory.free(details, APP_DETAILS.words);
    if (words[app + APP.state] === 0 && words[app + APP.regions] === 0) this.#index.remove(app);
  }

  /** Returns whether the app has an `apps` row with a default service or settings. */
  hasRow(app: number): boolean {
    const { words } = this.#memory;
    return this.defaultService(app) !== 0 || detailOf(words, app, APP_DETAILS.column) !== 0;
  }

  /**
   * Returns the offset of the word that records which change stream delivered the app's row, or 0
   * if it has no row.
   */
  linkOf(app: number): number {
    return this.hasRow(app) ? this.needDetails(app) + APP_DETAILS.link : 0;
  }

  /**
   * Returns the string pool offset of the name of the app's default service, or 0 if it has none.
   */
  defaultService(app: number): number {
    return detailOf(this.#memory.words, app, APP_DETAILS.service);
  }

  /** Returns the app's row, with empty strings if it has none. */
  row(app: number): AppRow {
    return {
      defaultService: this.#names.text(this.defaultService(app)),
      settings: this.#names.text(detailOf(this.#memory.words, app, APP_DETAILS.column)),
    };
  }

  /** Applies an `apps` row. A null row is a deletion. */
  set(id: string, row: AppRow | null, tag: number): void {
    const { defaultService: service, settings } = row ?? NO_ROW;
    const isEmpty = service === "" && settings === "";
    const app = isEmpty ? this.find(id) : this.need(id);
    if (isEmpty && !this.hasRow(app)) return;
    const { words } = this.#memory;
    const details = this.needDetails(app);
    const isRegional = !isEmpty && (tag & OF_SECOND) === 0;
    this.#setSettings(id, app, { column: settings, isRegional });
    words[details + APP_DETAILS.link] = tag;
    const before = words[details + APP_DETAILS.service] as number;
    const after = this.#names.intern(service);
    this.#names.release(before);
    if (before === after) return;
    Atomics.store(words, details + APP_DETAILS.service, after);
    this.touch(app);
  }

  /** Stores the `settings` column of an app or a guard. */
  #setSettings(id: string, app: number, after: StoredColumn): void {
    const { words } = this.#memory;
    const at = this.needDetails(app) + APP_DETAILS.column;
    const nameBefore = words[at] as number;
    const isSame = nameBefore === this.#names.find(after.column);
    if (isSame && this.#isRegional(app) === after.isRegional) return;
    const guard = this.#guardOf(id);
    const rules = this.#rulesOf(id, after);
    if (
      isSame &&
      guard === null &&
      rules.join() === this.#rulesOf(id, { ...after, isRegional: !after.isRegional }).join()
    )
      return;
    const name = this.#names.intern(after.column);
    try {
      if (guard === null) this.#publish(app, after.column, rules);
      else this.#replaceGuard(guard, counted(guard, this.#stored(app)), counted(guard, after));
    } catch (error) {
      this.#names.release(name);
      throw error;
    }
    Atomics.store(words, at, name);
    this.#names.release(nameBefore);
    this.touch(app);
  }

  /** Ignores this region's own guard, which lags behind the row that it is derived from. */
  #guardOf(id: string): Guard | null {
    const guard = idToGuard(id);
    return guard?.kind === "regions" && guard.id === this.#region ? null : guard;
  }

  /** Replaces one guard of an app. */
  #replaceGuard(guard: Guard, before: StoredColumn, after: StoredColumn): void {
    const { appId } = guard;
    const guards = this.#countsOf(guard);
    const stored = this.#stored(this.find(appId));
    const rulesBefore = this.#rulesOf(appId, stored).join();
    guards.add(appId, after, 1);
    guards.add(appId, before, -1);
    const rules = this.#rulesOf(appId, stored);
    if (rules.join() === rulesBefore) return;
    try {
      this.#memory.withReserve(() => {
        const app = this.need(appId);
        this.#publish(app, this.row(app).settings, rules);
        this.touch(app);
        const { words } = this.#memory;
        if (isSuspension(guard) && after.column !== "")
          Atomics.store(words, ROOT.suspensionSerial, words[ROOT.settingsSerial] as number);
      });
    } catch (error) {
      guards.add(appId, before, 1);
      guards.add(appId, after, -1);
      throw error;
    }
  }

  #stored(app: number): StoredColumn {
    return { column: this.row(app).settings, isRegional: this.#isRegional(app) };
  }

  /** Returns whether an app has a row from the first change stream. */
  #isRegional(app: number): boolean {
    const tag = detailOf(this.#memory.words, app, APP_DETAILS.link);
    return this.hasRow(app) && (tag & OF_SECOND) === 0;
  }

  /** Gives requests an app's settings, or settings that deny them if a required rule is missing. */
  #publish(app: number, column: string, requiredRules: readonly string[]): void {
    const at = this.needDetails(app) + APP_DETAILS.settings;
    const missing = missingRules(requiredRules, column);
    const guarded = missing.length > 0 ? guardColumn(missing) : column;
    const isSuspended = requiredRules.includes(SUSPENDED_RULE);
    const record = writeSettings(this.#memory, isSuspended ? suspendedColumn(column) : guarded);
    freeSettings(this.#memory, Atomics.exchange(this.#memory.words, at, record));
  }

  /** Counts the guards of a routing table that was loaded from a memory image. Call it before any change. */
  restore(): void {
    for (const app of this.all()) {
      if (!startsWith(this.#memory, app + APP.text, GUARD_PREFIX)) continue;
      if (detailOf(this.#memory.words, app, APP_DETAILS.column) === 0) continue;
      const guard = this.#guardOf(this.id(app));
      if (guard !== null)
        this.#countsOf(guard).add(guard.appId, counted(guard, this.#stored(app)), 1);
    }
  }

  /**
   * Returns the route to an app's service and increments its hostname count. An empty `service`
   * selects the app's default route.
   */
  acquireRoute(app: number, service: string): number {
    const { words } = this.#memory;
    if (service === "") {
      Atomics.store(words, app + APP.state, (words[app + APP.state] as number) + ONE_HOSTNAME);
      return app;
    }
    this.needDetails(app);
    const route = this.routes.need(app, service);
    if (this.routes.countHostname(route, 1) === 1) this.touch(app);
    return route;
  }

  /**
   * Returns whether each service of the app needs its own list of candidates, because a rule may name it.
   * This only saves memory. `mayRoute` decides which rules may use those lists.
   */
  isRuleTarget(app: number): boolean {
    const record = detailOf(this.#memory.words, app, APP_DETAILS.settings);
    return record !== 0 && this.#ruleTargets.read(this.#memory, record);
  }

  /**
   * Decrements a route's hostname count. An unused route loses its candidates at the app's next
   * rebuild.
   */
  releaseRoute(route: number): void {
    const { words } = this.#memory;
    const app = appOfRoute(words, route);
    if (route === app)
      Atomics.store(words, app + APP.state, (words[app + APP.state] as number) - ONE_HOSTNAME);
    const isUnused =
      route === app
        ? (words[app + APP.state] as number) < ONE_HOSTNAME
        : this.routes.countHostname(route, -1) === 0;
    if (isUnused) this.touch(app);
  }
}

/** Counts another region's guard like a regional one, so that it applies to the app's regional row too. */
function counted(guard: Guard, stored: StoredColumn): StoredColumn {
  if (isSuspension(guard) && stored.column !== "")
    return { column: guardColumn([SUSPENDED_RULE]), isRegional: true };
  return guard.kind === "regions" ? { ...stored, isRegional: true } : stored;
}

function hasRuleSettings(column: string): boolean {
  const stored = parseObject(column) ?? {};
  return RULE_SETTINGS.some((name) => Object.hasOwn(stored, name));
}

/** The settings of routing rules, and the key that stands in for settings too long for the column. */
const RULE_SETTINGS = ["routes", "split", "route_from", "auth_from", LONG_ROW_KEY];
const ONE_HOSTNAME = 4;
const NO_ROW: AppRow = { defaultService: "", settings: "" };
