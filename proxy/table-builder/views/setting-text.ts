/** Formats app settings and routing rules for display, without the secrets that they can contain. */
import type { AppRule } from "./view-schemas.ts";
import { describeEffects, effectsOf } from "#routing/rules/rule-effects.ts";
import type { Rule, RuleMatch } from "#routing/rules/rule-settings.ts";
import { redactSetting } from "../../filters/redacted-settings.ts";

/**
 * Returns a setting's value as JSON of at most `lengthMax` characters. The value need not be valid.
 * A setting that this version does not know is replaced entirely.
 */
export function settingText(typedName: string, value: unknown, lengthMax: number): string {
  // Redacting thousands of rules would block the table thread. Each part needs at least one character.
  return truncate(JSON.stringify(redactSetting(typedName, value, lengthMax)), lengthMax);
}

export function truncate(text: string, lengthMax: number): string {
  if (text.length <= lengthMax) return text;
  // A slice would keep the whole string in memory, so the result is copied.
  return structuredClone(`${text.slice(0, lengthMax - 3)}...`.toWellFormed());
}

export function ruleView(rule: Rule): AppRule {
  const hostnames = rule.hostnames === undefined ? [] : [`host ${rule.hostnames.join(", ")}`];
  const alternatives = (rule.match ?? []).map(matchText).join(" or ");
  const listeners = (rule.listeners ?? [])
    .map((one) => Object.entries(one).flat().join(" "))
    .join(" or ");
  const effects = effectsOf(rule, 0);
  const action = [actionText(rule), ...(effects ? describeEffects(effects) : [])].join("; ");
  const match = [...hostnames, listeners, alternatives].filter((part) => part !== "").join("; ");
  return {
    name: rule.name ?? null,
    match: truncate(match, RULE_LENGTH_MAX),
    action: truncate(action, RULE_LENGTH_MAX),
  };
}

/** Names the headers, cookies and parameters without their values, which can be passwords. */
function matchText(match: RuleMatch): string {
  const { path, path_prefix, path_regex, method, headers, cookies, query } = match;
  return [
    ...(method === undefined ? [] : [`method ${method.join(", ")}`]),
    ...(path === undefined ? [] : [`path ${path}`]),
    ...(path_prefix === undefined ? [] : [`path_prefix ${path_prefix}`]),
    ...(path_regex === undefined ? [] : [`path_regex ${path_regex}`]),
    ...Object.keys({ ...headers, ...match.headers_regex }).map((name) => `header ${name}`),
    ...Object.keys({ ...cookies, ...match.cookies_regex }).map((name) => `cookie ${name}`),
    ...Object.keys({ ...query, ...match.query_regex }).map((name) => `parameter ${name}`),
  ].join(" and ");
}

function actionText({
  respond,
  redirect,
  to,
  strip_prefix,
  replace_prefix,
  rewrite_path,
  replace_path = rewrite_path,
}: Rule): string {
  if (respond !== undefined) return `respond with ${respond.status ?? "a fixed response"}`;
  const prefix = strip_prefix === true ? "/" : replace_prefix;
  const whole = replace_path === undefined ? "" : `, replacing the path with ${replace_path}`;
  const rewrite = prefix === undefined ? whole : `, replacing the prefix with ${prefix}`;
  if (redirect !== undefined) {
    const parts = Object.entries(redirect).map(([name, value]) => `${name} ${value}`);
    return `redirect (${parts.join(", ")})${rewrite}`;
  }
  const destinations = (to ?? [{}]).map(
    ({ app = "this app", service, version, weight, respond: fixed }) =>
      [
        fixed === undefined ? app : `a fixed ${fixed.status ?? 200} response`,
        service && `service ${service}`,
        version && `version ${version}`,
        weight !== undefined && `(weight ${weight})`,
      ]
        .filter(Boolean)
        .join(" "),
  );
  return `forward to ${destinations.join(", ")}${rewrite}`;
}

const RULE_LENGTH_MAX = 500;
