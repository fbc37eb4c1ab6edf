/** Collects the parts of the effective config that `patina run` and `patina upgrade` have in common. */
import type { LoadedConfig } from "../../config/config-file.ts";
import {
  crsqlitePath,
  http3AddonPath,
  socketsAddonPath,
  sqlDeadlinePath,
} from "../../setup/paths.js";

/** Returns the fields that come from the config file and from this build's native components. */
export function effectiveSourceOf({ config, file, hash, memory, hasDrainTimeout }: LoadedConfig) {
  return {
    config,
    file,
    hash,
    memoryLimitBytes: memory?.limitBytes,
    drainingMax: memory?.drainingMax,
    hasDrainTimeout,
    extensionPath: crsqlitePath(),
    deadlinePath: sqlDeadlinePath(),
    addonPath: socketsAddonPath(),
    http3AddonPath: http3AddonPath(),
  };
}
