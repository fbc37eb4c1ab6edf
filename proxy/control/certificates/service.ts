/** Runs the replica's part of the certificate store, and serves the routes that manage certificates. */
import { CertificateService } from "../../certificates/certificate-service.ts";
import type { ControlService } from "../service.ts";
import { CERTIFICATE_ROUTES } from "./certificate-routes.ts";

export const CERTIFICATES_SERVICE: ControlService<CertificateService> = {
  name: "certificates",
  routes: CERTIFICATE_ROUTES,
  describe: () => import("./operations.ts"),
  async start({ config, mode, cluster, replica, synced, log }) {
    const certificates = new CertificateService({ config, mode, cluster, replica, log });
    await certificates.start(synced);
    return certificates;
  },
};
