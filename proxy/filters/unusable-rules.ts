/**
 * Finds the access rules that are well-formed, but can never work as they are written. Every writer of settings
 * rejects them. Edges still apply stored ones, because denying their apps would cause an outage at an upgrade.
 */
import { type SyntaxTree, syntaxWarnings } from "#model/settings/foreign-syntax.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { type CaseFields, selectCaseless } from "#routing/rules/path-case.ts";
import { ROUTES_SYNTAX } from "#routing/rules/rule-syntax.ts";
import { hasOnlyPublicPaths, ONLY_PUBLIC_PATHS } from "./auth-mistakes.ts";
import { APP_SETTINGS, SETTING_SYNTAX } from "./settings.ts";

export interface UnusableRule {
  /** The position in the settings. */
  readonly keys: readonly (string | number)[];
  /** The effect and the fix. It quotes no secret. */
  readonly message: string;
}

/** The access rules, their exceptions, and the lists of the apps that may send requests to an app. */
export const ACCESS_SETTINGS: readonly string[] = APP_SETTINGS.names.filter(
  (name) => APP_SETTINGS.isAccessRule(name) || /^auth_|_from$/.test(name),
);

/** `written` are settings as a user has written them, and `normalized` is the result of their validation. */
export function findUnusableRules(written: AppSettings, normalized: AppSettings): UnusableRule[] {
  const rules = objectsIn(normalized["routes"]);
  // If one rule protects the machines, each of the others is a possible exception to it.
  const isGuarding = rules.some(protectsMachines);
  const syntax = isGuarding ? { ...ACCESS_SYNTAX, routes: CONDITION_SYNTAX } : ACCESS_SYNTAX;
  const all = [
    ...findEmptyValues(written, isGuarding),
    ...findEmptyMethods(rules),
    ...findZeroPrefixes(written),
    ...findShadowedDenials(normalized),
    ...syntaxWarnings(syntax, normalized)
      .filter(({ keys }) => !PAGE_FIELDS.includes(String(keys.at(-1))) || keys[0] === "routes")
      .map(({ keys, warning }) => ({ keys, message: warning })),
  ];
  return all.slice(0, FINDINGS_MAX);
}

/** Returns one line for each unusable rule of an app. `field` is the name of the settings in their document. */
export function describeUnusableRules(
  written: AppSettings,
  normalized: AppSettings | null,
  field = "settings",
): string[] {
  const rules = findUnusableRules(written, normalized ?? {});
  // The same values can work in `proxy.app_defaults`, because an app can replace the public paths.
  if (hasOnlyPublicPaths(normalized ?? {}))
    rules.push({ keys: ["auth_public_paths"], message: ONLY_PUBLIC_PATHS });
  return rules.map(({ keys, message }) => `${field}.${keys.join(".")}: ${message}`);
}

/** Returns the routing rules that respond with 400 or more, except for those of Kubernetes routes. */
export function listDenials(normalized: AppSettings): AppSettings[] {
  const rules = objectsIn(normalized["routes"]);
  const actions = rules.map(
    ({ name, respond, to }) =>
      ({ name, respond, to: to ? objectsIn(to) : undefined }) as CaseFields,
  );
  const denials = selectCaseless(actions);
  return rules.filter((_rule, at) => denials.has(actions[at] as CaseFields));
}

/** YAML reads a key as null if its last entry is commented out, or if a template's variable is unset. */
function* findEmptyValues(written: AppSettings, isGuarding: boolean): Generator<UnusableRule> {
  for (const [typed, value] of Object.entries(written)) {
    const name = APP_SETTINGS.nameOf(typed) ?? "";
    if (value === null && APP_SETTINGS.isAccessRule(name))
      yield { keys: [typed], message: name === "ip_allow" ? EMPTY_ALLOW_LIST : EMPTY_RULE };
    if (name !== "routes") continue;
    for (const [at, rule] of objectsIn(value).entries())
      for (const keys of listEmptyFields(rule, isGuarding))
        yield { keys: [typed, at, ...keys], message: EMPTY_FIELD };
  }
}

/** Returns the null fields that make a rule forward requests which it was not meant to forward. */
function listEmptyFields(rule: AppSettings, isGuarding: boolean): UnusableRule["keys"][] {
  if (rule["respond"] ?? rule["redirect"]) return [];
  const names = [...(rule["to"] ? [] : ACTIONS), ...(isGuarding ? CONDITIONS : [])];
  const ofMatches = objectsIn(isGuarding ? rule["match"] : null).flatMap((match, at) =>
    Object.keys(match).flatMap((name) => (match[name] === null ? [["match", at, name]] : [])),
  );
  return [...names.filter((name) => rule[name] === null).map((name) => [name]), ...ofMatches];
}

