/** Finds the cases in which a valid purge probably leaves responses that its caller wants to remove. */
import { CATCH_ALL, patternsCovering } from "#base/net/hostname-patterns.ts";
import type { AppSettings, SettingsOf } from "#model/settings/settings-schema.ts";
import { listsApp } from "#routing/rules/app-consent.ts";
import type { Rule, RULE_SETTINGS } from "#routing/rules/rule-settings.ts";
import { pathOf } from "#routing/rules/rule-request.ts";
import { printShort } from "#base/text/print-short.ts";
import type { PurgeTarget } from "./purge-rows.ts";

/** Reads this host's database, which lacks the objects of other regions. */
export interface AppDirectory {
  /** Returns null unless the app has settings, a machine or a hostname. */
  settingsOf(app: string): Promise<AppSettings | null>;
  /** Returns the app of a hostname or wildcard that is published exactly as written. */
  appOf(hostname: string): Promise<string | null>;
}

export async function warningsFor(
  app: string,
  targets: readonly PurgeTarget[],
  directory: AppDirectory,
): Promise<string[]> {
  const warnings = targets.flatMap(spellingWarning);
  const settings = await directory.settingsOf(app);
  if (settings === null) {
    const text = `this host's cluster has no app named ${app}; check the name unless it runs in another region`;
    return [text, ...new Set(warnings)];
  }
  if (Object.keys(settings).length === 0) {
    const text = `this host's cluster has no settings for ${app}, so its hostnames and rules were not checked; if a rule routes these URLs to another app, purge that app too`;
    return [text, ...new Set(warnings)];
  }
  for (const hostname of new Set(targets.map((target) => partsOf(target).hostname))) {
    const owner = hostname === "" ? app : await ownerOf(hostname, directory);
    // Only the app's own consent counts, so that its token learns nothing about another app's rules.
    if (owner === app || (owner !== null && listsApp(settings["route_from"], owner))) continue;
    warnings.push(
      `in this host's cluster, the hostname ${hostname} does not lead to ${app}; check it, or start a path with a slash`,
    );
  }
  for (const other of routedApps(settings, targets)) {
    const own = await directory.settingsOf(other);
    // Only an app that has consented to the rule reveals that it has no cache.
    if (other === app || (own && listsApp(own["route_from"], app) && !own["cache"])) continue;
    warnings.push(
      `${app} routes requests to the app ${other}, whose responses stay cached; purge ${other} too`,
    );
  }
  return [...new Set(warnings)];
}

function spellingWarning([kind, value]: PurgeTarget): string[] {
  const target = `the ${kind} ${printShort(value)}`;
  if (value.includes("*"))
    return [`the * in ${target} is not a wildcard; purge a prefix to remove several URLs`];
  if (kind !== "tag" && value.startsWith("//"))
    return [`${target} is read as a path; to name a hostname, start with https://`];
  return /,(?:%20)?(?:\/|https?:)/.test(value)
    ? [`${target} is one target, not a list; name each target separately`]
    : [];
}

async function ownerOf(hostname: string, directory: AppDirectory): Promise<string | null> {
  for (const name of [hostname, ...patternsCovering(hostname), CATCH_ALL]) {
    const owner = await directory.appOf(name);
    if (owner !== null) return owner;
  }
  return null;
}

/** Returns the apps to which a split or a rule may send a request for one of the targets. */
function routedApps(settings: AppSettings, targets: readonly PurgeTarget[]): string[] {
  const { routes = [], split } = settings as SettingsOf<typeof RULE_SETTINGS>;
  const apps = new Set(split?.to.flatMap(({ app }) => app ?? []));
  const wanted = targets.map(partsOf);
  for (const rule of routes) {
    const added = rule.to?.flatMap(({ app }) => (app === undefined || apps.has(app) ? [] : app));
    if (added === undefined || added.length === 0 || apps.size >= APPS_MAX) continue;
    // Comparing every rule with every target would let one app delay the API.
    if (routes.length * targets.length > PAIRS_MAX || wanted.some((one) => mayMatch(rule, one)))
      for (const app of added) apps.add(app);
  }
  return [...apps];
}

function mayMatch({ hostnames, match = [{}] }: Rule, { hostname, path, isPrefix }: Parts): boolean {
  const names = hostnames === undefined ? [] : [hostname, ...patternsCovering(hostname)];
  const isHost = (one: string): boolean => names.includes(one);
  if (hostname !== "" && hostnames?.some(isHost) === false) return false;
  return match.some(({ path: exact, path_prefix: prefix = "/" }) => {
    if (isPrefix && (exact ?? prefix).startsWith(path)) return true;
    return exact === undefined ? path.startsWith(prefix.replace(/\/$/, "")) : path === exact;
  });
}

interface Parts {
  readonly hostname: string;
  readonly path: string;
  readonly isPrefix: boolean;
}

function partsOf([kind, value]: PurgeTarget): Parts {
  if (kind === "all" || kind === "tag") return { hostname: "", path: "/", isPrefix: true };
  const at = value.indexOf("/");
  return {
    hostname: value.slice(0, at),
    path: pathOf(value.slice(at)),
    isPrefix: kind === "prefix",
  };
}

const APPS_MAX = 16;
const PAIRS_MAX = 5_000;
