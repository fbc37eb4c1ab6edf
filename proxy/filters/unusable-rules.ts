/**
 * Finds the access rules that are well-formed, but can never work as they are written. Every writer of settings
 * rejects them. Edges still apply stored ones, because denying their apps would cause an outage at an upgrade.
 */
import { type SyntaxTree, syntaxWarnings } from "#model/settings/foreign-syntax.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { ROUTES_SYNTAX } from "../../routing/rules/rule-syntax.ts";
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
    ...syntaxWarnings(syntax, normalized)
      .filter(({ keys }) => !PAGE_FIELDS.includes(String(keys.at(-1))) || keys[0] === "routes")
      .map(({ keys, warning }) => ({ keys, message: warning })),
  ];
  return all.slice(0, FINDINGS_MAX);
}

/** Returns one line for each unusable rule. `field` is the name of the settings in their document. */
export function describeUnusableRules(
  written: AppSettings,
  normalized: AppSettings | null,
  field = "settings",
): string[] {
  return findUnusableRules(written, normalized ?? {}).map(
    ({ keys, message }) => `${field}.${keys.join(".")}: ${message}`,
  );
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
const FINDINGS_MAX = 20;
