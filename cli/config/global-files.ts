/** Default path and conflict checks for the global replica's files. */
import { existsSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { PatinaError } from "#base/errors.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";

/**
 * Moves the default `global.db.path` from the config file's directory, which services often cannot write,
 * next to `db.path`. A database that already exists in the config file's directory stays in use.
 */
export function withDefaultGlobalPath(config: PatinaConfig): PatinaConfig {
  const { db, global } = config;
  if (global === undefined || existsSync(global.db.path)) return config;
  const path = join(dirname(db.path), basename(global.db.path));
  return { ...config, global: { ...global, db: { ...global.db, path } } };
}

/** Throws `CONFIG_INVALID` if the two replicas would overwrite each other's data. */
export function rejectSharedFiles({ db, checkpoints, global }: PatinaConfig, file: string): void {
  const pairs = [
    ["db.path", db.path, global?.db.path],
    ["db.subscriptions_path", db.subscriptions_path, global?.db.subscriptions_path],
    [
      "checkpoints.target",
      checkpoints.target?.replace(/\/$/, ""),
      global?.checkpoints?.target?.replace(/\/$/, ""),
    ],
  ] as const;
  const lines = pairs
    .filter(([, regional, other]) => regional !== undefined && regional === other)
    .map(([key]) => `${file}: global.${key} is the same as ${key}; each cluster needs its own`);
  if (lines.length > 0) throw new PatinaError("CONFIG_INVALID", lines.join("\n"));
}