function* findEmptyMethods(rules: readonly AppSettings[]): Generator<UnusableRule> {
  for (const [at, { match }] of rules.entries()) {
    if (objectsIn(match).some(({ method }) => Array.isArray(method) && method.length === 0))
      yield { keys: ["routes", at, "match"], message: EMPTY_METHODS };
  }
}

/** Finds an entry such as `203.0.113.5/0`, which is normalized to the network of all addresses. */
function* findZeroPrefixes(written: AppSettings): Generator<UnusableRule> {
  for (const [typed, value] of Object.entries(written)) {
    if (!ADMITTING_LISTS.includes(APP_SETTINGS.nameOf(typed) ?? "")) continue;
    const entries = [value].flat().flatMap((one) => String(one).split(/[,\s]+/));
    const entry = entries.find((one) => /\/0+$/.test(one) && /[1-9a-f]/i.test(one));
    if (entry === undefined) continue;
    const all = entry.includes(":") ? "::/0" : "0.0.0.0/0";
    const message = `"${entry}" admits every address; correct the prefix length, or write "${all}"`;
    yield { keys: [typed], message };
  }
}

/** Finds denials whose conditions all repeat those of earlier forwarding rules, which have precedence. */
function* findShadowedDenials(normalized: AppSettings): Generator<UnusableRule> {
  const denials = new Set(listDenials(normalized));
  if (denials.size === 0) return;
  const forwardedByScope = new Map<string, Set<string>>();
  for (const [at, rule] of objectsIn(normalized["routes"]).entries()) {
    const { hostnames, listeners, match, respond, redirect } = rule;
    const scope = JSON.stringify([hostnames, listeners]);
    const forwarded = forwardedByScope.getOrInsert(scope, new Set());
    const matches = objectsIn(match ?? {}).map(describeMatch);
    if (denials.has(rule)) {
      // A rule without conditions is a fallback, which a site with `paths` gets even if nothing is left for it.
      const isFallback = (hostnames ?? listeners ?? match) === undefined;
      if (!isFallback && matches.length > 0 && matches.every((one) => forwarded.has(one)))
        yield { keys: ["routes", at], message: SHADOWED };
    } else if ((respond ?? redirect) === undefined) {
      for (const one of matches) forwarded.add(one);
    }
  }
}

function describeMatch({ path_prefix: prefix = "", ...others }: AppSettings): string {
  return JSON.stringify([String(prefix).replace(/\/$/, ""), others]);
}

/** Returns whether a rule responds, redirects some requests, or leads to another app, which may check them. */
function protectsMachines({ respond, redirect, match, to }: AppSettings): boolean {
  if (respond !== undefined || (redirect !== undefined && match !== undefined)) return true;
  return objectsIn(to).some((one) => (one["app"] ?? one["respond"]) !== undefined);
}

function objectsIn(value: unknown): AppSettings[] {
  return [value].flat().filter(isObject);
}

const ACCESS_SYNTAX: Readonly<Record<string, SyntaxTree>> = Object.fromEntries(
  // Lists of networks are long, and their reader rejects every other syntax.
  Object.entries(SETTING_SYNTAX).filter(
    ([name]) => ACCESS_SETTINGS.includes(name) && !/^(?:routes|ip_\w+)$/.test(name),
  ),
);
const CONDITION_SYNTAX = { hostnames: ROUTES_SYNTAX.hostnames, match: ROUTES_SYNTAX.match };
/** The fields that only decide which page a denied client sees. */
const PAGE_FIELDS = ["sign_in_url", "error_url"];
const ACTIONS = ["respond", "redirect", "to"];
const CONDITIONS = ["match", "hostnames", "listeners"];
const EMPTY_RULE = "the access rule has no value; add a value or remove the key";
const EMPTY_ALLOW_LIST =
  "the access rule has no value; add a network, write [] to deny all clients, or remove the key to admit all";
const EMPTY_FIELD =
  "the key has no value, so the rule would forward other requests than intended; add a value or remove the key";
const EMPTY_METHODS =
  "an empty list of methods matches no request; omit the method to match all of them";
const ADMITTING_LISTS = ["ip_allow", "auth_skip_networks", "maintenance_allow"];
const SHADOWED =
  "an earlier rule forwards the requests that this rule denies; move this rule ahead of it, or remove one of the two";
const FINDINGS_MAX = 20;
