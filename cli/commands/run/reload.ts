/**
 * `patina reload`: reapplies the schema files and, if the config file has changed, applies it by
 * replacing the edge process as `patina upgrade` does.
 */
import { existsSync, realpathSync } from "node:fs";
import { errorText, PatinaError } from "#base/errors.ts";
import {
  adminPathOf,
  type EffectiveConfig,
  effectiveConfigFile,
  readEffectiveConfig,
} from "#proxy/process/effective-config.ts";
import { runningSupervisor } from "#watchdog/supervisor/state-folder.ts";
import { type ConfigChange, planReload } from "../../config/config-changes.ts";
import { loadConfig, type LoadedConfig, stateFolderOf } from "../../config/config-file.ts";
import { foldColumns } from "../../terminal/listing.ts";
import { print, remark } from "../../terminal/output.ts";
import { printAdminReplies } from "../admin.ts";
import { configFileOf, type GlobalOptions, overridesFromGlobals } from "../client/targets.ts";
import { replaceProcess } from "./upgrade.ts";

/**
 * Prints the changes. An invalid config file is rejected before anything is changed. Throws
 * `RESTART_NEEDED` if a changed token or TLS key was not applied, or with `strict` any changed key.
 */
export async function reload(options: GlobalOptions & { strict?: boolean }): Promise<void> {
  const active = activeConfig(options);
  if (active === null) return printAdminReplies("Reload", options);
  const { loaded, applied, needsRestart } = planReload(active);
  if (applied.some(({ key }) => /^global\b/.test(key))) await requireStartable(active, loaded);
  // The running process knows only the old schema paths. The new one applies the files at startup.
  if (!applied.some(({ key }) => key === "db.schema_paths")) {
    const adminPath = options.adminPath ?? adminPathOf(active);
    await printAdminReplies("Reload", { adminPath });
  }
  if (applied.length > 0) await replaceProcess(active, loaded);
  printChanges("applied:", applied);
  printChanges("not applied until Patina is restarted:", needsRestart);
  const protections = needsRestart.map(({ key }) => key).filter((key) => PROTECTION.test(key));
  if (protections.length > 0) {
    throw new PatinaError(
      "RESTART_NEEDED",
      `the previous values of ${protections.join(", ")} still decide who has access; restart Patina, or` +
        " revert the changed address and reload again",
    );
  }
  if (options.strict !== true || needsRestart.length === 0) return;
  const keys = needsRestart.map(({ key }) => key).join(", ");
  throw new PatinaError("RESTART_NEEDED", `a reload cannot change ${keys}; restart Patina`);
}

/** An edge keeps serving without its global replica, so the supervisor would not roll such a change back. */
async function requireStartable(
  { mode, stateFolder }: EffectiveConfig,
  { config }: LoadedConfig,
): Promise<void> {
  const { checkStart } = await import("../../config/start-check.ts");
  const { problems } = await checkStart({ config, mode, stateFolder });
  const [first] = problems;
  if (first === undefined) return;
  const lines = [
    "not reloaded, because the new config cannot be used:",
    ...problems.map(errorText),
  ];
  throw new PatinaError(first.code, lines.join("\n"));
}

/** Matches the keys that a reload applies unless the address of their listener has changed too. */
const PROTECTION = /^(?:api\.(?:authz|tls)|proxy\.tls\.(?!addr$))/;

/**
 * Returns the config of the supervisor that was started from this config file. Returns null if
 * there is none, or if the flags select one replica instead of a config file.
 */
function activeConfig(options: GlobalOptions): EffectiveConfig | null {
  const file = configFileOf(options);
  const isSocketOnly = options.adminPath !== undefined && options.config === undefined;
  if (options.global === true || isSocketOnly || !existsSync(file)) return null;
  const overrides = overridesFromGlobals(options);
  const { config } = loadConfig({ file, overrides, environment: process.env, mode: "agent" });
  const stateFolder = stateFolderOf(config);
  const path = effectiveConfigFile(stateFolder);
  if (!existsSync(path) || runningSupervisor(stateFolder) === null) return null;
  const active = readEffectiveConfig(path);
  if (existsSync(active.file) && realpathSync(active.file) === realpathSync(file)) return active;
  remark(
    `patina: the running config is from ${active.file}, so only the schema is reloaded; to switch` +
      ` to ${file}, use patina upgrade`,
  );
  return null;
}

function printChanges(heading: string, changes: readonly ConfigChange[]): void {
  if (changes.length === 0) return;
  const rows = changes.map(({ key, from, to }) => [`  ${key}`, `${from} -> ${to}`]);
  print([heading, ...foldColumns(rows)]);
}
