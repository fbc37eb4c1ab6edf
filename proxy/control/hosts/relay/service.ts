/** Supplies the relay with this host's services, and keeps their rows in line with `[relay]`. */
import { objectKey } from "../../apps/objects/object-key.ts";
import { OBJECTS_SERVICE } from "../../apps/objects/service.ts";
import type { ControlService } from "../../service.ts";

export const RELAY_SERVICE: ControlService = {
  name: "relay",
  async start(context) {
    const { config, cluster, find } = context;
    const publisher = find(OBJECTS_SERVICE)?.publisher;
    if (publisher === undefined || cluster === "global") return null;
    const wasEnabled = publisher.origins.has(objectKey("nodes", publisher.nodeId));
    if (config.relay.mode === "off" && !wasEnabled) return null;
    await (await import("./start-relay.ts")).startRelay(context, publisher);
    return {};
  },
};
