/** Searches for live members while all those that this host knows are gone, and records the members in a file. */
import { ENROLLMENT_SERVICE } from "../enrollment/service.ts";
import type { ControlService } from "../../service.ts";
import { UPLINK_SERVICE } from "../uplink/agent/service.ts";

export const DISCOVERY_SERVICE: ControlService = {
  name: "discovery",
  async start(context) {
    const uplink = context.find(UPLINK_SERVICE);
    const enrollment = context.find(ENROLLMENT_SERVICE);
    if (uplink === null && context.config.gossip.standalone) return null;
    const { MemberSearch } = await import("./member-search.ts");
    const { recordMembers } = await import("./member-recorder.ts");
    await recordMembers(context);
    return new MemberSearch(context, {
      directory: uplink?.directory ?? null,
      contactSigner: () => enrollment?.contactSigner(),
    });
  },
};
