/**
 * Finds out why a stopped edge cannot start. Unlike `patina check`, it binds no port and takes no lock,
 * because scripts poll `patina status` while Patina is starting.
 */
import { existsSync } from "node:fs";
import { errorText, PatinaError } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { findListeningProcess } from "#proxy/control/monitoring/diagnosis/local-listeners.ts";
import { effectiveConfigFile, readEffectiveConfig } from "#proxy/process/effective-config.ts";
import { isNotRunning } from "#replica/admin/admin-client.ts";
import { runningSupervisor } from "#watchdog/supervisor/state-folder.ts";
import { configFileOf, type GlobalOptions, stateFolderTarget } from "../client/targets.ts";

/** Rethrows the error of an admin request. If Patina is not running, the message also lists the obstacles. */
export async function throwWithStartObstacles(
  error: unknown,
  options: GlobalOptions,
): Promise<never> {
  if (!(error instanceof Error) || !isNotRunning(error)) throw error;
  try {
    const obstacles = await findObstacles(options);
    if (obstacles.length > 0)
      error.message += `\npatina run would fail on this host:\n${obstacles.join("\n")}`;
  } catch (failure) {
    error.message += `\nthe config and the ports were not checked: ${errorText(failure)}`;
  }
  throw error;
}

async function findObstacles(options: GlobalOptions): Promise<string[]> {
  const stateFolder = options.global === true ? null : stateFolderTarget(options);
  if (stateFolder === null || runningSupervisor(stateFolder) !== null) return [];
  const path = effectiveConfigFile(stateFolder);
  const previous = existsSync(path) ? readEffectiveConfig(path) : null;
  if (previous?.mode === "agent") return [];
  const { loadConfig } = await import("../../config/config-file.ts");
  try {
    const file = configFileOf(options);
    const overrides = previous?.overrides ?? [];
    const { proxy } = loadConfig({
      file,
      overrides,
      environment: process.env,
      mode: "edge",
    }).config;
    return [
      ...(await portConflicts("proxy.http", proxy.http)),
      ...(await portConflicts("proxy.tls.addr", proxy.tls.addr)),
    ];
  } catch (error) {
    if (error instanceof PatinaError && error.code === "CONFIG_INVALID") return [error.message];
    throw error;
  }
}

async function portConflicts(key: string, address: string | undefined): Promise<string[]> {
  if (address === undefined) return [];
  const { host, port } = splitHostPort(address);
  // An IPv4 lookup also finds the listeners on both wildcard addresses.
  const isWildcard = host === "::" || host === "0.0.0.0";
  const owner = await findListeningProcess({ host: isWildcard ? "127.0.0.1" : host, port });
  // With socket activation, systemd holds the port for Patina.
  if (owner === null || owner.startsWith("systemd ")) return [];
  return [`${key}: ${owner} already listens on port ${port}; stop it, or choose another port`];
}
