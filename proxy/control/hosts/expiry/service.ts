/** Tracks the hosts that are gone, and expires the ephemeral ones, on every member of both clusters. */
import { ABSENT_HOSTS_ROLE } from "../../apps/objects/host-roles.ts";
import { HOST_LIVES_ROLE } from "../../members/service.ts";
import { EDGE_ROSTER_ROLE } from "../../monitoring/edges/host-roles.ts";
import type { ControlService } from "../../service.ts";
import type { Expiry } from "./start-expiry.ts";

export const EXPIRY_SERVICE: ControlService<Expiry> = {
  name: "expiry",
  roles: [ABSENT_HOSTS_ROLE, HOST_LIVES_ROLE, EDGE_ROSTER_ROLE],
  async start(context) {
    if (context.config.gossip.standalone) return null;
    return await (await import("./start-expiry.ts")).startExpiry(context);
  },
};
