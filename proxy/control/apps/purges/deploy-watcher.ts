/** Follows the machines of the apps with the cache option `purge_on_deploy`, and purges after deploys. */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import { every, type PeriodicTask } from "#base/periodic-task.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { appOfRow } from "#model/rows/app-rows.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { watchKeys } from "#replica/store/thread/table-follower.ts";
import type { AppMachines } from "../../../filters/cache/purge-messages.ts";
import { parseMachines } from "./app-machines.ts";
import { type DeployState, detectDeploy } from "./deploy-detection.ts";
import type { ChangedMachines } from "./machine-changes.ts";
import type { AppDirectory } from "./purge-warnings.ts";
import type { VersionsFile } from "./versions-file.ts";

interface DeployWatcherOptions {
  /** The database that has the settings of all apps. */
  readonly store: Pick<StoreClient, "watchTable" | "select">;
  readonly directory: Pick<AppDirectory, "settingsOf">;
  /** The value of `proxy.app_defaults`. */
  readonly appDefaults: AppSettings;
  /** Calls `readMachines` on the database that has the machines. */
  readonly machinesOf: (apps: readonly string[]) => Promise<readonly AppMachines[]>;
  /** Calls `MachineChanges.take` for the same database. */
  readonly takeChanges: () => Promise<ChangedMachines | null>;
  /** Purges an app. If it fails, the watcher calls it again. */
  readonly onDeploy: (app: string) => Promise<void>;
  readonly file: VersionsFile;
  readonly log: Logger;
}

interface WatchedApp {
  /** Null until it is known. */
  state: DeployState | null;
  /** The machines that the last poll has read, or null before the first poll. */
  machines: string | null;
  hasAutostart: boolean;
}

export class DeployWatcher {
  readonly #options: DeployWatcherOptions;
  /** The apps that have the option. */
  readonly #apps = new Map<string, WatchedApp>();
  /** The app of each machine in `#apps`, which the database no longer has after a deletion or a move. */
  readonly #appByMachine = new Map<string, string>();
  /** The watched apps whose machines may have changed since they were read. */
  readonly #unread = new Set<string>();
  #hasReadFile = false;
  #isFileOutdated = false;
  /** The IDs of the `apps` rows that have changed since they were read. */
  readonly #changedRows = new Set<string>();
  readonly #deployed = new Set<string>();
  readonly #failures = new Repeats();
  /** The row ID up to which the existing apps have been read, or null if all have been. */
  #scannedTo: bigint | null = 0n;
  #watch: { close(): void } | null = null;
  #polling: PeriodicTask | undefined;
  #isStopped = false;

  constructor(options: DeployWatcherOptions) {
    this.#options = options;
  }

