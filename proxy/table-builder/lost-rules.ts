/**
 * Reports a protected app that has become public because its row was deleted without a guard, as SQL on any
 * host can do. A deleted row has no owner, so the owner rule cannot reject the deletion.
 */
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import { guardedRulesOf } from "#model/rows/route-guards.ts";
import type { RoutingTable } from "../../routing/routing-table.ts";
import { appRouteOf } from "../../routing/table/app-routes.ts";
import type { ImageRow, RowChange } from "../../routing/types.ts";

export class LostRules {
  readonly #log: Logger;
  readonly #table: () => RoutingTable;
  readonly #repeats = new Repeats();
  readonly #actorByApp = new Map<string, string>();

  constructor(log: Logger, table: () => RoutingTable) {
    this.#table = table;
    this.#log = log;
  }

  rowChanged({ table, key, row, actorId }: RowChange, previous: ImageRow | null): void {
    if (table !== "apps" || row !== null || this.#actorByApp.size >= APPS_MAX) return;
    const app = String(key[0]);
    if (app.includes("/") || guardedRulesOf(previous?.["settings"]).length === 0) return;
    // The rest of the batch may contain a guard, or delete the app's routes.
    if (this.#actorByApp.size === 0) queueMicrotask(() => this.#report(this.#table()));
    this.#actorByApp.set(app, actorId);
  }

  #report(table: RoutingTable): void {
    for (const [app, actor] of this.#actorByApp) {
      const isOpen =
        table.inspector.hasApp(app) && !table.reader.settingsOf(appRouteOf(app))?.column;
      const times = isOpen ? this.#repeats.count(performance.now()) : 0;
      const text =
        `the row of the app ${app} was deleted without the object API, so its access rules do not apply;` +
        " publish the app again, or remove its hostnames and machines";
      if (times > 0) this.#log.error("app-rules-lost", text, { app, actor, times });
    }
    this.#actorByApp.clear();
  }
}

/** Number of deletions that are checked per batch. */
const APPS_MAX = 1_000;
