/** Implements the API's certificate routes on the store. No response contains a key, even a sealed one. */
import type { CertificateBackend, CertificateView, HostnameView } from "./certificate-types.ts";
import { namesOf } from "../tls/certificate-files.ts";
import { assembleSafely } from "./certificate-input.ts";
import type { CertificateStore, HostnameRecords } from "./certificate-store.ts";
import { validityOf } from "./expiry-check.ts";
import { parseLeaf } from "./certificate-checks.ts";
import { MOVED_CODES, SOURCES, type CertificateSource, type StoredCertificate } from "./records.ts";
import { edgeKeyIdOf } from "./sealed-key.ts";
import { withoutQueries } from "./status-reason.ts";

export function certificateBackendOf(store: CertificateStore): CertificateBackend {
  return {
    list: async (page) => (await store.list(page)).map(viewOf),
    get: async (hostname) => viewOf(await store.get(hostname)),
    put: async (hostname, input) => {
      const certificate = await assembleSafely(input);
      const changed = await store.putCertificate(hostname, "uploaded", certificate);
      return { changed, warnings: certificate.warnings };
    },
    remove: (hostname, source) => store.removeCertificate(hostname, source),
    root: async () => {
      const root = await store.getInternalRoot();
      return root && { certificate: root.certificate, zones: [...root.zones] };
    },
    renew: (hostname) => store.requestRenewal(hostname),
    reseal: (page) => store.reseal(page),
  };
}

function viewOf(records: HostnameRecords): HostnameView {
  const { hostname, status, renewalRequestedAtMs } = records;
  const certificates = SOURCES.flatMap((source) => {
    const record = records[source];
    return record === null ? [] : [certificateViewOf(source, record)];
  });
  const problems = (status?.problems ?? []).map(({ code, message }) => ({ code, message }));
  const hasMoved = records.acme !== null && problems.some(({ code }) => MOVED_CODES.includes(code));
  return {
    hostname,
    // The certificate that edges serve comes first.
    certificates: certificates.toSorted((one, other) => isExpired(one) - isExpired(other)),
    // Edges of version 0.1 store the CA's text unchanged, including an unpause link.
    status: status && {
      state: hasMoved ? "moved" : status.state,
      reason: withoutQueries(status.reason) || problems.map(({ message }) => message).join(". "),
      since: status.at,
    },
    dns: { subdomain: [], apex: [], problems },
    // A request that precedes the certificate remains if its edge stopped before clearing it.
    renewal_requested_at:
      (renewalRequestedAtMs ?? 0) > (records.acme?.at ?? 0) ? renewalRequestedAtMs : null,
  };
}

function certificateViewOf(source: CertificateSource, record: StoredCertificate): CertificateView {
  const leaf = parseLeaf(record.leaf);
  return {
    source,
    validity: leaf === null ? "damaged" : validityOf(record, Date.now()),
    not_before: record.notBeforeMs,
    not_after: record.notAfterMs,
    names: leaf === null ? [] : namesOf(leaf),
    issuer: leaf?.issuer?.replaceAll("\n", ", ") ?? "",
    serial: leaf?.serialNumber ?? "",
    edge_key: edgeKeyIdOf(record.key),
  };
}

function isExpired({ validity }: CertificateView): number {
  return Number(validity === "expired");
}
