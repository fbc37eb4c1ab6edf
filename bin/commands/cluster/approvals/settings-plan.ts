/** Plans the changes of an app's settings and its default service. */
import { isDeepStrictEqual } from "node:util";
import { failure, type Result, success } from "#base/result.ts";
import { guardedRulesOf } from "#model/rows/route-guards.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { DEFAULT_SERVICE } from "../../../../proxy/control/hosts/uplink/app-comparison.ts";
import { compareProtection } from "../../../../proxy/filters/protection-changes.ts";
import { APP_SETTINGS, valuesByPath } from "../../../../proxy/filters/settings.ts";
import { patchColumn } from "./definition.ts";
import type { PlanDraft } from "./plan-draft.ts";
import type { Change } from "./value-merge.ts";

export interface SettingsPlan {
  /** The app's new document. */
  readonly body: {
    readonly name: string | undefined;
    readonly default_service: unknown;
    readonly settings: AppSettings;
  };
  readonly changes: readonly Change[];
  /** The settings whose change may admit a request that edges have refused. */
  readonly weakened: readonly string[];
}

/** Returns the plan, or the reason why the result would be invalid. With an `obstacle`, removed settings stay. */
export function planSettings(
  draft: PlanDraft,
  obstacle: string | null,
): Result<SettingsPlan, string> {
  const { stored } = draft.state;
  const settings = stored?.settings ?? {};
  const changes = mergeSettings(draft, obstacle);
  const unknown = Object.keys(settings).filter((name) => !APP_SETTINGS.names.includes(name));
  const unreadable = [...(stored?.unreadable_settings ?? []), ...unknown];
  if (changes.length > 0 && unreadable.length > 0)
    return failure(`this version cannot read its settings ${unreadable.join(", ")}`);
  const patched = changes.filter(({ name }) => name !== DEFAULT_SERVICE);
  const set = Object.fromEntries(patched.map(({ name, after }) => [name, after]));
  const unset = patched.flatMap(({ name, after }) => (after === undefined ? name : []));
  const column = patchColumn(APP_SETTINGS.toColumn(settings), set, unset);
  if (!column.ok) return column;
  const next = APP_SETTINGS.readColumn(column.value).settings;
  const emptyRules = Object.fromEntries((stored?.empty_rules ?? []).map((name) => [name, null]));
  const service = changes.find(({ name }) => name === DEFAULT_SERVICE);
  const body = {
    name: stored?.name,
    default_service: (service ? service.after : stored?.default_service) ?? null,
    settings: { ...emptyRules, ...next },
  };
  return success({ body, changes, weakened: findWeakened(draft, next) });
}

function mergeSettings(draft: PlanDraft, obstacleOfApp: string | null): Change[] {
  const { definition, values, options } = draft;
  const { stored } = draft.state;
  const currentValues = valuesByPath(stored?.settings ?? {});
  if (stored?.default_service) currentValues.set(DEFAULT_SERVICE, stored.default_service);
  const wantedValues = definition?.values ?? new Map<string, unknown>();
  const rules = guardedRulesOf(APP_SETTINGS.toColumn(Object.fromEntries(wantedValues)));
  const changes: Change[] = [];
  for (const name of new Set([...wantedValues.keys(), ...currentValues.keys()])) {
    const current = currentValues.get(name);
    const wanted = wantedValues.get(name);
    const isReserved = options.reserved?.settings.has(name) === true;
    const obstacle = obstacleOfApp ?? (isReserved ? "a stopped container has the label" : null);
    const isCertain = obstacle === null && draft.unsetsValues;
    // The host keeps an app closed while the cluster lacks one of its access rules.
    const isLost = stored === null || (current === undefined && rules.includes(name));
    const isFrom07 =
      draft.isUnrecorded &&
      findWeakened(draft, { ...stored?.settings, [name]: wanted }).length === 0;
    const after = values.merge(name, {
      current,
      wanted,
      isAssumed: isLost || isFrom07,
      removal: definition?.unset.has(name) ? "required" : isCertain ? "certain" : "uncertain",
    });
    if (!isDeepStrictEqual(current, after)) changes.push({ name, before: current, after });
    if (wanted !== undefined || after === undefined) continue;
    const isApproved = values.isApproved(name, current);
    if (isApproved && obstacle !== null) draft.keep(name, obstacle);
    if (!isApproved && draft.record.has_gaps) draft.keepUnrecorded(name);
  }
  return changes;
}

function findWeakened({ state, options }: PlanDraft, next: AppSettings): readonly string[] {
  const context = { defaults: options.defaults, appId: state.app };
  const { weakened } = compareProtection(state.stored?.settings, next, context);
  // A new app has only the defaults to lose, although its first `auth_from` admits further requests.
  const isNew = state.stored === null && state.machines.length === 0;
  return weakened.filter((name) => !isNew || name in options.defaults);
}
