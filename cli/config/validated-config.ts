/**
 * Finds the copy of a config file that its host has validated. Loading the config's schema takes longer than
 * the rest of a command that only calls the host.
 */
import { dirname, resolve } from "node:path";
import {
  type EffectiveConfig,
  effectiveConfigFile,
  installedAt,
  readEffectiveConfig,
} from "#proxy/process/effective-config.ts";
import { environmentOverrides } from "./overrides.ts";
import { hashInput, readToml } from "./toml-file.ts";
import { valueAt } from "./tables.ts";

export interface ValidatedConfig extends Pick<EffectiveConfig, "config" | "stateFolder"> {
  /** Returns whether the file or the environment may set a dotted key. */
  readonly isSet: (key: string) => boolean;
}

/**
 * Returns the effective config if this installation has derived it from the same keys and values, and from
 * the overrides in this process's environment. Otherwise returns null. Throws like `readToml`.
 */
export function findValidatedConfig(path: string): ValidatedConfig | null {
  const file = resolve(path);
  const { raw } = readToml(file);
  const stored = readIfPossible(effectiveConfigFile(usualStateFolder(raw, dirname(file))));
  const overrides = environmentOverrides(process.env);
  const isCurrent = stored?.inputHash === hashInput(file, raw, overrides);
  if (!isCurrent || stored.installedAt !== installedAt()) return null;
  const isSet = (key: string): boolean =>
    overrides.some((one) => `${key}.`.startsWith(`${one.key}.`)) ||
    valueAt(raw, key.split(".")) !== undefined;
  return { config: stored.config, stateFolder: stored.stateFolder, isSet };
}

/** Guesses the result of `stateFolderOf`. A wrong guess finds no effective config of this file. */
function usualStateFolder(raw: unknown, directory: string): string {
  const configured = valueAt(raw, ["watchdog", "state_folder"]);
  if (typeof configured === "string") return resolve(directory, configured);
  const database = valueAt(raw, ["db", "path"]);
  return resolve(directory, typeof database === "string" ? dirname(database) : ".", "state");
}

function readIfPossible(path: string): EffectiveConfig | null {
  try {
    return readEffectiveConfig(path);
  } catch (error) {
    // The host has never run, or the file belongs to another user.
    if (error instanceof Error) return null;
    throw error;
  }
}
