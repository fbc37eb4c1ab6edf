/** Detects that the config file has changes which the running process lacks. */
import { statSync } from "node:fs";
import { firstItems } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import { effectiveConfigFile, readEffectiveConfig } from "#proxy/process/effective-config.ts";
import { configSchemas } from "../../config/lazy-schemas.ts";

export interface UnappliedConfig {
  readonly text: string;
  /** Empty if the file cannot be compared. */
  readonly keys: readonly string[];
}

/** Names only keys, because their values can be secrets. */
export function unappliedConfig(stateFolder: string): UnappliedConfig | null {
  try {
    const active = readEffectiveConfig(effectiveConfigFile(stateFolder));
    // Defaults depend on the release and on the process's limits, so an unedited file can differ too.
    // A time in the future predates a correction of the clock, and would hide every edit.
    const appliedMs = statSync(effectiveConfigFile(stateFolder)).mtimeMs;
    if (statSync(active.file).mtimeMs <= appliedMs && appliedMs <= Date.now()) return null;
    const { applied, needsRestart } = configSchemas().planReload(active);
    const keys = [...applied, ...needsRestart].map(({ key }) => key);
    if (keys.length === 0) return null;
    const fix = needsRestart.length > 0 ? "restart Patina" : "run patina reload";
    return {
      keys,
      text: `${active.file} has changes that are not in effect (${firstItems(keys)}); ${fix}`,
    };
  } catch (error) {
    return {
      keys: [],
      text: `the config file cannot be compared with the running config: ${errorText(error)}`,
    };
  }
}
