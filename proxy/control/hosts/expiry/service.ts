/** Tracks the hosts that are gone, and expires the ephemeral ones, on every member of both clusters. */
import type { X509Certificate } from "node:crypto";
import type { ControlService } from "../../service.ts";
import type { HostExpiry } from "./host-expiry.ts";

export type GoneHosts = Pick<HostExpiry, "summary" | "isGone" | "unlistedEdges" | "onChange">;

export interface Expiry {
  readonly hosts: GoneHosts & Pick<HostExpiry, "hasExpired" | "isTurnToSucceed">;
  /** Returns whether a later host has taken the name in a verified certificate. */
  readonly isPredecessor: (certificate: X509Certificate) => boolean;
}

export const EXPIRY_SERVICE: ControlService<Expiry> = {
  name: "expiry",
  async start(context) {
    if (context.config.gossip.standalone) return null;
    return await (await import("./start-expiry.ts")).startExpiry(context);
  },
};
