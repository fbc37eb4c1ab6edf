/**
 * Reports the changes that weaken an app's protection on this edge. One of them is the deletion of the app's row
 * without a guard, as SQL on any host can do. A deleted row has no owner, so the owner rule cannot reject that.
 */
import { setNewest } from "#base/bounded-map.ts";
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import { listCondition } from "#model/conditions/conditions.ts";
import { describeRuleLoss, logRuleLoss, type RuleLoss } from "#model/rows/lost-rules.ts";
import { guardedRulesOf, idToGuard, isRuleRow, missingRules } from "#model/rows/route-guards.ts";
import type { RoutingTable } from "#routing/routing-table.ts";
import { appRouteOf } from "#routing/table/app-routes.ts";
import type { ImageRow, RowChange } from "#routing/types.ts";

export class LostRules {
  readonly #log: Logger;
  readonly #table: () => RoutingTable;
  readonly #repeats = new Repeats();
  /** The writer that has deleted each protected app, until the app is found open or is published again. */
  readonly #actorByApp = new Map<string, string>();
  /** The deleted apps that the current batch may have opened. */
  readonly #due = new Set<string>();
  /** The host that has last changed each recently changed app. */
  readonly #writerByApp = new Map<string, string>();

  constructor(log: Logger, table: () => RoutingTable) {
    this.#table = table;
    this.#log = log;
  }

  /**
   * Logs a change if it weakens a rule. The status also lists it if it replaces another host's change, because
   * the two may have been concurrent. The sweep of guards lists the rules that such a merge drops entirely.
   */
  ruleChanged(change: RuleLoss & { readonly before: string }): void {
    const { app, node, before, column, detail } = change;
    logRuleLoss(this.#log, change);
    if (detail !== undefined) return;
    const dropped = missingRules(guardedRulesOf(before), column);
    const rules = change.rules.filter((name) => !dropped.includes(name));
    const isSuspect = rules.length > 0 && (this.#writerByApp.get(app) ?? node) !== node;
    const text = isSuspect ? describeRuleLoss({ ...change, rules }) : null;
    listCondition(this.#log, "access-rule-removed", text, { app });
    remember(this.#writerByApp, app, node);
  }

  rowChanged({ table, key, row, actorId }: RowChange, previous: ImageRow | null): void {
    if (table !== "apps") return;
    const id = String(key[0]);
    if (row !== null) return void this.#actorByApp.delete(id);
    const guard = idToGuard(id);
    if (!id.includes("/") && guardedRulesOf(previous?.["settings"]).length > 0)
      remember(this.#actorByApp, id, actorId);
    // The record of a rule keeps the app closed until a sweep releases it.
    const app = guard !== null && isRuleRow(guard) ? guard.appId : id;
    if (!this.#actorByApp.has(app)) return;
    // The rest of the batch may contain a guard, or delete the app's routes.
    if (this.#due.size === 0) queueMicrotask(() => this.#reportOpen(this.#table()));
    this.#due.add(app);
  }

  #reportOpen(table: RoutingTable): void {
    for (const app of this.#due) {
      const actor = this.#actorByApp.get(app);
      const isOpen =
        table.inspector.hasApp(app) && !table.reader.settingsOf(appRouteOf(app))?.column;
      if (actor === undefined || !isOpen) continue;
      this.#actorByApp.delete(app);
      const text =
        `the row of the app ${app} was deleted without the object API, so its access rules do not apply;` +
        " publish the app again, or remove its hostnames and machines";
      const times = this.#repeats.count(performance.now());
      if (times > 0) this.#log.error("app-rules-lost", text, { app, actor, times });
      listCondition(this.#log, "access-rule-removed", text, { app });
    }
    this.#due.clear();
  }
}

function remember(valueByApp: Map<string, string>, app: string, value: string): void {
  setNewest(valueByApp, app, value, APPS_MAX);
}

/** Number of changed apps, and of deleted ones, that are remembered. */
const APPS_MAX = 1_000;