  async start(): Promise<void> {
    this.#watch = await watchKeys(this.#options.store, "apps", {
      onKeys: (keys) => {
        for (const [id] of keys) this.#changedRows.add(String(id));
      },
    });
    const report = (error: unknown): void => this.#report(error);
    if (!this.#isStopped) this.#polling = every(POLL_MS, () => this.poll(), report);
  }

  stop(): void {
    this.#isStopped = true;
    this.#polling?.stop();
    this.#watch?.close();
  }

  /** Purges the apps that the previous call has found, so that the routing table has their changes. */
  async poll(): Promise<void> {
    for (const app of this.#deployed) {
      this.#isFileOutdated = true;
      await this.#options.onDeploy(app).then(
        () => this.#deployed.delete(app),
        (error: unknown) => this.#report(error),
      );
    }
    if (!this.#hasReadFile) await this.#readFile().catch((error: unknown) => this.#report(error));
    await this.#readSettings();
    if (this.#apps.size > 0) await this.#readChanges();
    const apps = [...this.#unread];
    for (let at = 0; at < apps.length; at += PAGE_APPS) {
      const page = apps.slice(at, at + PAGE_APPS);
      const machinesByApp = new Map(await this.#options.machinesOf(page));
      for (const app of page) this.#compare(app, machinesByApp.get(app) ?? NO_MACHINES);
    }
    if (this.#isFileOutdated) await this.#writeFile();
  }

  async #readChanges(): Promise<void> {
    let changes: ChangedMachines | null = null;
    try {
      changes = await this.#options.takeChanges();
    } finally {
      // A failed call may have lost its changes, so all apps are read again.
      const former = changes?.ids.flatMap((id) => this.#appByMachine.get(id) ?? []) ?? [];
      for (const app of changes === null ? this.#apps.keys() : [...former, ...changes.apps])
        if (this.#apps.has(app)) this.#unread.add(app);
    }
  }

  async #readFile(): Promise<void> {
    this.#hasReadFile = true;
    for (const [app, state] of await this.#options.file.read()) {
      this.#apps.set(app, { state, machines: null, hasAutostart: false });
      this.#changedRows.add(app);
    }
  }

  /** Omits the apps that have yet to be purged, so that the next process purges them. */
  async #writeFile(): Promise<void> {
    const handled = new Map<string, DeployState>();
    for (const [app, { state }] of this.#apps)
      if (state !== null && !this.#deployed.has(app)) handled.set(app, state);
    if (!this.#isStopped) await this.#options.file.write(handled);
    this.#isFileOutdated = false;
  }

  async #readSettings(): Promise<void> {
    const { directory, store } = this.#options;
    while (this.#scannedTo !== null) {
      const [[last, ids] = []] = await store.select(SCAN, [this.#scannedTo]);
      for (const id of JSON.parse(String(ids)) as string[]) this.#changedRows.add(id);
      this.#scannedTo = last === null || last === undefined ? null : (last as bigint);
    }
    while (this.#changedRows.size > 0) {
      const ids = this.#changedRows.values().take(PAGE_APPS).toArray();
      for (const id of ids) this.#changedRows.delete(id);
      try {
        const found = await store.select(CANDIDATES, [JSON.stringify(ids)]);
        const known = ids.flatMap((id) => appOfRow(id) ?? []).filter((app) => this.#apps.has(app));
        const candidates = found.flatMap(([id]) => appOfRow(String(id)) ?? []);
        for (const app of new Set([...candidates, ...known]))
          this.#applySettings(app, await directory.settingsOf(app));
      } catch (error) {
        for (const id of ids) this.#changedRows.add(id);
        throw error;
      }
    }
  }

  #applySettings(app: string, own: AppSettings | null): void {
    const cache = own?.["cache"];
    const autostart =
      own?.["auto_start_machines"] ?? this.#options.appDefaults["auto_start_machines"];
    if (!isObject(cache) || cache["purge_on_deploy"] !== true) return this.#unwatch(app);
    this.#unread.add(app);
    const watched = this.#apps.getOrInsert(app, {
      state: null,
      machines: null,
      hasAutostart: false,
    });
    watched.hasAutostart = autostart === true;
  }

  #unwatch(app: string): void {
    this.#forgetMachines(app);
    this.#unread.delete(app);
    if (this.#apps.delete(app)) this.#isFileOutdated = true;
  }

  #forgetMachines(app: string): void {
    for (const { id } of parseMachines(this.#apps.get(app)?.machines ?? NO_MACHINES))
      if (this.#appByMachine.get(id) === app) this.#appByMachine.delete(id);
  }

  #compare(app: string, machines: string): void {
    this.#unread.delete(app);
    const watched = this.#apps.get(app) as WatchedApp;
    if (machines === watched.machines) return;
    const current = parseMachines(machines);
    this.#forgetMachines(app);
    for (const { id } of current) this.#appByMachine.set(id, app);
    this.#isFileOutdated = true;
    const { state, isDeploy } = detectDeploy(watched.state, {
      machines: current,
      earlier: parseMachines(watched.machines ?? NO_MACHINES),
      hasAutostart: watched.hasAutostart,
    });
    watched.state = state;
    watched.machines = machines;
    if (isDeploy) this.#deployed.add(app);
  }

  #report(error: unknown): void {
    const times = this.#isStopped ? 0 : this.#failures.count(performance.now());
    const text = `cannot purge the cache after deploys, so it may be stale; retrying: ${errorText(error)}`;
    if (times > 0) this.#options.log.warn?.("deploys-not-purged", text, { times });
  }
}

const NO_MACHINES = "[]";
const POLL_MS = 1_000;
const PAGE_APPS = 200;
/** Only narrows the search. The parsed settings decide. */
const MENTIONS_OPTION = "instr(settings, 'purge_on_deploy') > 0";
const SCAN = `SELECT max(rowid), json_group_array(CAST(id AS TEXT)) FILTER (WHERE ${MENTIONS_OPTION})
  FROM (SELECT rowid, id, settings FROM patina_apps WHERE rowid > ? ORDER BY rowid LIMIT 5000)`;
const CANDIDATES = `SELECT id FROM patina_apps WHERE id IN (SELECT value FROM json_each(?)) AND ${MENTIONS_OPTION}`;
