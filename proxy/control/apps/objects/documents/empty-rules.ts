/**
 * Finds access rules without a value. YAML reads such a key as null, for example if a template's variable is
 * unset. The API stores the null, which every version reads as an unset setting, so that any host can warn
 * about it until the rule is set or removed.
 */
import { guardColumn, guardedRulesOf } from "#model/rows/route-guards.ts";
import { isObject, parseObject } from "#model/settings/setting-values.ts";
import type { SettingsSchema } from "#model/settings/settings-schema.ts";

/** Returns the names of the settings that keep clients out of an app. */
export function guardedRuleNames(schema: SettingsSchema): readonly string[] {
  return guardedRulesOf(guardColumn(schema.names.filter((name) => schema.isAccessRule(name))));
}

/** Returns the names of the empty rules in settings as they were written or stored. */
export function emptyRulesIn(schema: SettingsSchema, settings: unknown): string[] {
  const empty = Object.entries(isObject(settings) ? settings : {})
    .filter(([, value]) => value === null)
    .map(([typed]) => schema.nameOf(typed));
  return empty.length === 0 ? [] : guardedRuleNames(schema).filter((name) => empty.includes(name));
}

/** Returns the field `empty_rules` of the API's app, which is absent if a `settings` column has none. */
export function printEmptyRules(
  schema: SettingsSchema,
  column: string,
): { empty_rules?: string[] } {
  const rules = column.includes(":null") ? emptyRulesIn(schema, parseObject(column)) : [];
  return rules.length === 0 ? {} : { empty_rules: rules };
}

/** Returns a `settings` column with a null for each of `rules` that it does not set. */
export function withEmptyRules(column: string | null, rules: readonly string[]): string | null {
  if (rules.length === 0) return column;
  const empty = Object.fromEntries(rules.map((name) => [name, null]));
  return JSON.stringify({ ...empty, ...parseObject(column ?? "{}") });
}
