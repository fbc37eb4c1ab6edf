/** Reads from the database which hostnames need an automatic certificate, and what they have. */
import { isLetsEncrypt, isPublicName } from "#base/net/public-names.ts";
import { decodeTcpService } from "#model/rows/tcp-claims.ts";
import type { Replica } from "#replica/replica.ts";
import { readHostname } from "#routing/table/table-rows.ts";
import {
  controlsZoneOf,
  obstacleOf,
  type OrderPolicy,
} from "../../../certificates/certificate-obstacles.ts";
import {
  parseRecord,
  type RecordKind,
  type StoredCertificate,
} from "../../../certificates/records.ts";
import type { AcmeConfig } from "../../../config/acme-section.ts";
import type { HostnameFacts, Status } from "./core/types.ts";

type Query = Replica["query"];
type Policy = Pick<AcmeConfig, "default_tls"> & OrderPolicy;

/** Yields, in pages, every name that may need an order or a cleanup. A name may appear twice. */
export async function* allHostnames(query: Query, policy: Policy): AsyncGenerator<string[]> {
  for (const sql of policy.default_tls === "auto" ? [RECORD_PAGE, HOSTNAME_PAGE] : [RECORD_PAGE]) {
    for (let after: string | undefined = ""; after !== undefined;) {
      const names: string[] = (await query({ sql, params: [after] })).map(([name]) => String(name));
      yield names;
      after = names.at(-1);
    }
  }
}

/** Yields, in pages, the published names that one of these wildcards covers. No index has that order. */
export async function* hostnamesBelow(
  query: Query,
  wildcards: readonly string[],
): AsyncGenerator<string[]> {
  const suffixes = JSON.stringify(wildcards.map((name) => name.slice(1)));
  for (let after = ""; ;) {
    const [[last, found] = []] = await query({ sql: BELOW_PAGE, params: [suffixes, after] });
    if (typeof last !== "string") return;
    const names = JSON.parse(String(found)) as string[];
    do yield names.splice(0, PAGE_NAMES);
    while (names.length > 0);
    after = last;
  }
}

export async function readFacts(
  query: Query,
  policy: Policy,
  hostnames: readonly string[],
): Promise<HostnameFacts[]> {
  const names = JSON.stringify([...new Set([...hostnames, ...hostnames.map(wildcardOf)])]);
  const rows = await query({ sql: ROWS, params: [names, names, names] });
  const values = new Map(
    rows.map(([name, kind, value]) => [`${String(kind)} ${String(name)}`, String(value)]),
  );
  const record = <Kind extends RecordKind>(kind: Kind, name: string) =>
    parseRecord(kind, values.get(`${kind} ${name}`));
  /** Returns `off` for a name that is not published, and null if it leaves `tls` to the default. */
  const tlsOf = (name: string): string | null => {
    const app = values.get(`app ${name}`);
    const tls = record("tls", name);
    // With passthrough, the machine has the certificate and receives the TLS-ALPN challenges.
    const { service } = readHostname({
      app_id: app ?? "",
      service: values.get(`service ${name}`) ?? "",
    });
    if (!app || decodeTcpService(service)?.mode === "passthrough") return "off";
    return tls?.app === app ? tls.mode : null;
  };
  const isCovered = (name: string): boolean => {
    const wildcard = wildcardOf(name);
    const others = [record("uploaded", name), record("uploaded", wildcard)];
    // The last tenth of the lifetime leaves time to order a replacement.
    const isLasting = (one: StoredCertificate | null): boolean =>
      one !== null && Date.now() < 0.1 * one.notBeforeMs + 0.9 * one.notAfterMs;
    if (others.some(isLasting)) return true;
    // The names below a wildcard that fails can still use HTTP-01.
    if (isBlocked(record("status", wildcard)) && !isLasting(record("acme", wildcard))) return false;
    const isWildcardManaged =
      (tlsOf(wildcard) ?? "auto") === "auto" && obstacleOf(wildcard, policy) === null;
    // A wildcard in a foreign zone may never get the CNAME that it needs.
    const isObtainable = controlsZoneOf(wildcard, policy) || record("acme", wildcard) !== null;
    return name !== wildcard && isWildcardManaged && isObtainable;
  };
  const needsPublicName = isLetsEncrypt(policy.directory ?? "");
  const isDefaultAuto = (name: string): boolean =>
    policy.default_tls === "auto" &&
    obstacleOf(name, policy) === null &&
    (!needsPublicName || isPublicName(name)) &&
    !isCovered(name);
  return hostnames.map((hostname) => {
    const tls = tlsOf(hostname);
    // The internal CA stores its certificates in the same record, and maintains them itself.
    const acme = tls === "internal" ? null : record("acme", hostname);
    return {
      hostname,
      app: values.get(`app ${hostname}`) ?? "",
      isManaged: tls === null ? isDefaultAuto(hostname) : tls === "auto",
      certificate: acme && {
        at: acme.at,
        notBeforeMs: acme.notBeforeMs,
        notAfterMs: acme.notAfterMs,
        isStaging: isFromFormerStaging(acme, policy),
      },
      status: record("status", hostname),
      renewalRequestedAtMs: record("renewal", hostname)?.at ?? null,
    };
  });
}

