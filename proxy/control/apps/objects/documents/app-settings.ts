/**
 * Validates app settings in two steps. A body may be parsed on a worker thread that has no settings schema,
 * so that step only limits their size and keeps them as JSON. `settings-tasks.ts` then applies the schema.
 */
import { z } from "zod";
import { findAmbiguousUnits } from "#base/text/duration.ts";
import { failure, success, type Result } from "#base/result.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import { nestKeys, readSettingPath, type SettingsPatch } from "#model/settings/settings-patch.ts";
import {
  type AppSettings,
  EMPTY_SETTINGS,
  SETTINGS_LENGTH_MAX,
  type SettingsSchema,
} from "#model/settings/settings-schema.ts";
import { appSettings } from "#replica/config-fields.ts";
import type { AppDocument } from "#replica/store/write/objects.ts";
import { describeUnusableRules } from "#proxy/filters/unusable-rules.ts";
import { parse } from "./validation.ts";

export interface UncheckedPatch {
  /** A JSON object. */
  readonly set: string;
  readonly unset: readonly string[];
}

/** Converts settings to JSON. They can shrink when they are normalized, so this limit is generous. */
export const uncheckedSettings = z
  .transform((written: Record<string, unknown>) => JSON.stringify(written, withoutBigint))
  .refine(
    (json) => json.length <= 2 * SETTINGS_LENGTH_MAX,
    `an object of at most ${SETTINGS_LENGTH_MAX} characters of JSON`,
  );

export interface CheckedApp {
  /** The document with its settings in their stored form. */
  readonly document: AppDocument;
  /** The normalized settings. */
  readonly settings: AppSettings;
  /** Describes the access rules that cannot work. They are errors, unless they are already published. */
  readonly unusableRules: readonly string[];
}

/** Validates the settings of a document from `readDocument`. */
export function checkApp(
  schema: SettingsSchema,
  document: AppDocument,
): Result<CheckedApp, readonly string[]> {
  const written = JSON.parse(document.settings ?? "{}") as AppSettings;
  const read = parse(APP_SCHEMAS.getOrInsertComputed(schema, appSchemaOf), { settings: written });
  if (!read.ok) return read;
  const empty = typeof document.settings === "string" ? EMPTY_SETTINGS : null;
  const { settings } = read.value;
  return success({
    document: { ...document, settings: schema.toColumn(settings) ?? empty },
    settings,
    unusableRules: describeUnusableRules(written, settings),
  });
}

/**
 * Returns the likely mistakes in valid settings. `json` comes from `uncheckedSettings`, and `normalized` is
 * the result of its validation.
 */
export function settingWarnings(
  schema: SettingsSchema,
  json: string | null | undefined,
  normalized: AppSettings,
): string[] {
  const written = parseObject(json ?? "{}") ?? {};
  const ambiguous = findAmbiguousUnits(written, (key) => /ms$/i.test(key));
  return [
    ...ambiguous.map(({ keys, warning }) => `settings.${keys.join(".")}: ${warning}`),
    ...schema.syntaxWarnings(normalized),
  ];
}

export function checkPatch(
  schema: SettingsSchema,
  { set, unset }: UncheckedPatch,
): Result<SettingsPatch, readonly string[]> {
  const path = z
    .string()
    .refine(
      (name) => readSettingPath(schema, name) !== null,
      "a setting's name, or one key such as request_headers.NAME or cache.bypass_paths",
    );
  const paths = z
    .array(path)
    .transform((names) => names.flatMap((name) => readSettingPath(schema, name) ?? []));
  const { complete, partial } = nestKeys(schema, parseObject(set) ?? {});
  const read = parse(z.object({ set: appSettings(schema), unset: paths }), {
    set: complete,
    unset,
  });
  if (!read.ok) return read;
  const all = { ...read.value.set, ...partial };
  const unusable = describeUnusableRules(complete, all, "set");
  if (unusable.length > 0) return failure(unusable);
  const names = Object.keys(partial);
  return names.length === 0 ? read : success({ ...read.value, set: all, partial: names });
}

function appSchemaOf(schema: SettingsSchema) {
  return z.object({ settings: appSettings(schema) });
}

/** Building a schema takes longer than checking a small app with it. */
const APP_SCHEMAS = new WeakMap<SettingsSchema, ReturnType<typeof appSchemaOf>>();

function withoutBigint(_key: string, value: unknown): unknown {
  if (typeof value !== "bigint") return value;
  return Number.isSafeInteger(Number(value)) ? Number(value) : String(value);
}
