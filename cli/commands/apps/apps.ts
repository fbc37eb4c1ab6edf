/** `patina apps set` and `patina apps unset`, which change settings through a replica's API. */
import { quotableValue } from "#base/text/secrets.ts";
import { findAmbiguousUnits } from "#base/text/duration.ts";
import { findRepeatedKey } from "#base/text/key-positions.ts";
import { formatPem } from "#base/net/pem.ts";
import { decodeUserText } from "#base/text/user-text.ts";
import { isPkcs7 } from "#base/net/pkcs7.ts";
import { errorText } from "#base/errors.ts";
import { isObject } from "#model/settings/setting-values.ts";
import {
  describeUnknownKey,
  isListField,
  readSettingPath,
  type SettingPath,
} from "#model/settings/settings-patch.ts";
import { usageError } from "../../errors.ts";
import { callApi, requireSuccess, getIfExists } from "../client/api-client.ts";
import { callJson, objectPath } from "../client/objects-client.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { apiTarget } from "../client/targets.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { ACCESS_SETTINGS } from "#proxy/filters/unusable-rules.ts";
import { readFileSync } from "node:fs";
import { isDeepStrictEqual } from "node:util";
import type { App, AppsOptions } from "./app-views.ts";

/**
 * Atomically applies any number of settings, each given as `NAME=VALUE` or `NAME VALUE`. The name
 * `default_service` is accepted too, and is written first.
 */
export async function set(
  id: string,
  words: readonly string[],
  options: AppsOptions & { readonly create?: boolean },
): Promise<void> {
  const settings: Record<string, unknown> = {};
  const given = new Map<string, unknown>();
  const left = [...words];
  let service: string | undefined;
  for (let word = left.shift(); word !== undefined; word = left.shift()) {
    const [typed = "", ...rest] = word.split("=");
    const path = typed === "default_service" ? null : requirePath(typed);
    const text = rest.length > 0 ? rest.join("=") : left.shift();
    if (text === undefined) throw usageError(`${typed} has no value; use ${typed}=VALUE`);
    if (path === null) {
      service = text;
      continue;
    }
    // The API merges a field with the stored ones, so concurrent changes of other fields are not lost.
    const isField = path.key !== null && APP_SETTINGS.readerOf(path.name).isMap !== true;
    const name = isField ? `${path.name}.${path.key}` : path.name;
    const before = settings[name];
    const value = isField ? readField(path, text) : readValue(path, text);
    settings[name] = isObject(before) && isObject(value) ? { ...before, ...value } : value;
    for (const [key, one] of partsOf(name, value)) {
      const isRepeated = given.has(key) && !isDeepStrictEqual(given.get(key), one);
      if (isRepeated && ACCESS_SETTINGS.includes(path.name))
        throw usageError(`${key} is set more than once; write all of its entries in one value`);
      if (isRepeated)
        remark(`patina: warning: ${key} is set more than once, so only one of its values is used`);
      given.set(key, one);
    }
  }
  const needsRow = service !== undefined || options.create === true;
  await patch(id, { set: settings }, options, needsRow ? await putRow(id, service, options) : null);
}

/** Creates an app or changes its default service, which a patch cannot do. Returns the version, or null. */
async function putRow(
  id: string,
  service: string | undefined,
  options: AppsOptions,
): Promise<number | null> {
  const app = await readApp(id, options);
  if (app !== null && (service === undefined || service === app.default_service)) return null;
  if (app?.unreadable_settings !== undefined) {
    throw usageError(
      `changing default_service would remove settings of ${id} that this host cannot read` +
        ` (${app.unreadable_settings.join(", ")}); correct them, or upgrade the host first`,
    );
  }
  // Empty settings would make a new app public until the patch has added its rules.
  const settings = app && { ...app.settings };
  const body = { name: app?.name, settings, default_service: service || null };
  const call = { method: "PUT", path: objectPath("apps", id), body } as const;
  return (await callJson<{ version: number | null }>(apiTarget(options), call)).version;
}

/** Returns the paths that a value sets, each with its part of the value. */
function partsOf(name: string, value: unknown): [string, unknown][] {
  if (!isObject(value)) return [[name, value]];
  return Object.entries(value).map(([key, one]) => [`${name}.${key}`, one]);
}

export async function unset(
  id: string,
  names: readonly string[],
  options: AppsOptions,
): Promise<void> {
  for (const name of names) requirePath(name);
  await patch(id, { unset: names }, options);
}

