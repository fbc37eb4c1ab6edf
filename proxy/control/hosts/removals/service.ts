/** Enforces the removal of hosts on a replica's gossip connections, and spreads removals to its peers. */
import type { ControlService } from "../../service.ts";
import type { RemovalEnforcer } from "./removal-enforcer.ts";

export const REMOVALS_SERVICE: ControlService<RemovalEnforcer> = {
  name: "removals",
  async start(context) {
    const { standalone, plaintext, tls } = context.config.gossip;
    if (standalone || plaintext || tls?.ca_file === undefined) return null;
    const { RemovalEnforcer } = await import("./removal-enforcer.ts");
    return new RemovalEnforcer(context, tls.ca_file, tls.cert_file);
  },
};
