/**
 * Converts a container's `patina.settings.*` labels to an app. Any doubt about such a label is an
 * error, because the container must not be published without an access rule that it was meant to have.
 */
import { closestName, didYouMean } from "#base/text/did-you-mean.ts";
import { findRepeatedKey } from "#base/text/key-positions.ts";
import { failure, success, type Result } from "#base/result.ts";
import { guardColumn, guardedRulesOf } from "#model/rows/route-guards.ts";
import {
  describeUnknownKey,
  isListField,
  nestKeys,
  readSettingPath,
} from "#model/settings/settings-patch.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { AppDocument } from "#replica/store/write/objects.ts";
import { listOrphanedOptions } from "../../../filters/auth-mistakes.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { declare, readDeclaration } from "../declaration.ts";
import type { Declared, Labels } from "../labels.ts";
import type { Declaration } from "../source-update.ts";
import { OPERATOR_SETTINGS } from "./label-settings.ts";
import { ANY_AUTH } from "./traefik-rules.ts";

/** `name` is a label's name without `patina.`. */
export function isSettingLabel(name: string): boolean {
  return name.startsWith(PREFIX);
}

/** Returns the names of the known settings that the labels set. */
export function settingNamesIn(labels: Labels): string[] {
  return [...labels.keys()]
    .filter(isSettingLabel)
    .flatMap((label) => readSettingPath(APP_SETTINGS, label.slice(PREFIX.length))?.name ?? []);
}

/** Returns the app that the labels define, or no declaration if none of them is a setting. */
export function declareApp(
  id: string,
  labels: Labels,
  isFromEarlierRelease = false,
): Result<Declared, readonly string[]> {
  const settings: Record<string, unknown> = {};
  // A setting is sorted before its fields, so that `add` finds a field that both of them set.
  const sorted = [...labels].toSorted(
    ([one], [other]) => one.split(".").length - other.split(".").length,
  );
  const errors = sorted.flatMap(([label, text]) => {
    const error = isSettingLabel(label) ? add(settings, label.slice(PREFIX.length), text) : null;
    return error === null ? [] : `patina.${label} ${error}`;
  });
  if (errors.length > 0) return failure(errors);
  if (Object.keys(settings).length === 0) return success({ declarations: [], warnings: [] });
  const { complete, partial } = nestKeys(APP_SETTINGS, settings);
  const body = { settings: { ...complete, ...partial } };
  const app = (isFromEarlierRelease ? readDeclaration : declare)(
    { kind: "apps", id, body },
    APP_SETTINGS,
  );
  if (!app.ok) return failure(app.error.map((line) => `patina.${line}`));
  const warnings = [...app.value.unusableRules, ...app.value.warnings].map(
    (line) => `patina.${line}`,
  );
  return success({ declarations: [app.value.declaration], warnings });
}

/** Returns an entry for `labelByRule` if the labels of `declareApp` have options for authentication, but none. */
export function findOrphanedLabel({ declarations: [app] }: Declared): Record<string, string> {
  const column = (app?.document as AppDocument | undefined)?.settings ?? "";
  const [name] = listOrphanedOptions(APP_SETTINGS.decodeColumn(column).stored ?? {});
  return name === undefined ? {} : { [ANY_AUTH]: `patina.${PREFIX}${name}` };
}

/**
 * Returns the app of a rejected container, if its labels name an access rule. A label counts even if its
 * name is misspelled or its value is invalid. `labels` has the complete names.
 */
export function declareRequiredRules(id: string, labels: readonly string[]): Declaration[] {
  const names = labels.flatMap((label) => {
    const [, prefix, typed] = /^patina\.(set[a-z]*\.)?([^.]+)/i.exec(label) ?? [];
    if (typed === undefined) return [];
    // Without the prefix, only an exact name counts, because other labels resemble settings.
    const name =
      prefix === undefined ? APP_SETTINGS.nameOf(typed) : closestName(typed, APP_SETTINGS.names);
    return name ?? [];
  });
  const rules = [...new Set(names)].filter((name) => APP_SETTINGS.isAccessRule(name));
  const requiredRules = guardedRulesOf(guardColumn(rules));
  if (requiredRules.length === 0) return [];
  const document = { id, name: "", defaultService: null, settings: null };
  return [{ kind: "apps", document, digest: id, isReserved: true, requiredRules }];
}

/** Adds one label's value to `settings`. Returns what is wrong with the label, or null. */
function add(settings: Record<string, unknown>, typed: string, text: string): string | null {
  const path = readSettingPath(APP_SETTINGS, typed);
  if (path === null) {
    const fix = describeUnknownKey(APP_SETTINGS, typed);
    if (fix !== null) return `is unknown; ${fix}`;
    return `is unknown${didYouMean(typed, APP_SETTINGS.names)}`;
  }
  const { name, key } = path;
  if (OPERATOR_SETTINGS.includes(name)) return 'cannot be a label; use "patina apps set"';
  if (text === "") return "is empty, as if a variable was not set; give it a value or remove it";
  const before = settings[name];
  if (key !== null && APP_SETTINGS.readerOf(name).isMap === true) {
    if (before !== undefined && (typeof before !== "object" || Object.hasOwn(before ?? {}, key)))
      return REPEATED;
    settings[name] = { ...before, [key]: text === "null" ? null : text };
    return null;
  }
  const target = key === null ? name : `${name}.${key}`;
  const hasField = key !== null && isObject(before) && Object.hasOwn(before, key);
  if (hasField || settings[target] !== undefined) return REPEATED;
  try {
    const isJson = /^["[{]/.test(text);
    const plain = isListField(APP_SETTINGS, path) ? text.split(/ ?, ?/) : text;
    settings[target] = isJson ? JSON.parse(text) : plain;
    const repeated = isJson ? findRepeatedKey(text) : null;
    return repeated === null ? null : `repeats the key ${repeated.key}; remove one of the two`;
  } catch {
    // The parser's message would quote the value, which can be a secret.
    return "is not valid JSON";
  }
}

const PREFIX = "settings.";
const REPEATED = "sets a value that another label sets too";
