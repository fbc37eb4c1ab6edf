/**
 * `patina upgrade`: asks the supervisor to replace the running edge process with one that uses this
 * build and the current config file, and reports the result.
 */
import { randomUUID } from "node:crypto";
import { existsSync, rmSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { errorText, PatinaError } from "#base/errors.ts";
import {
  effectiveConfigFile,
  readEffectiveConfig,
  writeEffectiveConfig,
  type EffectiveConfig,
} from "#proxy/process/effective-config.ts";
import type { Mode } from "#proxy/config/host-role.ts";
import { STARTUP_SCALE_MAX } from "#watchdog/core/startup-scale.ts";
import { readStartup } from "#watchdog/supervisor/startup-file.ts";
import { runningSupervisor } from "#watchdog/supervisor/state-folder.ts";
import {
  candidateConfigFile,
  readUpgradeReport,
  type UpgradeReport,
} from "#watchdog/supervisor/upgrade-files.ts";
import { resourcesOf } from "../../config/config-changes.ts";
import { loadConfig, stateFolderOf, type LoadedConfig } from "../../config/config-file.ts";
import { databaseGroupsOf } from "../../config/database-group.ts";
import { memoryRemarks } from "../../config/memory-budget.ts";
import { saveNodeName } from "../../config/node-name.ts";
import { permissionWarnings } from "../../config/file-warnings.ts";
import { requireUpgradeDecisions } from "../../config/upgrade-steps.ts";
import { print, remark } from "../../terminal/output.ts";
import { overridesFromFlags } from "../../config/overrides.ts";
import { configFileOf, overridesFromGlobals, type GlobalOptions } from "../client/targets.ts";
import {
  installationFor,
  startHint,
  SYSTEM_CONFIG,
  SYSTEM_DATA,
} from "../../config/system-host.ts";
import { oldSupervisorWarnings } from "../monitor/build-status.ts";
import { requireUpgradePath } from "./upgrade-path.ts";
import { effectiveSourceOf } from "./effective-source.ts";

/**
 * Resolves once the new edge process, whose config contains `upgradeId`, is serving. Rejects with
 * `CONFIG_INVALID`, `SUPERVISOR_UNREACHABLE`, `UPGRADE_REFUSED` or `UPGRADE_ROLLED_BACK`, in which
 * case the old process keeps serving. A dry run checks only the files, so Patina need not be running.
 */
export async function upgrade(
  options: GlobalOptions & { config: string; set?: string[]; dryRun?: boolean },
  upgradeId: string = randomUUID(),
): Promise<void> {
  const inForce = activeConfig(options);
  const { mode } = inForce;
  // Reapply the overrides that the supervisor was started with, and ignore this shell's
  // environment.
  const overrides = [
    ...inForce.overrides,
    ...overridesFromGlobals(options),
    ...overridesFromFlags(options.set ?? []),
  ];
  const loaded = loadConfig({ file: options.config, overrides, mode, ...resourcesOf(inForce) });
  if (options.dryRun === true) {
    checkReplacement(inForce, loaded);
    const { readSchemaFiles } = await import("#proxy/process/replicas/schema-sources.ts");
    const { db, global } = loaded.config;
    readSchemaFiles([...db.schema_paths, ...(global?.db.schema_paths ?? [])]);
    return print("the config allows the upgrade; nothing was changed");
  }
  const report = await replaceProcess({ ...inForce, overrides }, loaded, upgradeId);
  print(`upgraded: ${report.reason} (pid ${report.pid})`);
  const warnings = oldSupervisorWarnings(inForce.stateFolder, installationFor(options.config));
  remark(warnings.map((warning) => `patina: ${warning}`));
}

/**
 * Asks the supervisor to replace its edge process with one that uses this build and `loaded`.
 * Resolves and rejects like `upgrade`.
 */
export async function replaceProcess(
  inForce: EffectiveConfig,
  loaded: LoadedConfig,
  upgradeId: string = randomUUID(),
): Promise<UpgradeReport> {
  const { mode, stateFolder, overrides, inherited = [] } = inForce;
  const { config, warnings, memory } = loaded;
  const groups = databaseGroupsOf(config, mode);
  const onRights = permissionWarnings({ config, stateFolder, ...groups });
  remark(
    [...warnings, ...onRights, ...memoryRemarks(memory)].map((warning) => `patina: ${warning}`),
  );
  checkReplacement(inForce, loaded);
  const pid = runningSupervisor(stateFolder);
  if (pid === null) throw unreachable(stateFolder);
  requireUpgradePath(stateFolder, pid);
  const next = writeEffectiveConfig({
    ...effectiveSourceOf(loaded),
    mode,
    stateFolder,
    ...groups,
    overrides,
    inherited,
    upgradeId,
  });
  let report: UpgradeReport;
  try {
    signalUpgrade(pid);
    report = await waitForReport(upgradeId, stateFolder, pid);
  } catch (error) {
    // Remove the config, so that a later upgrade does not pick it up.
    rmSync(next, { force: true });
    throw error;
  }
  if (report.outcome === "done") {
    remark(saveNodeName(config));
    return report;
  }
  const code = report.outcome === "refused" ? "UPGRADE_REFUSED" : "UPGRADE_ROLLED_BACK";
  throw new PatinaError(code, `not upgraded: ${report.reason}`);
}

/**
 * Returns the mode of the supervisor that is running with this config file and database, or null if
 * there is none.
 */
export function runningOn(databasePath: string, options: GlobalOptions): Mode | null {
  const file = configFileOf(options);
  if (!existsSync(file)) return null;
  const { config } = loadConfig({ file, environment: process.env, mode: "agent" });
  const stateFolder = stateFolderOf(config);
  const path = effectiveConfigFile(stateFolder);
  if (!existsSync(path) || runningSupervisor(stateFolder) === null) return null;
  const { config: inForce, mode } = readEffectiveConfig(path);
  const isGlobal = mode === "edge" && inForce.global?.db.path === databasePath;
  return isGlobal || inForce.db.path === databasePath ? mode : null;
}

/**
 * Reads the running process's effective config from the state directory that the config file
 * specifies.
 */
function activeConfig(
  options: GlobalOptions & { config: string; set?: string[] },
): EffectiveConfig {
  const { config } = loadConfig({
    file: options.config,
    overrides: [...overridesFromGlobals(options), ...overridesFromFlags(options.set ?? [])],
    environment: process.env,
    mode: "agent",
  });
  const stateFolder = stateFolderOf(config);
  const path = effectiveConfigFile(stateFolder);
  if (!existsSync(path)) throw unreachable(stateFolder);
  return readEffectiveConfig(path);
}

function unreachable(stateFolder: string): PatinaError {
  const text = `Patina is not running with the state directory ${stateFolder}; ${startHint(installationFor(stateFolder.startsWith(`${SYSTEM_DATA}/`) ? SYSTEM_CONFIG : ""))}`;
  return new PatinaError("SUPERVISOR_UNREACHABLE", text);
}

/** Makes the checks of an upgrade that need no running process. */
function checkReplacement(inForce: EffectiveConfig, loaded: LoadedConfig): void {
  rejectPathChanges(inForce, loaded.config, stateFolderOf(loaded.config));
  requireUpgradeDecisions(inForce, loaded);
}

/**
 * Throws if the database path or state directory has changed. The new process must take over the
 * same database.
 */
function rejectPathChanges(
  inForce: EffectiveConfig,
  config: EffectiveConfig["config"],
  stateFolder: string,
): void {
  const changed = [
    ...(config.db.path === inForce.config.db.path ? [] : ["db.path"]),
    ...(stateFolder === inForce.stateFolder ? [] : ["watchdog.state_folder"]),
  ];
  if (changed.length === 0) return;
  const text =
    `${changed.join(" and ")} cannot be changed by an upgrade; stop Patina and start it again` +
    " instead";
  throw new PatinaError("CONFIG_INVALID", text);
}

function signalUpgrade(pid: number): void {
  try {
    process.kill(pid, "SIGUSR2");
  } catch (error) {
    const text =
      `cannot signal the supervisor (pid ${pid}): ${errorText(error)}; run this command as` +
      " the user that runs Patina";
    throw new PatinaError("SUPERVISOR_UNREACHABLE", text, { cause: error });
  }
}

async function waitForReport(id: string, stateFolder: string, pid: number): Promise<UpgradeReport> {
  let progressMs: number | undefined;
  let limitMs = REPORT_LIMIT_MS;
  for (let waitedMs = 0; waitedMs < limitMs; waitedMs += POLL_INTERVAL_MS) {
    // The supervisor has begun the upgrade, and may have lengthened its limits on a slow host.
    if (existsSync(candidateConfigFile(effectiveConfigFile(stateFolder)))) {
      limitMs = REPORT_LIMIT_MS * STARTUP_SCALE_MAX;
    }
    const before = progressMs;
    progressMs = readStartup(stateFolder)?.elapsedMs;
    if (progressMs !== before) waitedMs = 0;
    // Check this first, because the supervisor may write the report just before it exits.
    const hasExited = runningSupervisor(stateFolder) !== pid;
    const report = readUpgradeReport(stateFolder);
    if (report?.id === id) return report;
    if (hasExited) {
      const text = "not upgraded: the supervisor exited during the upgrade; check its log";
      throw new PatinaError("SUPERVISOR_UNREACHABLE", text);
    }
    await setTimeout(POLL_INTERVAL_MS);
  }
  const text =
    `the supervisor did not report the result of the upgrade within ${limitMs / 1000}` +
    " s; check its log";
  throw new PatinaError("SUPERVISOR_UNREACHABLE", text);
}

const POLL_INTERVAL_MS = 50;
/** Time to wait without progress. The supervisor allows 30 s in each of an upgrade's three steps. */
const REPORT_LIMIT_MS = 120_000;
