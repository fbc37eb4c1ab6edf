/** Issues the certificates of hostnames with `tls: "internal"`, on the edge's replica for certificates. */
import { CERTIFICATES_SERVICE } from "../stored/service.ts";
import type { ControlService } from "../../service.ts";

export const INTERNAL_CA_SERVICE: ControlService = {
  name: "internal-ca",
  async start({ config, replica, synced, log, find }) {
    const certificates = find(CERTIFICATES_SERVICE);
    if (!certificates?.isHome) return null;
    const { InternalCaDriver } = await import("./internal-ca-driver.ts");
    const zones = config.certificates.internal_zones;
    const driver = new InternalCaDriver({ zones, replica, certificates, log });
    await driver.start(synced);
    return driver;
  },
};
