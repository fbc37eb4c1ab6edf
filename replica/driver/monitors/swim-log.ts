/** Log messages for SWIM membership events. */
import { raiseCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import type { RenewalReason, SwimEvent } from "../../core/swim/events.ts";
import type { Address } from "../../types.ts";

/** Logs one line for a SWIM event. `ownAddress` is this replica's advertised address. */
export function logSwimEvent(event: SwimEvent, log: Logger, ownAddress: Address): void {
  switch (event.kind) {
    case "memberUp":
      return log.info?.("member-up", `cluster member ${event.actor.addr} is up`, {
        peer: event.actor.id,
      });
    case "memberDown":
      return log.warn?.("member-down", `cluster member ${event.actor.addr} is down`, {
        peer: event.actor.id,
      });
    case "renamed": {
      const { addr, id } = event.after;
      return log.info?.(
        "member-renewed",
        `cluster member ${addr} has rejoined, for example after a restart`,
        { peer: id },
      );
    }
    case "memberSuspect": {
      const { addr, id } = event.actor;
      return log.info?.(
        "member-suspect",
        `cluster member ${addr} is suspected to be down, because it did not respond to a` +
          " probe",
        { peer: id },
      );
    }
    case "identityConflict": {
      const { addr, id } = event.other;
      if (addr !== ownAddress)
        return logIdentityConflict(log, { actorId: id, ownAddress, address: addr });
      const msg =
        "peers know a newer identity for this replica, which means that this host's clock was" +
        " set back";
      return log.warn?.("identity-newer", msg, { peer: id });
    }
    case "memberAlive": {
      const { addr, id } = event.actor;
      return log.info?.(
        "member-alive",
        `cluster member ${addr} has responded and is no longer suspected to be down`,
        {
          peer: id,
        },
      );
    }
    case "identityRenewed": {
      const msg = `this replica renewed its identity because ${RENEWAL_TEXTS[event.reason]}`;
      return log.info?.("identity-renewed", msg, { reason: event.reason });
    }
    case "refuted": {
      const { incarnation } = event;
      return log.info?.(
        "suspicion-refuted",
        "peers suspected that this replica was down, so it announced that it is still alive",
        { incarnation },
      );
    }
    case "connected":
      return log.info?.(
        "cluster-joined",
        "connected to the cluster: at least one other member is known",
      );
    case "disconnected":
      return log.warn?.("cluster-lost", "disconnected from the cluster: no other members remain");
    case "left":
      return log.info?.(
        "cluster-left",
        "notified the other members that this replica is leaving the cluster",
      );
  }
}

/**
 * Logs that two hosts have the same actor ID, because one runs on a copy of the other's database.
 */
export function logIdentityConflict(
  log: Logger,
  fields: Readonly<Record<"actorId" | "ownAddress" | "address", string>>,
): void {
  const { actorId, ownAddress, address } = fields;
  const msg =
    `two hosts have the actor ID ${actorId}: this one at ${ownAddress} and another at` +
    ` ${address}. One is running on a copy of the other's database. Stop that host, delete` +
    " the file at its db.path, and start it with a unique replica.node; it will catch up as" +
    " a new actor";
  raiseCondition(log, "identity-conflict", msg, fields);
}

const RENEWAL_TEXTS: Readonly<Record<RenewalReason, string>> = {
  declaredDown: "peers had declared the previous one down",
  incarnationsExhausted: "the previous one was suspected too many times",
  requested: "a rejoin was requested",
  restored: "it was restarted",
  clusterChanged: "its cluster ID changed",
};
