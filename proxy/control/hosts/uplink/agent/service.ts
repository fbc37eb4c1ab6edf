/** Sends the machines of a restricted host to a member. Other hosts do not run this. */
import type { ControlService } from "../../../service.ts";
import type { Uplink } from "./uplink.ts";

export const UPLINK_SERVICE: ControlService<Uplink> = {
  name: "uplink",
  async start(context) {
    const { uplink } = context.config;
    if (uplink === undefined) return null;
    return await (await import("./uplink.ts")).Uplink.start(context, uplink);
  },
};
