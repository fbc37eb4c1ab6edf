/** Takes the machines of earlier hosts out of routing when a newer host has their address. */
import { CHECKS_SERVICE } from "../../apps/checks/service.ts";
import { PROBLEMS_SERVICE } from "../../monitoring/problems/service.ts";
import type { ControlService } from "../../service.ts";
import { RESTRICTED_HOSTS_SERVICE } from "../uplink/member/service.ts";
import type { AddressService } from "./address-service.ts";

export const ADDRESSES_SERVICE: ControlService<AddressService> = {
  name: "addresses",
  needsOwnName: true,
  async start(context) {
    const { config, mode, find } = context;
    if (config.gossip.standalone || config.replica.engine !== "patina") return null;
    const { AddressService } = await import("./address-service.ts");
    const service = new AddressService(context, {
      restricted: find(RESTRICTED_HOSTS_SERVICE),
      board: mode === "edge" ? find(PROBLEMS_SERVICE) : null,
      checks: find(CHECKS_SERVICE)?.runner ?? null,
    });
    await service.start();
    return service;
  },
};
