/** Issues the certificates of hostnames with `tls: "internal"`, on the edge's replica for certificates. */
import { CERTIFICATES_SERVICE } from "../stored/service.ts";
import { DIAGNOSIS_SERVICE } from "../../monitoring/diagnosis/service.ts";
import type { ControlService } from "../../service.ts";

export const INTERNAL_CA_SERVICE: ControlService = {
  name: "internal-ca",
  async start({ config, replica, synced, log, find }) {
    const certificates = find(CERTIFICATES_SERVICE);
    if (!certificates?.isHome) return null;
    const { InternalCaDriver } = await import("./internal-ca-driver.ts");
    const zones = config.certificates.internal_zones;
    const isClockDisputed = find(DIAGNOSIS_SERVICE)?.isClockDisputed;
    const driver = new InternalCaDriver({ zones, replica, certificates, isClockDisputed, log });
    await driver.start(synced);
    return driver;
  },
};
