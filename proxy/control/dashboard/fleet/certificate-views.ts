/** Describes stored certificates for the dashboard. */
import { EXPIRING_SHARE } from "#base/expiry-log.ts";
import type { AppHostname, FleetProblem } from "../../../table-builder/views/dashboard-types.ts";
import { certificateBackendOf } from "../../../certificates/certificate-backend.ts";
import { CertificateStore } from "../../../certificates/certificate-store.ts";
import type { AppRecord, Query } from "./app-catalog.ts";
import { expiryText } from "./own-report.ts";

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

/** Lists the hostnames whose certificates are all expiring or expired. It scans every certificate. */
export async function findExpiring(query: Query, nowMs: number): Promise<FleetProblem[]> {
  const rows = await query({ sql: EXPIRING, params: [BigInt(nowMs)] });
  return rows.map(([name, notAfter, isRouted]) => {
    const [subject, expiryMs] = [String(name), Number(notAfter)];
    return {
      kind: "certificate",
      severity: expiryMs <= nowMs && isRouted === 1n ? "critical" : "warning",
      subject,
      message: `The certificate of ${subject} ${expiryText(expiryMs, nowMs)}.`,
    };
  });
}

/** SQL can store any text as a record, so the query skips invalid JSON and impossible times. */
const EXPIRING = `
  WITH periods AS MATERIALIZED (
    SELECT name, record ->> 'notBeforeMs' AS since, record ->> 'notAfterMs' AS until
    FROM patina_certificates WHERE kind IN ('uploaded', 'acme') AND json_valid(record)
  )
  SELECT name, max(until), EXISTS (SELECT 1 FROM patina_hostnames WHERE hostname = name)
  FROM periods WHERE until BETWEEN 0 AND 1e15 GROUP BY name
  HAVING max(until - (until - since) * ${EXPIRING_SHARE}) < ? ORDER BY 3 DESC, 2 LIMIT 20`;
