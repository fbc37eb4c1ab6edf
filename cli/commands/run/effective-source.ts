/** Collects the parts of the effective config that `patina run` and `patina upgrade` have in common. */
import { withAdminToken } from "../../config/admin-token.ts";
import type { LoadedConfig } from "../../config/config-file.ts";
import {
  crsqlitePath,
  http3AddonPath,
  socketsAddonPath,
  sqlDeadlinePath,
} from "#scripts/setup/paths.js";

/**
 * Returns the fields that come from the config file and from this build's native components. It
 * generates the admin token if necessary, and throws like `withAdminToken`.
 */
export function effectiveSourceOf(loaded: LoadedConfig) {
  const { config, file, hash, inputHash, memory, isSet } = loaded;
  return {
    config: withAdminToken(config),
    file,
    hash,
    inputHash,
    memoryLimitBytes: memory?.limitBytes,
    drainingMax: memory?.drainingMax,
    // The default of this key does not apply to a replaced relay.
    hasDrainTimeout: isSet("proxy.drain_timeout_ms"),
    extensionPath: crsqlitePath(),
    deadlinePath: sqlDeadlinePath(),
    addonPath: socketsAddonPath(),
    http3AddonPath: http3AddonPath(),
  };
}
