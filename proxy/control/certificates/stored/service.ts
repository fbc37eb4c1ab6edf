/** Runs the replica's part of the certificate store, and serves the routes that manage certificates. */
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import { lazyImport } from "#base/lazy-import.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { every } from "#base/periodic-task.ts";
import { CertificateService } from "../../../certificates/certificate-service.ts";
import { retentionNowMs } from "../../retention-clock.ts";
import type { ControlContext, ControlService } from "../../service.ts";
import { CERTIFICATE_ROUTES, type CertificateState } from "./certificate-routes.ts";

export const CERTIFICATES_SERVICE: ControlService<CertificateService & CertificateState> = {
  name: "certificates",
  routes: CERTIFICATE_ROUTES,
  needsMembership: true,
  describe: () => import("./operations.ts"),
  async start(context) {
    const { config, mode, cluster, replica, synced, stateFolder, log } = context;
    const certificates = new CertificateService({ config, mode, cluster, replica, log });
    await certificates.start(synced);
    const reportFailureTo = (action: string) => (error: unknown) => {
      const text = `cannot ${action}: ${errorText(error)}; the next attempt is within six hours`;
      log.warn?.("certificates-not-removed", text);
    };
    const days = config.certificates.expired_upload_days;
    if (days > 0 && certificates.isHome) {
      const expire = async () =>
        removeExpiredUploads(certificates, (await retentionNowMs(stateFolder)) - days * DAY_MS);
      const report = reportFailureTo("remove expired uploaded certificates");
      void synced.then(() => every(EXPIRE_EVERY_MS, expire, report));
    }
    if (mode === "edge") {
      // A replica that lacks changes could delete a record that another host has written again.
      const isCurrent = (): boolean => replica.completeness.isComplete && !replica.isIsolated;
      const forget = async () =>
        forgetRemovals(certificates, isCurrent, await retentionNowMs(stateFolder));
      const report = reportFailureTo("delete the rows of removed certificates");
      // The jitter keeps edges that have started together from writing the same deletes.
      void synced.then(() => every(EXPIRE_EVERY_MS * (1 - Math.random() / 2), forget, report));
    }
    return Object.assign(certificates, { views: await openViews(context, certificates) });
  },
};

/** Returns a function that loads the views on first use, so that an idle host does without their code. */
async function openViews(
  { config, mode, replica }: ControlContext,
  certificates: CertificateService,
): Promise<CertificateState["views"]> {
  const acme = mode === "edge" ? config.acme : undefined;
  const query: typeof replica.query = (statement) => replica.query(statement);
  const share = lazyImport(async () => {
    const { sharePlatformSettings } = await import("../domains/platform-settings.ts");
    return sharePlatformSettings({ direct: replica.direct, query }, acme);
  });
  // An edge must respond to other hosts, even if its own API is never used.
  if (acme !== undefined) await share();
  return lazyImport(async () => {
    const { HostnameViews } = await import("../domains/hostname-views.ts");
    return new HostnameViews({
      backend: await certificates.backend(),
      query,
      readSettings: await share(),
    });
  });
}

async function removeExpiredUploads(
  { store }: CertificateService,
  beforeMs: number,
): Promise<void> {
  let after: string | null = "";
  while (after !== null) after = await store.removeExpiredUploads(after, beforeMs);
}

async function forgetRemovals(
  { store }: CertificateService,
  isCurrent: () => boolean,
  nowMs: number,
): Promise<void> {
  for (let after: string | null = ""; after !== null && isCurrent();) {
    after = await store.forgetRemovals(after, nowMs);
    await sleep(PAGE_PAUSE_MS, undefined, { ref: false });
  }
}

/** Deletes are exempt from the write rate limit, so the sweep limits itself. */
const PAGE_PAUSE_MS = 500;
const EXPIRE_EVERY_MS = 6 * 3_600_000;
