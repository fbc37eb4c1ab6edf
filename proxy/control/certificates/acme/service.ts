/** Orders certificates, if `[acme]` is present and this is the edge's replica for certificates. */
import { ThreadBus } from "../../../threads/thread-bus.ts";
import { CERTIFICATES_SERVICE } from "../stored/service.ts";
import type { ControlService } from "../../service.ts";

export const ACME_SERVICE: ControlService = {
  name: "acme",
  needsOwnName: true,
  async start({ config, cluster, replica, synced, stateFolder, log, metrics, find }) {
    const certificates = find(CERTIFICATES_SERVICE);
    if (config.acme === undefined || !certificates?.isHome) return null;
    const { AcmeDriver } = await import("./acme-driver.ts");
    const bus = new ThreadBus(config);
    const driver = new AcmeDriver({
      config: config.acme,
      node: config.replica.node,
      region: cluster === "global" ? config.replica.region : null,
      replica,
      certificates,
      bus,
      synced,
      stateFolder,
      log,
      metrics,
    });
    await driver.start();
    return driver;
  },
};
