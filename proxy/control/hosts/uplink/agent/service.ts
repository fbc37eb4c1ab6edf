/** Sends the machines of a restricted host to a member. Other hosts do not run this. */
import { MACHINE_UPLINK_ROLE } from "../../../apps/objects/host-roles.ts";
import { PROBLEM_UPLINK_ROLE } from "../../../monitoring/problems/host-roles.ts";
import type { ControlService } from "../../../service.ts";
import type { Uplink } from "./uplink.ts";

export const UPLINK_SERVICE: ControlService<Uplink> = {
  name: "uplink",
  roles: [MACHINE_UPLINK_ROLE, PROBLEM_UPLINK_ROLE],
  async start(context) {
    const { uplink } = context.config;
    if (uplink === undefined) return null;
    return await (await import("./uplink.ts")).Uplink.start(context, uplink);
  },
};