async function patch(
  id: string,
  body: object,
  options: AppsOptions,
  earlierVersion: number | null = null,
): Promise<void> {
  const version = (await patchApp(id, body, options)) ?? earlierVersion;
  if (options.json === true) return printJson({ version });
  print(`${id}: ${version === null ? "no change" : `version ${version}`}`);
}

/** Returns the app, or null if it has no row of its own. */
export async function readApp(id: string, options: AppsOptions): Promise<App | null> {
  return await getIfExists<App>(apiTarget(options), objectPath("apps", id));
}

/** Returns the version of the write, or null if nothing has changed. */
export async function patchApp(
  id: string,
  body: object,
  options: AppsOptions,
): Promise<number | null> {
  const answer = await callApi(apiTarget(options), {
    method: "PATCH",
    path: objectPath("apps", id),
    body,
  });
  const { version, warnings = [] } = JSON.parse(await requireSuccess(answer)) as {
    version: number | null;
    warnings?: string[];
  };
  remark(warnings.map((line) => `${id}: ${line}`));
  return version;
}

function requirePath(typed: string): SettingPath {
  const path = readSettingPath(APP_SETTINGS, typed);
  if (path !== null) return path;
  const fix =
    describeUnknownKey(APP_SETTINGS, typed) ?? `allowed: ${APP_SETTINGS.names.join(", ")}`;
  throw usageError(`unknown setting "${typed}"; ${fix}`);
}

/** The API validates the value, because that can depend on the setting's other fields. */
function readField(path: SettingPath, typed: string): unknown {
  const text = typed.startsWith("@") ? readValueFile(typed.slice(1)).trim() : typed;
  const value = textOrJson(`${path.name}.${path.key}`, text);
  return value === text && isListField(APP_SETTINGS, path) ? text.split(/ ?, ?/) : value;
}

function readValue({ name, key: header }: SettingPath, typed: string): unknown {
  const { read, isMap } = APP_SETTINGS.readerOf(name);
  // Header values could always begin with "@", so they are never read from a file.
  const isFile = typed.startsWith("@") && !name.endsWith("_headers");
  const text = isFile ? readValueFile(typed.slice(1)) : typed;
  const written =
    header === null ? textOrJson(name, text) : { [header]: text === "null" ? null : text };
  const value = read(written);
  const ambiguous = findAmbiguousUnits({ [name]: written }, (key) => key.endsWith("_ms"));
  remark(ambiguous.map(({ keys, warning }) => `${keys.join(".")}: ${warning}`));
  if (value !== undefined) return value;
  const { allowed, ...part } = APP_SETTINGS.problemWith(name, written);
  if (part.path !== undefined) {
    const found = JSON.stringify(quotableValue(part.found ?? null, [name, ...part.path])).slice(
      0,
      80,
    );
    throw usageError(`${[name, ...part.path].join(".")}: found ${found}; allowed: ${allowed}`);
  }
  const hint = isMap === true ? `; write ${name}.NAME=VALUE` : "";
  throw usageError(
    `${name}: found "${header === null ? "" : `${header}: `}${isFile ? typed : String(quotableValue(typed, [name]))}"; allowed: ${allowed}${header === null ? hint : ""}`,
  );
}

function readValueFile(path: string): string {
  try {
    const bytes = readFileSync(path);
    // A .p7b file is usually binary, and settings are text.
    if (isPkcs7(bytes)) return formatPem("PKCS7", bytes);
    // Other DER starts with these bytes. The setting's parser rejects it, and explains how to convert it.
    return bytes[0] === 0x30 && bytes[1] === 0x82 ? bytes.toString() : decodeUserText(bytes);
  } catch (error) {
    throw usageError(`cannot read the value from ${path}: ${errorText(error)}`);
  }
}

function textOrJson(name: string, text: string): unknown {
  if (!/^\s*["[{]/.test(text)) return text;
  try {
    const value: unknown = JSON.parse(text);
    const repeated = findRepeatedKey(text);
    if (repeated !== null && ACCESS_SETTINGS.includes(name.split(".")[0] ?? ""))
      throw usageError(`${name} repeats the key ${repeated.key}; merge the two, or remove one`);
    if (repeated !== null)
      remark(
        `patina: warning: ${name} repeats the key ${repeated.key}, so only its last value is used`,
      );
    return value;
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
    throw usageError(
      `${name}: ${errorText(error)}; put JSON in single quotes, or write a list as a,b`,
    );
  }
}
