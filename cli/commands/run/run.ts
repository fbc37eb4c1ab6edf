/**
 * `patina run` and `patina agent`: validate the config, write the effective config to the state
 * directory, and start the supervisor. The process replaces itself with `execve`, so the supervisor
 * does not keep the CLI's packages in memory.
 */
import { existsSync, mkdirSync } from "node:fs";
import { flushCompileCache } from "node:module";
import { dirname } from "node:path";
import { fileURLToPath } from "node:url";
import { PatinaError } from "#base/errors.ts";
import { OWNER_ONLY_UMASK } from "#base/file-permissions.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import { globalListenOf, listenOf, writeEffectiveConfig } from "#proxy/process/effective-config.ts";
import type { Mode } from "#proxy/config/host-role.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { socketsPassed, tryAddresses } from "#watchdog/supervisor/held-sockets.ts";
import {
  claimStateFolder,
  inUseText,
  releaseStateFolder,
} from "#watchdog/supervisor/state-folder.ts";
import { readSupervisorConfig } from "#watchdog/supervisor/supervisor-config.ts";
import { loadConfig, stateFolderOf, type LoadedConfig } from "../../config/config-file.ts";
import { databaseGroupsOf } from "../../config/database-group.ts";
import { permissionWarnings } from "../../config/file-warnings.ts";
import { memoryRemarks } from "../../config/memory-budget.ts";
import { requireQuicBackends } from "../../config/native-components.ts";
import { saveNodeNameAtStartup } from "../../config/node-name.ts";
import { remark } from "../../terminal/output.ts";
import { environmentOverrides, overridesFromFlags } from "../../config/overrides.ts";
import { overridesFromGlobals, type GlobalOptions } from "../client/targets.ts";
import { awaitLateAddresses } from "./late-addresses.ts";
import { effectiveSourceOf } from "./effective-source.ts";

/**
 * Starts the supervisor and does not return. Throws `CONFIG_INVALID` or `CONFIG_UNREADABLE`, or
 * `STORE_LOCKED` if another process uses the same state directory. That process is not affected.
 */
export async function run(
  mode: Mode,
  options: GlobalOptions & { config: string; set?: string[] },
): Promise<void> {
  const { path, hasSockets } = await prepareHost(mode, options, remark);
  if (hasSockets) await superviseHere(path);
  executeInstead(new URL("../../../watchdog/supervisor/main.ts", import.meta.url), path);
}

/**
 * Validates the config, claims the state directory and writes the effective config. Returns its path, and
 * whether the service manager passed any sockets. Throws like `run`.
 */
export async function prepareHost(
  mode: Mode,
  options: GlobalOptions & { config: string; set?: string[] },
  warn: typeof remark,
): Promise<{ readonly path: string; readonly hasSockets: boolean }> {
  const overrides = [
    ...environmentOverrides(process.env),
    ...overridesFromGlobals(options),
    ...overridesFromFlags(options.set ?? []),
  ];
  const loaded = await loadWithFormerName({ file: options.config, overrides, mode });
  const { config, warnings, memory } = loaded;
  warn(warnings.map((warning) => `patina: ${warning}`));
  warn(memoryRemarks(memory).map((text) => `patina: ${text}`));
  await requireQuicBackends(config);
  const passed = socketsPassed(listenOf(config, mode), process.env);
  const own = listenOf(config, mode).filter(({ name }) => passed.ok && !passed.value.has(name));
  await awaitLateAddresses(config, [...own, ...globalListenOf(config, mode)], warn);
  const stateFolder = stateFolderOf(config);
  const groups = databaseGroupsOf(config, mode);
  useOwnerOnlyUmask(config.db.path);
  claim(stateFolder, config.db.path);
  let path: string;
  try {
    await rejectTakenGatewayPort(config, mode);
    path = writeEffectiveConfig({
      ...effectiveSourceOf(loaded),
      mode,
      stateFolder,
      ...groups,
      overrides,
      inherited: passed.ok ? [...passed.value.keys()] : [],
    });
  } catch (error) {
    releaseStateFolder(stateFolder);
    throw error;
  }
  warn(await saveNodeNameAtStartup(config));
  const permissionNotes = permissionWarnings({ config, stateFolder, ...groups });
  warn(permissionNotes.map((warning) => `patina: ${warning}`));
  // If the inherited sockets match no configured address, the supervisor reports the error.
  return { path, hasSockets: !passed.ok || passed.value.size > 0 };
}

