/**
 * Applies the body of `PATCH /v1/apps/{id}` to an app's settings. The format is not a JSON merge patch,
 * because null already has a meaning in header rules: it removes the header from a message.
 */
import { failure, success, type Result } from "#base/result.ts";
import { flag, isObject } from "./setting-values.ts";
import {
  type AppSettings,
  EMPTY_SETTINGS,
  SETTINGS_LENGTH_MAX,
  type SettingsSchema,
} from "./settings-schema.ts";

/** Names a setting, or one lower-case key of a setting that is a map or an object. */
export interface SettingPath {
  readonly name: string;
  readonly key: string | null;
}

export interface SettingsPatch {
  readonly unset: readonly SettingPath[];
  /** Applied after `unset`. Maps are merged by key. */
  readonly set: AppSettings;
  /** The settings of which `set` has only some fields. They are validated with their other fields. */
  readonly partial?: readonly string[];
}

/** Parses a path such as `via`, `request_headers.X-Plan` or `cors.origins`. Returns null if it is unknown. */
export function readSettingPath(schema: SettingsSchema, typed: string): SettingPath | null {
  const [first = "", ...rest] = typed.trim().split(".");
  const name = schema.nameOf(first);
  if (name === null) return null;
  if (rest.length === 0) return { name, key: null };
  const key = rest.join(".").toLowerCase();
  if (schema.readerOf(name).isMap === true) return { name, key };
  const field = key.replaceAll("-", "_");
  return fieldsOf(schema, name).has(field) ? { name, key: field } : null;
}

/** Explains why `readSettingPath` has rejected a path. Returns null if it starts with an unknown setting. */
export function describeUnknownKey(schema: SettingsSchema, typed: string): string | null {
  const name = schema.nameOf(typed.trim().split(".")[0] ?? "");
  if (name === null) return null;
  const keys = [...fieldsOf(schema, name).keys()];
  return keys.length === 0
    ? `write all of ${name} as one value`
    : `the keys of ${name} are ${keys.join(", ")}`;
}

/** Returns whether a path names a field that takes a list, which text separates with commas. */
export function isListField(schema: SettingsSchema, { name, key }: SettingPath): boolean {
  return isList(fieldsOf(schema, name).get(key ?? "") ?? {});
}

/**
 * Moves keys such as `cache.purge_on_deploy` into their settings. `partial` has the objects of which
 * `written` sets only some fields. A key that is unknown or contradicts its setting stays as it is.
 */
export function nestKeys(
  schema: SettingsSchema,
  written: AppSettings,
): { complete: AppSettings; partial: AppSettings } {
  const complete = new Map<string, unknown>();
  const partial = new Map<string, unknown>();
  const entries = Object.entries(written).map(
    ([typed, value]) => [typed, readSettingPath(schema, typed), value] as const,
  );
  for (const [typed, path, value] of entries)
    if (path === null || path.key === null) complete.set(typed, value);
  for (const [typed, path, value] of entries) {
    if (path === null || path.key === null) continue;
    const given = complete.keys().find((one) => schema.nameOf(one) === path.name);
    const isComplete = given !== undefined || schema.readerOf(path.name).isMap === true;
    const target = isComplete ? complete : partial;
    const name = given ?? path.name;
    const before = target.get(name) ?? {};
    if (isObject(before)) target.set(name, { ...before, [path.key]: value });
    else if (flag.read(before) === true) target.set(name, { [path.key]: value });
    else complete.set(typed, value);
  }
  return { complete: Object.fromEntries(complete), partial: Object.fromEntries(partial) };
}

/**
 * Returns the column `apps.settings` after a patch, or fails if the result exceeds a limit. Settings that
 * the patch does not name are kept even if they are invalid, because a later version may have written them.
 */
export function patchSettingsColumn(
  schema: SettingsSchema,
  column: string | null,
  { set, unset, partial = [] }: SettingsPatch,
): Result<string | null, string> {
  const { stored, rules } = schema.decodeColumn(column ?? "");
  const valid = schema.read(stored).settings;
  const known: Record<string, unknown> = { ...valid };
  const removed = new Set<string>();
  // An invalid object keeps its other fields too, so that a patch cannot drop them unnoticed.
  const objectOf = (name: string): AppSettings | undefined =>
    [removed.has(name) ? null : (known[name] ?? stored?.[name])].find(isObject);
  for (const { name, key } of unset) {
    const isField = key !== null && schema.readerOf(name).isMap !== true;
    const before = isField ? objectOf(name) : known[name];
    if (isField && before === undefined) continue;
    const others = key === null ? [] : Object.entries(before ?? {}).filter(([one]) => one !== key);
    if (isField || others.length > 0) {
      known[name] = Object.fromEntries(others);
    } else {
      delete known[name];
      removed.add(name);
    }
  }
  const merged = partial.map((name) => [name, { ...objectOf(name), ...(set[name] as object) }]);
  const changed: AppSettings = { ...set, ...Object.fromEntries(merged) };
  const { settings, problems } = schema.read(schema.merge(changed, known), valid);
  const [problem] = problems;
  if (problem !== undefined) {
    const { name, path = [], found } = problem;
    if (path.length > 0 && found === undefined)
      return failure(`${name}.${path[0]}: found nothing; allowed: ${problem.allowed}`);
    return failure(`${[name || "settings", ...path].join(".")}: allowed: ${problem.allowed}`);
  }
  const replaced = new Set([...Object.keys(settings), ...removed]);
  const unread = Object.entries(stored ?? {}).filter(
    ([name]) => !replaced.has(schema.nameOf(name) ?? name),
  );
  // An access rule that cannot be read keeps denying requests until a patch sets or unsets it.
  const brokenRules = rules.filter((name) => !replaced.has(name));
  const patched = schema.toColumn({ ...settings, ...Object.fromEntries(unread) }, brokenRules);
  // An app whose last setting is removed must stay public on edges that require settings.
  if (patched === null) return success(column ? EMPTY_SETTINGS : null);
  if (patched.length <= SETTINGS_LENGTH_MAX) return success(patched);
  return failure(`settings: allowed: at most ${SETTINGS_LENGTH_MAX} characters of JSON`);
}

interface JsonSchema {
  readonly type?: unknown;
  readonly anyOf?: readonly JsonSchema[];
  readonly properties?: Readonly<Record<string, JsonSchema>>;
}

/** Returns the fields of a setting that can be one object. A list of objects has none. */
function fieldsOf(schema: SettingsSchema, name: string): ReadonlyMap<string, JsonSchema> {
  const described: JsonSchema = schema.readerOf(name).jsonSchema;
  const forms = isList(described) ? [] : (described.anyOf ?? [described]);
  return new Map(forms.flatMap(({ properties = {} }) => Object.entries(properties)));
}

function isList({ type, anyOf = [] }: JsonSchema): boolean {
  return type === "array" || anyOf.some(isList);
}
