/** Finds the protection that the operator has given an app, which a host cannot weaken without `--override`. */
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { OPERATOR_SETTINGS, PROTECTIONS } from "#proxy/control/sources/docker/label-settings.ts";
import { compareProtection } from "#proxy/filters/protection-changes.ts";
import type { RecordedApp } from "./app-state.ts";
import { hasValue } from "./value-merge.ts";

/** Returns those of the `weakened` settings in which `next` is also weaker than the values that no record has. */
export function selectOperatorRules(
  { app, stored, approvals }: RecordedApp,
  next: AppSettings,
  weakened: readonly string[],
): readonly string[] {
  if (weakened.length === 0) return weakened;
  const recorded = Map.groupBy(
    approvals.flatMap(({ values }) => values),
    ({ name }) => name,
  );
  const own = Object.entries(stored?.settings ?? {}).filter(
    ([name, value]) => !hasValue(recorded.get(name), value),
  );
  const lost = compareProtection(Object.fromEntries(own), next, { appId: app }).weakened;
  // Every first list of consenting apps admits more than none, which is not a rule of the operator.
  const hasConsent = own.some(([name]) => isConsent(name));
  return weakened.filter((name) => lost.includes(name) && (hasConsent || !isConsent(name)));
}

/** Returns whether a setting lists the other apps that may send requests to an app. */
export function isConsent(name: string): boolean {
  return ["route_from", "replay_from", "auth_from"].includes(name);
}

/** Returns whether a value may protect an app in a way that `compareProtection` cannot rank, as a header does. */
export function isUnrankedProtection(path: string, value: unknown): boolean {
  const [name = ""] = path.split(".");
  return value !== false && (PROTECTIONS.includes(name) || OPERATOR_SETTINGS.includes(name));
}
