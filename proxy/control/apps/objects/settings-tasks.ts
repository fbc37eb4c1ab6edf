/**
 * The operations on an app's settings whose cost grows with the settings. Their inputs and results are plain
 * data, so that `settings-runner.ts` can run them on a worker thread.
 */
import type { UnsettledAccess } from "#model/rows/access-versions.ts";
import { PatinaError } from "#base/errors.ts";
import { failure, success, type Result } from "#base/result.ts";
import { patchSettingsColumn, type SettingsPatch } from "#model/settings/settings-patch.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { type ErrorRecord, errorToRecord } from "#replica/store/errors.ts";
import type { AppDocument, StoredObject } from "#replica/store/write/objects.ts";
import { listOrphanedOptions } from "../../../filters/auth-mistakes.ts";
import {
  findForbidden,
  type Permission,
  resolveAccess,
} from "../../../filters/access-resolution.ts";
import { coversRules } from "../../../filters/protection-changes.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { assertSettingsAllowed, assertValuesAllowed } from "../tokens/app-limits.ts";
import {
  checkApp,
  checkPatch,
  settingWarnings,
  type UncheckedPatch,
} from "./documents/app-settings.ts";
import { printObject } from "./documents/print-object.ts";
import { checkRegexCost, type SettingsWrite } from "./documents/regex-cost.ts";

export type SettingsTasks = typeof TASKS;

export interface TaskCall {
  readonly name: keyof SettingsTasks;
  readonly input: unknown;
}

export interface TaskOutcome {
  readonly result: Result<unknown, ErrorRecord>;
  readonly durationMs: number;
}

type Columns = Parameters<typeof assertValuesAllowed>[1];
type AccessContext = Parameters<typeof resolveAccess>[1];
interface AccessChange {
  readonly binding: readonly string[];
  readonly next: string | null;
  readonly permission: Permission;
  readonly context: AccessContext;
}
type Checked<Value> = Result<Value & { readonly warnings: string[] }, readonly string[]>;

/** Runs a task. The API's worker threads call this function by its name, without a body. */
export function parseBody(_json: null, { name, input }: TaskCall): TaskOutcome {
  const startMs = performance.now();
  let result: TaskOutcome["result"];
  try {
    result = success(TASKS[name](input as never));
  } catch (error) {
    if (!(error instanceof PatinaError)) throw error;
    result = failure(errorToRecord(error));
  }
  return { result, durationMs: performance.now() - startMs };
}

const TASKS = {
  validateApp,
  validatePatch,
  applyPatch: ({ before, patch }: { before: string | null; patch: SettingsPatch }) =>
    patchSettingsColumn(APP_SETTINGS, before, patch),
  authorizeApp: (columns: Columns) => assertSettingsAllowed(APP_SETTINGS, columns),
  authorizePatch: (columns: Columns) => assertValuesAllowed(APP_SETTINGS, columns),
  resolveAccess: ({ unsettled, context }: { unsettled: UnsettledAccess; context: AccessContext }) =>
    resolveAccess(unsettled, context),
  findForbidden: ({ binding, next, permission, context }: AccessChange) =>
    findForbidden(binding, next, permission, context),
  coversRules: ({ id, column, rules }: { id: string; column: string; rules: AppSettings }) =>
    coversRules(APP_SETTINGS.decodeColumn(column).stored ?? {}, rules, id),
  read: (column: string) => APP_SETTINGS.readColumn(column).settings,
  print: (app: StoredObject) => JSON.stringify(printObject("apps", app, APP_SETTINGS)),
};

/** `orphaned` lists the options that need the authentication in `proxy.app_defaults`, unless they already do. */
function validateApp(
  write: SettingsWrite & { readonly document: AppDocument },
): Checked<{ document: AppDocument; orphaned: string[] }> {
  const checked = checkApp(APP_SETTINGS, write.document);
  if (!checked.ok) return checked;
  const { document, settings, unusableRules } = checked.value;
  if (unusableRules.length > 0) return failure(unusableRules);
  const cost = checkRegexCost(APP_SETTINGS, write, "settings", settings);
  if (cost.errors.length > 0) return failure(cost.errors);
  const warnings = settingWarnings(APP_SETTINGS, write.document.settings, settings);
  const options = listOrphanedOptions(settings);
  // A patch can leave such options, and a client must be able to publish what it has read.
  const before = options.length > 0 ? APP_SETTINGS.decodeColumn(write.before ?? "").stored : null;
  const known = listOrphanedOptions(before ?? {});
  const orphaned = options.every((name) => known.includes(name)) ? [] : options;
  return success({ document, orphaned, warnings: [...warnings, ...cost.warnings] });
}

function validatePatch(
  write: SettingsWrite & { readonly patch: UncheckedPatch },
): Checked<{ patch: SettingsPatch }> {
  const checked = checkPatch(APP_SETTINGS, write.patch);
  if (!checked.ok) return checked;
  const { set } = checked.value;
  const cost = checkRegexCost(APP_SETTINGS, write, "set", set);
  if (cost.errors.length > 0) return failure(cost.errors);
  return success({
    patch: checked.value,
    warnings: [...cost.warnings, ...settingWarnings(APP_SETTINGS, write.patch.set, set)],
  });
}
