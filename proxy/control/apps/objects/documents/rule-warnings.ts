/**
 * Warns about a client certificate rule or routing rule for a hostname that its app does not have. Such a
 * rule is usually a typo, and the hostname that was meant then requests no certificate or blocks no path.
 */
import { CATCH_ALL, patternsCovering } from "#base/net/hostname-patterns.ts";
import { isObject, parseObject } from "#model/settings/setting-values.ts";
import type { ObjectBackend } from "../object-backend.ts";

export type RuleBackend = Pick<ObjectBackend, "get" | "list">;
type HasElsewhere = (app: string, hostname: string) => Promise<boolean>;

/**
 * Returns at most one warning per setting, which starts with its path. An app without hostnames gets none,
 * because rules are published before the hostnames that they protect.
 */
export async function unusedRuleWarnings(
  backend: RuleBackend,
  appId: string,
  hasElsewhere?: HasElsewhere,
): Promise<string[]> {
  const column = (await backend.get("apps", appId))?.settings;
  const warnings: string[] = [];
  for (const setting of SETTINGS) {
    const named = [...new Set(ruleHostnamesIn(column, [setting]))].slice(0, NAMES_MAX[setting]);
    for (const text of await checkHostnames(backend, { appId, named, hasElsewhere }))
      warnings.push(`settings.${setting}: ${text}`);
  }
  return warnings;
}

/** Like `unusedRuleWarnings`, for an app that is not published yet. `own` lists all of its hostnames. */
export function plannedRuleWarnings(
  column: string | null | undefined,
  own: readonly string[],
): string[] {
  if (own.length === 0) return [];
  return SETTINGS.flatMap((setting) => {
    const unused = unmatched([...new Set(ruleHostnamesIn(column, [setting]))], own);
    return describeUnused(unused, own).map((text) => `settings.${setting}: ${text}`);
  });
}

async function checkHostnames(
  backend: RuleBackend,
  {
    appId,
    named,
    hasElsewhere,
  }: {
    readonly appId: string;
    readonly named: readonly string[];
    readonly hasElsewhere: HasElsewhere | undefined;
  },
): Promise<string[]> {
  if (named.length === 0) return [];
  const listed = await backend.list("hostnames", { appId, after: "", limit: LISTED_MAX });
  if (listed.length === 0) return [];
  const own = listed.map(({ id }) => id);
  const isComplete = own.length < LISTED_MAX;
  const isOwn = async (name: string) => (await backend.get("hostnames", name))?.appId === appId;
  const unused: string[] = [];
  for (const name of unmatched(named, own)) {
    if (unused.length === SHOWN_MAX) break;
    // A wildcard rule may match a hostname beyond the end of the list.
    if (!isComplete && name.startsWith("*")) continue;
    if (!isComplete && (await Promise.all(matchersOf(name).map(isOwn))).includes(true)) continue;
    if ((await hasElsewhere?.(appId, name)) !== true) unused.push(name);
  }
  return describeUnused(unused, own);
}

/** Returns the names in rules that match none of an app's hostnames. Either side can be a wildcard. */
export function unmatched(named: readonly string[], own: readonly string[]): string[] {
  const exact = new Set(own);
  const wildcards = new Set(own.flatMap(patternsCovering));
  return named.filter(
    (name) => !wildcards.has(name) && !matchersOf(name).some((one) => exact.has(one)),
  );
}

function describeUnused(unused: readonly string[], own: readonly string[]): string[] {
  if (unused.length === 0) return [];
  const more = own.length > SHOWN_MAX ? " and others" : "";
  return [
    `the app does not have the hostname ${unused.slice(0, SHOWN_MAX).join(" or ")}, so the rule` +
      " for that name protects nothing; correct the rule or add the hostname. The app has" +
      ` ${own.slice(0, SHOWN_MAX).join(", ")}${more}`,
  ];
}

/** Returns the hostnames that the rules in a `settings` column name. */
export function ruleHostnamesIn(
  column: string | null | undefined,
  settings: readonly string[] = SETTINGS,
): string[] {
  if (!column?.includes("hostnames")) return [];
  const parsed = parseObject(column);
  const rules: unknown[] = settings.flatMap((setting) => parsed?.[setting]);
  const names: unknown[] = rules.flatMap((rule) => (isObject(rule) ? rule["hostnames"] : []));
  return names.filter((name) => typeof name === "string");
}

/** Returns the hostnames through which an app would receive all requests for a name. */
function matchersOf(name: string): string[] {
  return [name, ...patternsCovering(name), CATCH_ALL];
}

const SETTINGS = ["client_certificates", "routes"] as const;
/** Bounds the lookups for one app, whose routing rules can name thousands of hostnames. */
const NAMES_MAX = { client_certificates: Infinity, routes: 200 };
/** Bounds the cost of publishing a hostname. Further hostnames are looked up by name. */
const LISTED_MAX = 100;
const SHOWN_MAX = 5;
