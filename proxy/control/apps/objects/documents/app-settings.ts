/**
 * Validates app settings in two steps. A body may be parsed on a worker thread that has no settings schema,
 * so that step only limits their size and keeps them as JSON. `settings-tasks.ts` then applies the schema.
 */
import { z } from "zod";
import { findAmbiguousUnits } from "#base/text/duration.ts";
import { success, type Result } from "#base/result.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import { nestKeys, readSettingPath, type SettingsPatch } from "#model/settings/settings-patch.ts";
import {
  type AppSettings,
  EMPTY_SETTINGS,
  SETTINGS_LENGTH_MAX,
  type SettingsSchema,
} from "#model/settings/settings-schema.ts";
import { appSettings } from "../../../../../replica/config-fields.ts";
import type { AppDocument } from "../../../../../replica/store/write/objects.ts";
import { ineffectiveSettings } from "./setting-effects.ts";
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

/** Validates the settings of a document from `readDocument`, and converts them to their stored form. */
export function checkApp(
  schema: SettingsSchema,
  document: AppDocument,
): Result<AppDocument, readonly string[]> {
  const written: unknown = JSON.parse(document.settings ?? "{}");
  const read = parse(z.object({ settings: appSettings(schema) }), { settings: written });
  if (!read.ok) return read;
  const empty = typeof document.settings === "string" ? EMPTY_SETTINGS : null;
  return success({ ...document, settings: schema.toColumn(read.value.settings) ?? empty });
}

/**
 * Returns the likely mistakes in valid settings. `json` comes from `uncheckedSettings`, and `checked` is
 * the column or the patch's settings that validation has made of it.
 */
export function settingWarnings(
  schema: SettingsSchema,
  json: string | null | undefined,
  checked: AppSettings | string | null | undefined,
): string[] {
  const normalized = typeof checked === "string" ? schema.decodeColumn(checked).stored : checked;
  const written = parseObject(json ?? "{}") ?? {};
  // YAML reads a key without a value as null, for example if a template's variable is unset.
  const empty = Object.keys(written).filter(
    (name) => written[name] === null && schema.isAccessRule(schema.nameOf(name) ?? ""),
  );
  const ambiguous = findAmbiguousUnits(written, (key) => /ms$/i.test(key));
  return [
    ...empty.map(
      (name) =>
        `settings.${name}: the access rule has no value, so it is ignored and the app may be open;` +
        " add a value or remove the key",
    ),
    ...ambiguous.map(({ keys, warning }) => `settings.${keys.join(".")}: ${warning}`),
    ...schema.syntaxWarnings(normalized ?? null),
    ...ineffectiveSettings(normalized ?? null),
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
  const names = Object.keys(partial);
  if (!read.ok || names.length === 0) return read;
  return success({ ...read.value, set: { ...read.value.set, ...partial }, partial: names });
}

function withoutBigint(_key: string, value: unknown): unknown {
  if (typeof value !== "bigint") return value;
  return Number.isSafeInteger(Number(value)) ? Number(value) : String(value);
}
