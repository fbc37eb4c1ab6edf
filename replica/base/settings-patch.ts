/**
 * A change of some settings of an app, as `PATCH /v1/apps/{id}` takes it. It is no JSON merge patch, because
 * null has a meaning among headers already: it removes one from a message.
 */
import {
  readSettings,
  SETTINGS_LENGTH_MAX,
  settingNameOf,
  withDefaults,
  type AppSettings,
  type SettingName,
} from "./app-settings.ts";
import { failure, success, type Result } from "./machine.ts";
import { isObject } from "./setting-values.ts";

/** A setting, or one header of it in lower case. */
export interface SettingPath {
  readonly name: SettingName;
  readonly header: string | null;
}

export interface SettingsPatch {
  readonly unset: readonly SettingPath[];
  /** Applied after `unset`. Headers are merged by name. */
  readonly set: AppSettings;
}

/** Reads `via` or `request_headers.X-Plan`; null = there is no such setting. */
export function readSettingPath(typed: string): SettingPath | null {
  const [first = "", ...rest] = typed.trim().split(".");
  const name = settingNameOf(first);
  if (name === null) return null;
  if (rest.length === 0) return { name, header: null };
  return name.endsWith("_headers") ? { name, header: rest.join(".").toLowerCase() } : null;
}

/**
 * The column `apps.settings` after a patch. What the patch does not name stays, also what this version
 * cannot read: a later one may have written it. Fails where the result is beyond a limit.
 */
export function patchSettingsColumn(
  column: string | null,
  { set, unset }: SettingsPatch,
): Result<string | null, string> {
  const stored = objectIn(column);
  const known: Record<string, unknown> = { ...readSettings(stored).settings };
  for (const { name, header } of unset) {
    const others =
      header === null ? [] : Object.entries(known[name] ?? {}).filter(([one]) => one !== header);
    if (others.length === 0) delete known[name];
    else known[name] = Object.fromEntries(others);
  }
  const {
    settings,
    problems: [problem],
  } = readSettings(withDefaults(set, known));
  if (problem !== undefined)
    return failure(`${problem.name || "settings"}: allowed: ${problem.allowed}`);
  const replaced = new Set([...Object.keys(settings), ...unset.map(({ name }) => name)]);
  const unread = Object.entries(stored).filter(
    ([name]) => !replaced.has(settingNameOf(name) ?? name),
  );
  const text = JSON.stringify({ ...settings, ...Object.fromEntries(unread) });
  if (text.length <= SETTINGS_LENGTH_MAX) return success(text === "{}" ? null : text);
  return failure(`settings: allowed: at most ${SETTINGS_LENGTH_MAX} characters of JSON`);
}

/** Empty for a column that edges ignore as a whole. */
function objectIn(column: string | null): Readonly<Record<string, unknown>> {
  if (column === null || column.length > SETTINGS_LENGTH_MAX) return {};
  try {
    const parsed: unknown = JSON.parse(column);
    return isObject(parsed) ? parsed : {};
  } catch (error) {
    if (error instanceof SyntaxError) return {};
    throw error;
  }
}
