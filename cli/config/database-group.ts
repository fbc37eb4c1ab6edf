/**
 * Resolves `db.group`, the Unix group that may read the database, and checks that its members can
 * reach the file.
 */
import { spawnSync } from "node:child_process";
import { readFileSync, statSync } from "node:fs";
import { dirname } from "node:path";
import { errorText, PatinaError } from "#base/errors.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import type { EffectiveConfig } from "#proxy/process/effective-config.ts";
import type { Mode } from "#proxy/config/host-role.ts";
import { aboutGlobalReplica } from "#proxy/process/replicas/global-replica-config.ts";

export type DatabaseGroups = Pick<EffectiveConfig, "databaseGroup" | "globalDatabaseGroup">;

/** The user who changes the group of the database files. */
interface GroupUser {
  readonly isRoot: boolean;
  readonly groups: readonly number[];
}

/**
 * Returns the ID of `db.group`, or undefined if it is not set. Throws `CONFIG_INVALID` if the group
 * does not exist or this process may not assign files to it.
 */
export function databaseGroupOf(
  { db }: { readonly db: Pick<PatinaConfig["db"], "group"> },
  user: GroupUser = thisUser(),
): number | undefined {
  if (db.group === undefined) return undefined;
  const name = String(db.group);
  const id = /^\d+$/.test(name) ? Number(name) : lookUp(name);
  if (id === null) {
    throw new PatinaError("CONFIG_INVALID", `db.group: group ${name} does not exist on this host`);
  }
  if (user.isRoot || user.groups.includes(id)) return id;
  const text =
    `db.group: only members of ${name} can assign files to it; add the user that runs` +
    ` Patina to the group (with systemd: SupplementaryGroups=${name})`;
  throw new PatinaError("CONFIG_INVALID", text);
}

/**
 * Returns the IDs of `db.group` and `global.db.group`. Throws the same errors as `databaseGroupOf`.
 */
export function databaseGroupsOf(config: PatinaConfig, mode: Mode): DatabaseGroups {
  const databaseGroup = databaseGroupOf(config);
  if (mode === "agent" || config.global === undefined) return { databaseGroup };
  try {
    return { databaseGroup, globalDatabaseGroup: databaseGroupOf(config.global) };
  } catch (error) {
    throw new PatinaError("CONFIG_INVALID", aboutGlobalReplica(errorText(error)), { cause: error });
  }
}

/**
 * Returns a warning if members of the group cannot enter one of the directories above `path`,
 * otherwise null.
 */
export function closedFolderWarning(path: string, groupId: number): string | null {
  const folder = dirname(path);
  if (folder === path) return null;
  const above = closedFolderWarning(folder, groupId);
  if (above !== null) return above;
  const found = statSync(folder, { throwIfNoEntry: false });
  if (found === undefined) return null;
  const isOpen = (found.mode & (found.gid === groupId ? 0o010 : 0o001)) !== 0;
  return isOpen
    ? null
    : `db.group: members of the group cannot enter the directory ${folder}, so they cannot read` +
        " the database";
}

function thisUser(): GroupUser {
  const own = process.getegid?.();
  const groups = [...(own === undefined ? [] : [own]), ...(process.getgroups?.() ?? [])];
  return { isRoot: process.geteuid?.() === 0, groups };
}

/**
 * Looks up a group ID with `getent`, which includes sources such as LDAP. Falls back to
 * `/etc/group`.
 */
function lookUp(name: string): number | null {
  const { error, stdout } = spawnSync("getent", ["group", "--", name], { encoding: "utf8" });
  const lines = (error === undefined ? stdout : readFileSync("/etc/group", "utf8")).split("\n");
  const found = lines.map((line) => line.split(":")).find(([first]) => first === name);
  return found === undefined ? null : Number(found[2]);
}
