/** Applies the guards of `#model/rows/route-guards.ts` to the routing table. */
import { guardedRulesOf, idToGuard, missingRules } from "#model/rows/route-guards.ts";
import type { RowChange } from "../../types.ts";

/** The `settings` column of a row of `apps`, which is empty if there is no row, and its change stream. */
export interface StoredColumn {
  readonly column: string;
  readonly isRegional: boolean;
}

/** Counts, for each app and change stream, the guards that name each access rule. */
export class GuardCounts {
  readonly #regional = new Map<string, Map<string, number>>();
  readonly #global = new Map<string, Map<string, number>>();

  /** Counts a guard, or stops counting it if `step` is -1. */
  add(appId: string, { column, isRegional }: StoredColumn, step: 1 | -1): void {
    const countsByApp = isRegional ? this.#regional : this.#global;
    const counts = countsByApp.getOrInsertComputed(appId, () => new Map());
    for (const rule of guardedRulesOf(column)) {
      const count = (counts.get(rule) ?? 0) + step;
      if (count > 0) counts.set(rule, count);
      else counts.delete(rule);
    }
    if (counts.size === 0) countsByApp.delete(appId);
  }

  /**
   * Returns the rules that an app must have, in alphabetical order. A regional row of the app takes
   * priority over the global cluster's guards, as it does over the row that they refer to.
   */
  rulesOf(appId: string, { isRegional }: Pick<StoredColumn, "isRegional">): readonly string[] {
    const regional = this.#regional.get(appId)?.keys() ?? [];
    const global = isRegional ? [] : (this.#global.get(appId)?.keys() ?? []);
    return [...new Set([...regional, ...global])].toSorted();
  }
}

/**
 * Orders a batch so that protection is added before its routes and removed after them. Requests see each
 * row as soon as it is applied. Changes to the same row keep their order.
 */
export function orderByProtection(
  rows: readonly RowChange[],
  columnOf: (appId: string) => string,
): readonly RowChange[] {
  if (rows.length < 2 || !rows.some(({ table }) => table === "apps")) return rows;
  const lastById = new Map<string, RowChange>();
  for (const row of rows) if (row.table === "apps") lastById.set(String(row.key[0]), row);
  const phaseById = new Map<string, number>();
  for (const [id, { row }] of lastById) {
    const isLoosening = missingRules(guardedRulesOf(columnOf(id)), row?.["settings"]).length > 0;
    if (idToGuard(id) === null) phaseById.set(id, isLoosening ? PHASE.fewerRules : PHASE.rules);
    else phaseById.set(id, row === null ? PHASE.fewerGuards : PHASE.guards);
  }
  const phaseOf = ({ table, key }: RowChange): number =>
    table === "apps" ? (phaseById.get(String(key[0])) as number) : PHASE.routes;
  return rows.toSorted((one, other) => phaseOf(one) - phaseOf(other));
}

/** Guards come after the rules that they name and leave before them, so that they deny nothing needlessly. */
const PHASE = { rules: 0, guards: 1, routes: 2, fewerGuards: 3, fewerRules: 4 } as const;
