/**
 * Chooses the thread for a task of `settings-tasks.ts`. The most expensive settings take hundreds of
 * milliseconds to validate, during which the replica's thread would handle no other app's deploy. Ordinary
 * settings stay on that thread, because starting a worker takes far longer than validating them.
 */
import { lazyImport } from "#base/lazy-import.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import { BodyThreads } from "#replica/api/body/body-threads.ts";
import { recordToError } from "#replica/store/errors.ts";
import { compilesQuickly } from "#routing/rules/app-regexes.ts";
import { RULE_SETTINGS } from "#routing/rules/rule-settings.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { SettingsPacer } from "../tokens/settings-pacer.ts";
import type { SettingsTasks, TaskCall, TaskOutcome } from "./settings-tasks.ts";

export const SETTINGS_PACER = new SettingsPacer();

/**
 * Runs a task. `texts` has the JSON of all settings in its input, and `payer` is the app whose next write
 * waits in proportion to the task's duration.
 */
export async function runSettingsTask<Name extends keyof SettingsTasks>(
  name: Name,
  input: Parameters<SettingsTasks[Name]>[0],
  {
    texts,
    payer,
  }: { readonly texts: readonly SettingsText[]; readonly payer?: string | undefined },
): Promise<ReturnType<SettingsTasks[Name]>> {
  const startMs = performance.now();
  const isExpensive = texts.some(isLong) || texts.some(hasSlowRegexes);
  const choiceMs = performance.now() - startMs;
  const { result, durationMs } = isExpensive
    ? await runOnWorker({ name, input })
    : (await loadTasks()).parseBody(null, { name, input });
  if (payer !== undefined) SETTINGS_PACER.charge(payer, choiceMs + durationMs);
  if (!result.ok) throw recordToError(result.error);
  return result.value as ReturnType<SettingsTasks[Name]>;
}

/** Returns whether parsing these settings can take more than a few milliseconds. */
export function isLong(text: SettingsText): boolean {
  return (text?.length ?? 0) > SHORT_LENGTH_MAX;
}

/** Terminates the workers. A later task starts a new one. */
export function closeSettingsThreads(): void {
  THREADS.close();
}

function hasSlowRegexes(text: SettingsText): boolean {
  return Object.entries(parseObject(text ?? "{}") ?? {}).some(
    ([name, value]) =>
      APP_SETTINGS.nameOf(name) === "routes" &&
      !compilesQuickly(RULE_SETTINGS.routes.read(value) ?? []),
  );
}

async function runOnWorker(options: TaskCall): Promise<TaskOutcome> {
  const url = new URL("./settings-tasks.ts", import.meta.url).href;
  const body = new TextEncoder().encode("null").buffer;
  const read = await THREADS.read({ kind: "module", url, options }, body);
  return (read as { value: TaskOutcome }).value;
}

type SettingsText = string | null | undefined;

const loadTasks = lazyImport(() => import("./settings-tasks.ts"));
/** These are not the API's own workers, so that a large machine document never waits for settings. */
const THREADS = new BodyThreads();
const SHORT_LENGTH_MAX = 16 * 1024;