/** Replaces this process with one that runs `entry`. */
export function executeInstead(entry: URL, argument: string): void {
  // Node writes its compile cache on exit, which `execve` skips. Without this flush, modules
  // compiled since setup would be recompiled at every startup.
  flushCompileCache();
  process.execve?.(process.execPath, [
    process.execPath,
    ...SUPERVISOR_FLAGS,
    fileURLToPath(entry),
    argument,
  ]);
}

/** A supervisor has little work, so a larger young generation and more helper threads would only use memory. */
const SUPERVISOR_FLAGS = ["--max-semi-space-size=1", "--v8-pool-size=1"];

/** Loads the config. If the host has a database but no saved node name, looks for the name in there. */
async function loadWithFormerName(
  options: Parameters<typeof loadConfig>[0],
): Promise<LoadedConfig> {
  const loaded = loadConfig(options);
  const { path } = loaded.config.db;
  if (!loaded.hasNewNodeName || !existsSync(path)) return loaded;
  const { publishedNodeName } = await import("#replica/database/published-name.ts");
  try {
    const node = publishedNodeName(path);
    return node === null ? loaded : loadConfig({ ...options, node });
  } catch (error) {
    // The edge process handles a database that cannot be opened.
    if (!(error instanceof PatinaError)) throw error;
    const warning = `replica.node defaults to the hostname, because ${error.message}`;
    return { ...loaded, warnings: [...loaded.warnings, warning] };
  }
}

/**
 * Throws `LISTEN_FAILED` if another process listens on the gateway's port. The gateway binds with
 * SO_REUSEPORT, so it would otherwise share the port with another edge without any error.
 */
async function rejectTakenGatewayPort(config: PatinaConfig, mode: Mode): Promise<void> {
  const gateway = globalListenOf(config, mode).filter(({ name }) => name === "gateway");
  const taken = (await tryAddresses(gateway)).find(({ exitCode }) => exitCode === EXIT.portInUse);
  if (taken !== undefined) throw new PatinaError("LISTEN_FAILED", taken.message);
}

/**
 * Sets the owner-only umask for this process, its threads and its children. The database directory
 * is created first, so that it gets the caller's umask.
 */
function useOwnerOnlyUmask(databasePath: string): void {
  try {
    mkdirSync(dirname(databasePath), { recursive: true });
  } catch {
    // Writing the effective config, which happens next, reports any problem with the directory.
  } finally {
    process.umask(OWNER_ONLY_UMASK);
  }
}

/**
 * Claims the state directory, or throws `STORE_LOCKED`. This must happen before anything is
 * written, because a running edge is restarted from the config in that directory.
 */
function claim(stateFolder: string, databasePath: string): void {
  let owner: number | null;
  try {
    owner = claimStateFolder(stateFolder);
  } catch {
    // Writing the effective config, which happens next, reports any problem with the directory. If
    // the same config is already there, startup needs no disk space and the supervisor logs that
    // its PID file is missing.
    return;
  }
  if (owner === null) return;
  const text = `cannot open ${databasePath}: ${inUseText(stateFolder, owner)}`;
  throw new PatinaError("STORE_LOCKED", text);
}

/**
 * Runs the supervisor in this process. Node marks the sockets passed by systemd as close-on-exec,
 * so `execve` would close them.
 */
async function superviseHere(path: string): Promise<never> {
  const config = readSupervisorConfig(path);
  if (!config.ok) throw new PatinaError("CONFIG_INVALID", config.error);
  const { runSupervisor } = await import("#watchdog/supervisor/supervisor.ts");
  process.exit(await runSupervisor(config.value, path));
}
