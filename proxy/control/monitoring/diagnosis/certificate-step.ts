/** Checks the certificate that the HTTPS listener has for a name, and finds out why there is none. */
import { X509Certificate } from "node:crypto";
import { errorText } from "#base/errors.ts";
import { isPublicName, isSuffixWildcard, suffixWildcardText } from "#base/net/public-names.ts";
import { withinLimit } from "#base/time-limit.ts";
import { internalObstacleOf, obstacleOf } from "../../../certificates/certificate-obstacles.ts";
import { INTERNAL_CA_NAME, parseRecord, SOURCES } from "../../../certificates/records.ts";
import { namesOf } from "../../../tls/certificate-files.ts";
import { type DiagnosedEdge, failed, note, ok, type Step } from "./steps.ts";

interface StoredState {
  /** The progress of ACME, or null if it does not manage the name. */
  readonly order: string | null;
  readonly isStored: boolean;
  /** The name or its wildcard, whichever is published, with its `tls` value if it has one. */
  readonly hostname: string;
  readonly tls: string | null;
}

export async function certificateStep(edge: DiagnosedEdge, name: string): Promise<Step> {
  try {
    const checking = Promise.all([edge.findChain(name), readState(edge, name)]);
    const [chain, state] = (await withinLimit(checking, WAIT_MS, null)) ?? [];
    if (state === undefined)
      return note("certificate", "not checked, because the database does not respond");
    if (chain) return describeChain(chain, name, state);
    const step = describeAbsence(edge, name, state);
    return state.tls === "off" ? { ...step, isIntended: true } : step;
  } catch (error) {
    return note("certificate", `not checked: ${errorText(error)}`);
  }
}

async function readState(
  { config, queryCertificates }: DiagnosedEdge,
  name: string,
): Promise<StoredState> {
  if (config.certificates.edge_key_file === undefined)
    return { order: null, isStored: false, hostname: name, tls: null };
  const wildcard = name.replace(/^[^.]*/, "*");
  const rows = await queryCertificates({ sql: RECORDS, params: [name, wildcard, name, wildcard] });
  const textsOf = (wanted: string, of?: string) =>
    rows.flatMap(([kind, text, owner]) =>
      kind === wanted && (of === undefined || owner === of) ? String(text) : [],
    );
  // A published name has its own order and `tls` value. Those of its wildcard belong to another hostname.
  const [hostname = name] = textsOf("hostname");
  const [status] = textsOf("status", hostname).flatMap((text) => parseRecord("status", text) ?? []);
  const [tls] = textsOf("tls", hostname).flatMap((text) => parseRecord("tls", text) ?? []);
  return {
    hostname,
    tls: tls?.mode ?? null,
    order: status
      ? `ACME order: ${status.state}${status.reason ? ` (${status.reason})` : ""}`
      : null,
    isStored: SOURCES.some((source) =>
      textsOf(source).some((text) => parseRecord(source, text) !== null),
    ),
  };
}

function describeChain(chain: string, name: string, { order }: StoredState): Step {
  const leaf = new X509Certificate(chain);
  const { issuer, subject, validFromDate: from, validToDate: until } = leaf;
  const suffix = order === null ? "" : `; ${order}`;
  if (until.getTime() <= Date.now())
    return failed(
      "certificate",
      `it expired at ${until.toISOString()}${suffix}`,
      order === null ? "Replace the certificate" : FIX_ORDER,
    );
  if (from.getTime() > Date.now())
    return failed(
      "certificate",
      `it is not valid before ${from.toISOString()}`,
      "Check the clocks. If they are right, replace the certificate, which an edge does by itself for `tls: internal`",
    );
  const text = `valid until ${until.toISOString()}, issued by ${issuer.replaceAll("\n", ", ")}${suffix}`;
  if (issuer === subject) return note("certificate", `self-signed, so browsers reject it; ${text}`);
  const wildcard = name.replace(/^[^.]*/, "*");
  if (isSuffixWildcard(wildcard) && !namesOf(leaf).includes(name))
    return note("certificate", `${suffixWildcardText(wildcard)}; ${text}`);
  if (issuer.includes(INTERNAL_CA_NAME))
    return ok("certificate", `${text}; clients must trust the output of \`patina certs root\``);
  if (issuer.includes("(STAGING)"))
    return note("certificate", `from a staging CA, so browsers reject it; ${text}`);
  if (chain.split("BEGIN CERTIFICATE").length > 2) return ok("certificate", text);
  return note(
    "certificate",
    `${text}; it has no intermediate certificate, which a public CA requires`,
  );
}

function describeAbsence(
  { config }: DiagnosedEdge,
  name: string,
  { order, isStored, hostname, tls }: StoredState,
): Step {
  const [fallback] = config.proxy.tls.certificates;
  const effect = fallback
    ? `clients receive ${fallback.cert_file} and reject it`
    : "every handshake fails";
  if (isStored)
    return failed(
      "certificate",
      `the stored certificate of ${name} cannot be read or decrypted, so ${effect}`,
      "Give all edges the same `certificates.edge_key_file`, or upload the certificate again",
    );
  const text = `${name} has no certificate, so ${effect}`;
  if (order !== null) return failed("certificate", `${text}; ${order}`, FIX_ORDER);
  return failed("certificate", text, remedyOf(config, hostname, tls));
}

/** Advises only a source of certificates that can certify the hostname. */
function remedyOf(
  { acme, certificates }: DiagnosedEdge["config"],
  hostname: string,
  tls: string | null,
): string {
  const manual =
    certificates.edge_key_file === undefined
      ? "Add one to `proxy.tls.certificates`"
      : "Upload one with `patina certs add`";
  const internal = internalObstacleOf(hostname, certificates.internal_zones);
  if (tls === "internal")
    return `The hostname has tls: internal, but ${internal ?? "no edge has issued its certificate; look for internal-ca-failed in the log"}`;
  if (internal === null) {
    const key =
      certificates.edge_key_file === undefined ? "set `certificates.edge_key_file` and " : "";
    return `${manual}, or ${key}publish the hostname with tls: internal, and trust the output of \`patina certs root\``;
  }
  const obstacle = isPublicName(hostname) ? obstacleOf(hostname, acme ?? {}) : internal;
  if (obstacle !== null) return `${manual}. For an automatic one, note that ${obstacle}`;
  const section = acme === undefined ? "add an [acme] section and " : "";
  return `${manual}, or ${section}publish the hostname with tls: auto`;
}

/** A name sorts after its wildcard, and takes priority over it. */
const RECORDS = `SELECT kind, record, name FROM patina_certificates WHERE name IN (?, ?)
  UNION ALL SELECT 'hostname', hostname, hostname FROM patina_hostnames WHERE hostname IN (?, ?) ORDER BY 3 DESC`;
const FIX_ORDER =
  "Remove the obstacle that the order names, if any. Patina retries within two minutes of a change in DNS, and immediately after `patina certs renew`";
const WAIT_MS = 4_000;
