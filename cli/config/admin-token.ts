/**
 * Provides the API's admin token for a config that has none. The token is generated at the first startup and
 * stored next to the database, in a file that only Patina's user can read.
 */
import { randomBytes } from "node:crypto";
import { mkdirSync, readFileSync } from "node:fs";
import { dirname } from "node:path";
import { writeAtomicallySync } from "#base/atomic-file.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";

/**
 * Returns the configured or generated token, or undefined if there is none yet. Throws `CONFIG_UNREADABLE` if
 * this user cannot read the file.
 */
export function findAdminToken(config: PatinaConfig): string | undefined {
  const configured = config.api.authz?.["bearer-token"];
  if (configured !== undefined) return configured;
  const file = adminTokenFile(config);
  try {
    return readFileSync(file, "utf8").trim() || undefined;
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === "ENOENT" || code === "ENOTDIR") return undefined;
    const text = `${file}: cannot be read: ${errorText(error)}; run the command with sudo or as Patina's user, or set PATINA_API_TOKEN`;
    throw new PatinaError("CONFIG_UNREADABLE", text, { cause: error });
  }
}

/**
 * Returns the config as `withAdminToken` would, but saves nothing. If there is no token yet, a placeholder stands in
 * for it only if `isReplacing` is true. Throws like `findAdminToken`.
 */
export function withSavedAdminToken(config: PatinaConfig, isReplacing: boolean): PatinaConfig {
  const token = findAdminToken(config) ?? (isReplacing ? "a new token" : undefined);
  return token === undefined ? config : withToken(config, token);
}

/**
 * Returns the config with an admin token, which it generates if necessary. An open API gets one too, so that
 * its clients can be given the token before it is required. Throws `CONFIG_UNREADABLE`, `STORE_FULL` or
 * `CONFIG_INVALID`.
 */
export function withAdminToken(config: PatinaConfig): PatinaConfig {
  return withToken(config, findAdminToken(config) ?? generateToken(adminTokenFile(config)));
}

/** Returns a new secret for `api.authz.bearer-token`. */
export function newAdminToken(): string {
  return randomBytes(24).toString("hex");
}

function adminTokenFile({ db }: PatinaConfig): string {
  return `${db.path}.admin-token`;
}

function withToken(config: PatinaConfig, token: string): PatinaConfig {
  const authz = { ...config.api.authz, "bearer-token": token };
  return { ...config, api: { ...config.api, authz } };
}

function generateToken(file: string): string {
  const token = newAdminToken();
  try {
    mkdirSync(dirname(file), { recursive: true });
    const temporaryPath = `${file}.${process.pid}`;
    writeAtomicallySync(file, `${token}\n`, { durable: true, mode: 0o600, temporaryPath });
  } catch (error) {
    const { code, syscall } = error as NodeJS.ErrnoException;
    // A directory that rejects this file rejects the database too, so both failures have the same code.
    const isBadPath = syscall === "mkdir" && code !== "ENOSPC";
    const text = `db.path: cannot save the API's admin token: ${errorText(error)}`;
    throw new PatinaError(isBadPath ? "CONFIG_INVALID" : "STORE_FULL", text, { cause: error });
  }
  return token;
}
