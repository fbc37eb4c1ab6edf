/**
 * Rejects an upgrade that would put this version in one cluster with hosts of 0.5 or earlier.
 * It checks only the version of this host.
 */
import { PatinaError } from "#base/errors.ts";
import { adminPathOf, type EffectiveConfig } from "../../../proxy/process/effective-config.ts";
import { adminRequest } from "../admin.ts";
import type { Status } from "../monitor/status-reply.ts";

/** Rejects with `UPGRADE_REFUSED`. `running` is the config of the process that would be replaced. */
export async function requireUpgradePath(running: EffectiveConfig): Promise<void> {
  // Every release writes all sections of its schema, and 0.6 introduced this one.
  if (running.format !== undefined || "sites" in (running.config as object)) return;
  if (await isAlone(running)) return;
  throw new PatinaError(
    "UPGRADE_REFUSED",
    "not upgraded: this host runs 0.5 or earlier, and is part of a cluster; upgrade all hosts through" +
      " each release up to 0.6 first, or stop all of them and start them with this version",
  );
}

async function isAlone(running: EffectiveConfig): Promise<boolean> {
  if (running.config.global !== undefined || running.config.uplink !== undefined) return false;
  const status = (await adminRequest("Status", { adminPath: adminPathOf(running) })) as Status;
  const peers = status.members.filter(({ state }) => state !== "down");
  return peers.length + (status.restrictedHosts?.length ?? 0) === 0;
}
