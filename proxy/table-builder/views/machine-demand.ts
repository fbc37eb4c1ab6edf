/** Determines from an app's rules and split whether its requests need machines of its own. */
import type { Rule, SplitSetting } from "#routing/rules/rule-settings.ts";
import { Split } from "#routing/rules/split.ts";
import type { SettingsView } from "./view-schemas.ts";

export function machineDemandOf(
  app: string,
  { routes = [], split }: { readonly routes?: readonly Rule[]; readonly split?: SplitSetting },
): SettingsView["needs_machines"] {
  const last = routes.findIndex(matchesEverything);
  // The empty rule stands for the requests that match no rule.
  const reachable: readonly Rule[] = last < 0 ? [...routes, {}] : routes.slice(0, last + 1);
  const needs = reachable.flatMap(({ respond, redirect, to = split?.to }) => {
    if ((respond ?? redirect) !== undefined) return false;
    if (to === undefined) return true;
    return new Split({ to }).destinations.map(
      (one) => one.respond === undefined && (one.app === "" || one.app === app),
    );
  });
  if (!needs.includes(true)) return "never";
  return needs.includes(false) ? "sometimes" : "always";
}

function matchesEverything({ hostnames, listeners, match = [{}] }: Rule): boolean {
  const hasNoCondition = (one: object): boolean =>
    Object.entries(one).every(([name, value]) => name === "path_prefix" && value === "/");
  return hostnames === undefined && listeners === undefined && match.some(hasNoCondition);
}
