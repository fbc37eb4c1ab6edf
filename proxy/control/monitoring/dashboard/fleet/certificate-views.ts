/** Describes stored certificates for the dashboard. */
import type { AppHostname } from "../api-schemas.ts";
import { certificateBackendOf } from "#proxy/certificates/certificate-backend.ts";
import { CertificateStore } from "#proxy/certificates/certificate-store.ts";
import type { AppRecord } from "./app-catalog.ts";
import type { Query } from "./app-search.ts";

/** Adds to each hostname its own certificate or, if it has none, that of the wildcard above it. */
export async function withCertificates(
  query: Query,
  hostnames: AppRecord["hostnames"],
): Promise<AppHostname[]> {
  const readOnly = { publish: () => Promise.resolve(false), edgeKeys: null };
  const stored = certificateBackendOf(new CertificateStore({ query, ...readOnly }));
  const views: AppHostname[] = [];
  for (const { hostname, service } of hostnames) {
    const own = await stored.get(hostname);
    const wildcard = hostname.replace(/^[^.]+\./, "*.");
    const found = own.certificates[0] ?? (await stored.get(wildcard)).certificates[0];
    const certificate = found && {
      source: found.source,
      validity: found.validity,
      issuer: found.issuer,
      not_after: found.not_after,
    };
    const acme = own.status && { state: own.status.state, reason: own.status.reason };
    views.push({ hostname, service, certificate: certificate ?? null, acme });
  }
  return views;
}
