/**
 * Handles the host that runs as a system service, with its config in /etc/patina and its data in
 * /var/lib/patina. The service user is the owner of both directories, which the Debian package creates.
 */
import { accessSync, constants, existsSync, statSync } from "node:fs";
import { dirname, resolve } from "node:path";
import type { Installation } from "#model/conditions/remedies.ts";

export const SYSTEM_CONFIG = "/etc/patina/patina.toml";
export const SYSTEM_DATA = "/var/lib/patina";
const LOCAL_CONFIG = "patina.toml";

/** Returns the config file to read without `--config`, which may not exist. */
export function defaultConfigFile(): string {
  return !existsSync(LOCAL_CONFIG) && existsSync(SYSTEM_CONFIG) ? SYSTEM_CONFIG : LOCAL_CONFIG;
}

/** Returns whether there is a default config file. One that only the service may read is ignored. */
export function hasDefaultConfig(): boolean {
  if (existsSync(LOCAL_CONFIG)) return true;
  try {
    accessSync(SYSTEM_CONFIG, constants.R_OK);
    return true;
  } catch {
    // The command can still use the API's default address.
    return false;
  }
}

/** Returns the config file that `patina init` and `patina join` create without `--config`. */
export function newConfigFile(): string {
  return managesService() && !existsSync(LOCAL_CONFIG) ? SYSTEM_CONFIG : LOCAL_CONFIG;
}

/** Returns whether this process, as root or as the service user, operates on the service's config. */
export function isServiceConfig(file: string): boolean {
  return resolve(file) === SYSTEM_CONFIG && managesService();
}

/**
 * If root runs a command on the service's config, executes the command again as the service user, and
 * does not return. The service could not read the files that root would create. `command` has the
 * words that select the command, such as `join-token create`.
 */
export function switchToServiceUser(command: string, config: string | undefined): void {
  if (process.geteuid?.() !== 0 || USES_CALLERS_FILES.test(command)) return;
  const user = serviceUser();
  const isNew = command === "init" || command === "join";
  const file = config ?? (isNew ? newConfigFile() : defaultConfigFile());
  if (user === null || resolve(file) !== SYSTEM_CONFIG) return;
  // `patina check` and `patina run` bind the same ports as the service.
  const capability = ["--inh-caps=+net_bind_service", "--ambient-caps=+net_bind_service"];
  const identity = [`--reuid=${user.uid}`, `--regid=${user.gid}`, "--init-groups", ...capability];
  const { NODE_COMPILE_CACHE: _rootsCache, ...inherited } = process.env;
  const env = { ...inherited, HOME: SYSTEM_DATA, XDG_CACHE_HOME: "/var/cache" };
  accessSync(SETPRIV, constants.X_OK);
  process.execve?.(SETPRIV, [SETPRIV, ...identity, ...process.argv], env);
}

/** Returns an addition for the message of a permission error if this process runs as the service user. */
export function serviceUserHint(message: string): string | null {
  if (!message.includes("EACCES") || process.geteuid?.() === 0 || !managesService()) return null;
  return `; this command runs as the owner of ${SYSTEM_DATA}, so choose a path that this user can access`;
}

/** Returns how the host of a config file is run. The package has separate units for edges and agents. */
export function installationFor(
  file: string,
  exists: (path: string) => boolean = existsSync,
): Installation {
  if (resolve(file) !== SYSTEM_CONFIG || !exists("/run/systemd/system")) return { kind: "other" };
  const isAgent = exists("/etc/systemd/system/multi-user.target.wants/patina-agent.service");
  return { kind: "systemd", unit: isAgent ? "patina-agent" : "patina" };
}

/** Returns the instruction for a host on which Patina is not running. */
export function startHint(installation: Installation): string {
  if (installation.kind !== "systemd")
    return "start it with patina run or patina agent; patina check shows what would prevent that";
  const { unit } = installation;
  return `start it with sudo systemctl start ${unit}; journalctl -u ${unit} shows why it has stopped`;
}

function managesService(): boolean {
  const user = serviceUser();
  return user !== null && [0, user.uid].includes(process.geteuid?.() ?? -1);
}

/** Returns null unless both directories exist and belong to the same user, who is not root. */
function serviceUser(): { readonly uid: number; readonly gid: number } | null {
  if (!existsSync(dirname(SYSTEM_CONFIG)) || !existsSync(SYSTEM_DATA)) return null;
  const { uid, gid } = statSync(dirname(SYSTEM_CONFIG));
  return uid !== 0 && statSync(SYSTEM_DATA).uid === uid ? { uid, gid } : null;
}

/** Matches the commands that write none of the service's files, and may need root's. */
const USES_CALLERS_FILES =
  /^(?:apply|apps|publish|blocklist|schema|certs add|check-ingresses|tls \w+ generate|proxy|demo|respond|completion|config-schema)(?: |$)/;
/** Part of util-linux. Node itself cannot keep a capability when it changes its user. */
const SETPRIV = "/usr/bin/setpriv";
