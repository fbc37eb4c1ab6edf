/** Merges the settings that the labels of an app's containers define, and compares them with the app's. */
import { isDeepStrictEqual } from "node:util";
import { guardedRulesOf } from "#base/route-guards.ts";
import type { AppSettings } from "#base/settings-schema.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";

/** Settings that an operator switches during a deploy. Labels neither set nor remove them. */
export const OPERATOR_SETTINGS: readonly string[] = ["maintenance", "pause"];
/** Settings that qualify `OPERATOR_SETTINGS`. They stay unless a label replaces them. */
export const OPERATOR_OPTIONS: readonly string[] = ["maintenance_allow", "pause_timeout_ms"];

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
    const candidate = { ...next.values, ...merged };
    if ([...accepted, next].some((one) => unmetRules(one, candidate).length > 0)) continue;
    accepted.push(next);
    merged = candidate;
  }
  return APP_SETTINGS.read(merged, merged).settings;
}

/** Returns the settings in which `actual` may admit a client that `wanted` would keep out. */
export function unmetRules({ values, rules }: RuledSettings, actual: AppSettings): string[] {
  const hasAuth = rules.some((name) => AUTH_RULES.includes(name));
  const exemptions = hasAuth ? AUTH_EXEMPTIONS.filter((name) => name in actual) : [];
  return [...rules, ...exemptions].filter((name) => !isDeepStrictEqual(values[name], actual[name]));
}

/** Returns the names of the `wanted` settings that have another value in `actual`, or none. */
export function unmetSettings({ values }: RuledSettings, actual: AppSettings): string[] {
  return Object.keys(values).filter((name) => !isDeepStrictEqual(values[name], actual[name]));
}

const AUTH_RULES = ["basic_auth", "forward_auth"];
const AUTH_EXEMPTIONS = ["auth_public_paths", "auth_skip_networks"];
