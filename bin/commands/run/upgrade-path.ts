/**
 * Rejects an upgrade that would put this version in one cluster with hosts of 0.5 or earlier. Only the
 * previous release can run next to this one.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import { adminPathOf, type EffectiveConfig } from "../../../proxy/process/effective-config.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { remark } from "../../terminal/output.ts";
import { adminRequest } from "../admin.ts";
import type { Status } from "../monitor/status-reply.ts";

/** Rejects with `UPGRADE_REFUSED`. `running` is the config of the process that would be replaced. */
export async function requireUpgradePath(running: EffectiveConfig): Promise<void> {
  if (running.format !== undefined) return;
  // Every release writes all sections of its schema, and 0.6 introduced this one.
  if (!("sites" in (running.config as object))) {
    if (await isAlone(running)) return;
    throw rejection(
      "this host runs 0.5 or earlier, and is part of a cluster; upgrade all hosts through each" +
        " release up to 0.6 first, or stop all of them and start them with this version",
    );
  }
  const names = await findOutdatedRelays(running);
  if (names.length === 0) return;
  throw rejection(
    `this version cannot reach the apps of hosts that run 0.5: ${visibleText(names.join(", "))};` +
      " upgrade those hosts to 0.6 first",
  );
}

async function isAlone(running: EffectiveConfig): Promise<boolean> {
  if (running.config.global !== undefined || running.config.uplink !== undefined) return false;
  const status = (await adminRequest("Status", { adminPath: adminPathOf(running) })) as Status;
  const peers = status.members.filter(({ state }) => state !== "down");
  return peers.length + (status.restrictedHosts?.length ?? 0) === 0;
}

/** An upgrade may be the fix for a broken API, so a failure to list the hosts does not prevent it. */
async function findOutdatedRelays({ mode, config, file }: EffectiveConfig): Promise<string[]> {
  if (mode !== "edge" || config.relay.mode === "off") return [];
  const { testRelays } = await import("../cluster/relay.ts");
  try {
    const results = await testRelays(config, { config: file });
    return results.flatMap(({ host, error }) => (error === "RELAY_OUTDATED" ? host : []));
  } catch (error) {
    if (!(error instanceof PatinaError)) throw error;
    remark(`patina: cannot check whether other hosts still run 0.5: ${errorText(error)}`);
    return [];
  }
}

function rejection(reason: string): PatinaError {
  return new PatinaError("UPGRADE_REFUSED", `not upgraded: ${reason}`);
}
