/** Plans the changes of an app's settings and its default service. */
import { isDeepStrictEqual } from "node:util";
import { failure, type Result, success } from "#base/result.ts";
import { guardedRulesOf } from "#model/rows/route-guards.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { DEFAULT_SERVICE, digestOfValue } from "#proxy/control/hosts/uplink/app-comparison.ts";
import { accessSettingsOf, readSettings } from "#proxy/control/sources/docker/label-settings.ts";
import { compareProtection, coversRules } from "#proxy/filters/protection-changes.ts";
import { APP_SETTINGS, valuesByPath } from "#proxy/filters/settings.ts";
import { patchColumn } from "./definition.ts";
import { isUnrankedProtection, selectOperatorRules } from "./operator-rules.ts";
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
  /** Whether the host keeps the app closed, because a conflict leaves the cluster's rules weaker than its own. */
  readonly isClosed: boolean;
}

/**
 * Returns the plan, or the reason why the result would be invalid. With an `obstacle`, removed settings stay.
 * `isServed` is true if the app can still receive requests after the plan.
 */
export function planSettings(
  draft: PlanDraft,
  obstacle: string | null,
  isServed: boolean,
): Result<SettingsPlan, string> {
  const { stored } = draft.state;
  const settings = stored?.settings ?? {};
  const changes = mergeSettings(draft, obstacle, isServed);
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
  const service = changes.find(({ name }) => name === DEFAULT_SERVICE);
  const body = {
    name: stored?.name,
    default_service: (service ? service.after : stored?.default_service) ?? null,
    settings: next,
  };
  const weakened = findWeakened(draft, settings, next);
  return success({ body, changes, weakened, isClosed: isClosedBy(draft, next) });
}

function mergeSettings(
  draft: PlanDraft,
  obstacleOfApp: string | null,
  isServed: boolean,
): Change[] {
  const { definition, values, options, state } = draft;
  const { stored } = state;
  const currentValues = valuesByPath(stored?.settings ?? {});
  if (stored?.default_service) currentValues.set(DEFAULT_SERVICE, stored.default_service);
  const wantedValues = definition?.values ?? new Map<string, unknown>();
  const rules = guardedRulesOf(APP_SETTINGS.toColumn(Object.fromEntries(wantedValues)));
  const changes: Change[] = [];
  // Each change is compared with the result of the earlier ones, so that two cannot weaken a rule together.
  let settings = stored?.settings ?? {};
  for (const name of new Set([...wantedValues.keys(), ...currentValues.keys()])) {
    const current = currentValues.get(name);
    const wanted = wantedValues.get(name);
    const next = { ...settings, [name]: wanted };
    const isAbandoned = definition === null && isServed && isProtection(draft, name, current);
    const obstacle =
      obstacleOfApp ??
      (options.reserved?.settings.has(name) === true
        ? "a stopped container has the label"
        : null) ??
      (isAbandoned
        ? "the app is still served, and would lose protection; patina apps unset removes a setting"
        : null);
    const isCertain = obstacle === null && draft.unsetsValues;
    // The host keeps an app closed while the cluster lacks one of its access rules.
    const isLost = stored === null || (current === undefined && rules.includes(name));
    const weakened = findWeakened(draft, settings, next);
    const claim = weakened.length === 0 ? checkClaim(draft, name, current) : null;
    const after = values.merge(name, {
      current,
      wanted,
      isAssumed: isLost || claim === "assumed",
      isReplaceable: claim === "replaceable",
      weakened: selectOperatorRules(state, next, weakened),
      removal: definition?.unset.has(name) ? "required" : isCertain ? "certain" : "uncertain",
    });
    if (!isDeepStrictEqual(current, after)) {
      changes.push({ name, before: current, after });
      settings = next;
    }
    if (wanted !== undefined || after === undefined) continue;
    const isApproved = values.isApproved(name, current);
    if (isApproved && obstacle !== null) draft.keep(name, obstacle);
    if (!isApproved && draft.record.has_gaps) draft.keepUnrecorded({ kind: "setting", name });
  }
  return changes;
}

/**
 * Checks the host's claim that 0.7 has approved a value. The claim can be false, so it never gives the host
 * control of a value that protects the app.
 */
function checkClaim(
  draft: PlanDraft,
  name: string,
  current: unknown,
): "assumed" | "replaceable" | null {
  const { definition, record, isUnrecorded } = draft;
  if (definition === null || !record.has_gaps || isUnrankedProtection(name, current)) return null;
  const isClaimed = isDeepStrictEqual(current, definition.values.get(name))
    ? isUnrecorded
    : definition.unset.has(name) || definition.previous.get(name) === digestOfValue(current);
  if (!isClaimed) return null;
  return isProtection(draft, name, current) ? "replaceable" : "assumed";
}

/** Returns whether unsetting a stored value may weaken the app's protection. */
function isProtection(draft: PlanDraft, name: string, value: unknown): boolean {
  const settings = draft.state.stored?.settings ?? {};
  const weakened = findWeakened(draft, settings, { ...settings, [name]: undefined });
  return weakened.length > 0 || isUnrankedProtection(name, value);
}

function isClosedBy({ definition, values, state }: PlanDraft, next: AppSettings): boolean {
  if (definition === null || values.conflicts.length === 0) return false;
  const wanted = readSettings(APP_SETTINGS.toColumn(Object.fromEntries(definition.values)));
  const rules = accessSettingsOf(wanted).map(
    (name) => [name, wanted.values[name] ?? null] as const,
  );
  return !coversRules(next, Object.fromEntries(rules), state.app);
}

function findWeakened(
  { state, options }: PlanDraft,
  before: AppSettings,
  next: AppSettings,
): readonly string[] {
  const context = { defaults: options.defaults, appId: state.app };
  const { weakened } = compareProtection(before, next, context);
  // A new app has only the defaults to lose, although its first `auth_from` admits further requests.
  const isNew = state.stored === null && state.machines.length === 0;
  return weakened.filter((name) => !isNew || name in options.defaults);
}