/** Excludes an outage of the CA, after which the orders of all names would use up its limit for the domain. */
function isBlocked(status: Status | null): boolean {
  if (status?.state !== "failed") return status?.state === "waiting-for-dns";
  return status.isTransient !== true || /TXT record|DNS provider/.test(status.reason);
}

/** Returns whether a certificate is from a staging CA that is no longer configured. */
function isFromFormerStaging({ ca, leaf }: StoredCertificate, policy: Policy): boolean {
  if (ca === undefined || ca === policy.directory || ca === policy.fallback?.directory)
    return false;
  // Let's Encrypt also marks the issuer's name, which reveals a mirror of its staging directory.
  return isStagingDirectory(ca) || Buffer.from(leaf, "base64").includes("(STAGING)");
}

/** Recognizes the test directories of Let's Encrypt, Google, Buypass and SSL.com, and similar URLs. */
function isStagingDirectory(directory: string): boolean {
  return /\bstaging\b|\.test-api\.pki\.goog\/|\.test\d*\.buypass\.|\/acme-try\.ssl\.com\//i.test(
    directory,
  );
}

function wildcardOf(hostname: string): string {
  return hostname.replace(/^[^.]*/, "*");
}

const PAGE_NAMES = 200;
const RECORD_PAGE = `SELECT DISTINCT name FROM patina_certificates
  WHERE name > ? AND kind IN ('tls', 'acme', 'status') ORDER BY name LIMIT ${PAGE_NAMES}`;
const HOSTNAME_PAGE = `SELECT hostname FROM patina_hostnames
  WHERE hostname > ? AND typeof(hostname) = 'text' ORDER BY hostname LIMIT ${PAGE_NAMES}`;
const BELOW_PAGE = `SELECT max(hostname), json_group_array(hostname)
  FILTER (WHERE substr(hostname, instr(hostname, '.')) IN (SELECT value FROM json_each(?)))
  FROM (SELECT hostname FROM patina_hostnames
    WHERE hostname > ? AND typeof(hostname) = 'text' ORDER BY hostname LIMIT 10000)`;
const ROWS = `SELECT name, kind, record FROM patina_certificates
  WHERE name IN (SELECT value FROM json_each(?))
  UNION ALL SELECT hostname, 'app', app_id FROM patina_hostnames
  WHERE hostname IN (SELECT value FROM json_each(?))
  UNION ALL SELECT hostname, 'service', service FROM patina_hostnames
  WHERE hostname IN (SELECT value FROM json_each(?)) AND service IS NOT NULL`;
