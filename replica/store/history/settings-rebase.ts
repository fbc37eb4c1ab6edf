/** Applies a patch of an app's settings to other settings than those it was made for. */
import { isDeepStrictEqual } from "node:util";
import { failure, success, type Result } from "#base/result.ts";
import { protect, unprotect } from "#model/settings/protected-settings.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import type { SettingsSwap } from "../write/objects.ts";

/**
 * Returns the column `current` with the settings that the patch has changed. Fails with the name of a
 * setting that has a third value there, because the patch's author may not be allowed to replace that.
 */
export function rebaseSettings(
  patch: SettingsSwap,
  current: string | null,
): Result<string | null, string> {
  if (current === patch.before || current === patch.after) return success(patch.after);
  const before = decode(patch.before);
  const after = decode(patch.after);
  const present = decode(current);
  if (before === null || after === null || present === null) return failure("settings");
  const settings = new Map(present.settings);
  const rules = new Set(present.rules);
  for (const name of new Set([...before.settings.keys(), ...after.settings.keys()])) {
    const [was, wanted] = [before.settings.get(name), after.settings.get(name)];
    if (isDeepStrictEqual(was, wanted)) continue;
    const found = settings.get(name);
    if (!isDeepStrictEqual(found, was) && !isDeepStrictEqual(found, wanted)) return failure(name);
    if (wanted === undefined) settings.delete(name);
    else settings.set(name, wanted);
    if (after.rules.includes(name)) rules.add(name);
    else rules.delete(name);
  }
  if (settings.size + rules.size === 0) return success(null);
  return success(JSON.stringify(protect(Object.fromEntries(settings), [...rules])));
}

function decode(column: string | null) {
  const parsed = column === null || column === "" ? {} : parseObject(column);
  if (parsed === null) return null;
  const { stored, rules } = unprotect(parsed);
  return { settings: new Map(Object.entries(stored)), rules };
}
