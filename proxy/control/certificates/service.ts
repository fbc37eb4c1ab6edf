/** Runs the replica's part of the certificate store, and serves the routes that manage certificates. */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { CertificateService } from "../../certificates/certificate-service.ts";
import type { ControlService } from "../service.ts";
import { CERTIFICATE_ROUTES } from "./certificate-routes.ts";

export const CERTIFICATES_SERVICE: ControlService<CertificateService> = {
  name: "certificates",
  routes: CERTIFICATE_ROUTES,
  needsMembership: true,
  describe: () => import("./operations.ts"),
  async start({ config, mode, cluster, replica, synced, log }) {
    const certificates = new CertificateService({ config, mode, cluster, replica, log });
    await certificates.start(synced);
    const days = config.certificates.expired_upload_days;
    if (days > 0 && certificates.isHome) {
      const expire = (): void => void removeExpiredUploads(certificates, days, log);
      void synced.then(() => setInterval(expire, EXPIRE_EVERY_MS).unref());
    }
    return certificates;
  },
};

async function removeExpiredUploads(
  { store }: CertificateService,
  days: number,
  log: Logger,
): Promise<void> {
  try {
    let after: string | null = "";
    while (after !== null)
      after = await store.removeExpiredUploads(after, Date.now() - days * DAY_MS);
  } catch (error) {
    const text = `cannot remove expired uploaded certificates: ${errorText(error)}; the next attempt is in six hours`;
    log.warn?.("certificates-not-removed", text);
  }
}

const EXPIRE_EVERY_MS = 6 * 3_600_000;
