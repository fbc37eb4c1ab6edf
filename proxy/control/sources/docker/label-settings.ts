/** Merges the settings that the labels of an app's containers define, and compares them with the app's. */
import { isDeepStrictEqual } from "node:util";
import { guardedRulesOf } from "#model/rows/route-guards.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { AUTH_RULES } from "../../../filters/auth-mistakes.ts";
import { APP_SETTINGS, selectSettings, valuesByPath } from "../../../filters/settings.ts";

/** Settings that an operator switches during a deploy. Labels neither set nor remove them. */
export const OPERATOR_SETTINGS: readonly string[] = selectSettings(
  ({ label }) => label === "forbidden",
);
/** Settings that qualify `OPERATOR_SETTINGS`. They stay unless a label replaces them. */
export const OPERATOR_OPTIONS: readonly string[] = selectSettings(
  ({ label }) => label === "shared",
);

/** Settings that protect an app without being access rules. Like those, they outlive their labels. */
export const PROTECTIONS: readonly string[] = selectSettings(({ label }) => label === "persistent");

/** Validated settings, with the names of those that keep clients out. */
export interface RuledSettings {
  readonly values: AppSettings;
  readonly rules: readonly string[];
}

export function readSettings(column: string | null | undefined): RuledSettings {
  return { values: APP_SETTINGS.readColumn(column ?? "").settings, rules: guardedRulesOf(column) };
}

/**
 * Returns the settings of all containers together, without the containers whose access rules conflict
 * with those of others. In a conflict, the container that is closest to the `current` settings wins.
 */
export function mergeSettings(all: readonly RuledSettings[], current: AppSettings): AppSettings {
  const ordered = all.toSorted(
    (one, other) =>
      unmetRules(one, current).length - unmetRules(other, current).length ||
      unmetSettings(one, current).length - unmetSettings(other, current).length,
  );
  const accepted: RuledSettings[] = [];
  let merged: AppSettings = {};
  for (const next of ordered) {
    const candidate = APP_SETTINGS.merge(merged, next.values);
    if ([...accepted, next].some((one) => unmetRules(one, candidate).length > 0)) continue;
    accepted.push(next);
    merged = candidate;
  }
  return APP_SETTINGS.read(merged, merged).settings;
}

/** Returns the settings in which `actual` may admit a client that `wanted` would keep out. */
export function unmetRules(wanted: RuledSettings, actual: AppSettings): string[] {
  const names = accessSettingsOf(wanted).filter(
    (name) => wanted.rules.includes(name) || name in actual,
  );
  return names.filter((name) => !isDeepStrictEqual(wanted.values[name], actual[name]));
}

/** Returns the access rules, and the settings that could exempt a client from them. */
export function accessSettingsOf({ rules }: RuledSettings): string[] {
  const hasAuth = rules.some((name) => AUTH_RULES.includes(name));
  return [...new Set([...rules, ...(hasAuth ? AUTH_EXEMPTIONS : [])])];
}

/** Returns the paths of the `wanted` settings that have another value in `actual`, or none. */
export function unmetSettings({ values }: RuledSettings, actual: AppSettings): string[] {
  const current = valuesByPath(actual);
  return [...valuesByPath(values)].flatMap(([path, value]) =>
    isDeepStrictEqual(value, current.get(path)) ? [] : path,
  );
}

/** Returns the paths of the access rules and `PROTECTIONS` in `actual` that none of `all` sets. */
export function leftoverSettings(all: readonly RuledSettings[], actual: RuledSettings): string[] {
  const wanted = new Set(all.flatMap(({ values }) => [...valuesByPath(values).keys()]));
  const protections = [...valuesByPath(actual.values).keys()].filter((path) =>
    PROTECTIONS.includes(path.split(".")[0] ?? ""),
  );
  return [...actual.rules, ...protections].filter((path) => !wanted.has(path));
}

const AUTH_EXEMPTIONS = ["auth_paths", "auth_public_paths", "auth_skip_networks"];
