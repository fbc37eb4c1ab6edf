/** Rejects an upgrade from before the previous release. It checks only this host. */
import { PatinaError } from "#base/errors.ts";
import { isVersionAtLeast } from "#scripts/setup/paths.js";
import { recordedBuild } from "#watchdog/supervisor/state-folder.ts";

/**
 * Throws `UPGRADE_REFUSED` if the supervisor `pid` is too old. A supervisor survives upgrades, so this covers
 * both a host that runs an older release, and one that has not been restarted since it did.
 */
export function requireUpgradePath(stateFolder: string, pid: number): void {
  const version = recordedBuild(stateFolder, pid)?.version;
  if (version === undefined || isVersionAtLeast(version, `${PREVIOUS_RELEASE}.0`)) return;
  throw new PatinaError(
    "UPGRADE_REFUSED",
    `not upgraded: the supervisor is from ${version}, and an upgrade needs ${PREVIOUS_RELEASE} or later.` +
      ` If all hosts already run ${PREVIOUS_RELEASE}, restart Patina. Otherwise, upgrade them through each release` +
      ` up to ${PREVIOUS_RELEASE} first, or stop all of them and start them with this version`,
  );
}

/** `scripts/packing/debian/preinst` names the same release. */
const PREVIOUS_RELEASE = "0.8";
