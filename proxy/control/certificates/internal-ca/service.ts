/** Issues the certificates of hostnames with `tls: "internal"`, on the edge's replica for certificates. */
import { CERTIFICATES_SERVICE } from "../stored/service.ts";
import type { RenewalClock } from "#base/net/renewal-rule.ts";
import type { ControlService, ServiceRole } from "../../service.ts";

/** Compares this host's clock with those of the other members. */
export const CLOCK_CHECK_ROLE: ServiceRole<Pick<RenewalClock, "isClockDisputed">> = {
  name: "diagnosis",
};

export const INTERNAL_CA_SERVICE: ControlService = {
  name: "internal-ca",
  async start({ config, replica, synced, log, find }) {
    const certificates = find(CERTIFICATES_SERVICE);
    if (!certificates?.isHome) return null;
    const { InternalCaDriver } = await import("./internal-ca-driver.ts");
    const zones = config.certificates.internal_zones;
    const isClockDisputed = find(CLOCK_CHECK_ROLE)?.isClockDisputed;
    const driver = new InternalCaDriver({ zones, replica, certificates, isClockDisputed, log });
    await driver.start(synced);
    return driver;
  },
};
