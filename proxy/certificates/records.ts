/**
 * The records in the `patina_certificates` table.
 *
 * Each record is a JSON object that starts with `at`, the time of the write. The database resolves
 * concurrent writes in favour of the greater text, which is therefore the later one. A removed record
 * is replaced by `{"at":…,"removed":true}`, so that the removal can be copied to another cluster and
 * compared there like any other write. That marker is deleted once it is obsolete.
 */
import { DAY_MS } from "#base/text/duration.ts";
import { tryParseJson } from "#base/text/json.ts";
import type { Statement } from "#replica/types.ts";

/** How a certificate was obtained. A valid uploaded certificate takes priority. */
export type CertificateSource = "uploaded" | "acme";

export interface StoredCertificate {
  /** The certificate itself, as base64 DER. */
  readonly leaf: string;
  /** Name of the `chain` record with the intermediates, or null if there are none. */
  readonly chain: string | null;
  /** The sealed private key, in PKCS #8. */
  readonly key: string;
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
  /** Directory URL of the ACME CA that issued the certificate, or the name of the internal CA's record. */
  readonly ca?: string;
  /** Name of the host whose `certificates.directory` has the certificate. */
  readonly importedBy?: string;
  /** The importer no longer has the certificate. It stays in service, so that another can take it over. */
  readonly isWithdrawn?: boolean;
}

/** The public part of the internal CA. */
export interface StoredRoot {
  /** The root certificate in PEM format. */
  readonly certificate: string;
  /** The domains that its name constraints permit. */
  readonly zones: readonly string[];
  readonly createdAtMs: number;
}

/** The progress of obtaining a hostname's certificate by ACME. */
export interface HostnameStatus {
  readonly state: "waiting-for-dns" | "ordering" | "active" | "rate-limited" | "failed";
  /** An explanation for the customer. It must not contain values that change with each retry. */
  readonly reason: string;
  /** True if the cause is not specific to the hostname, such as an outage of the CA. */
  readonly isTransient?: boolean | undefined;
  /** The mistakes in the hostname's DNS records. An `active` hostname can have them too. */
  readonly problems?: readonly { readonly code: string; readonly message: string }[] | undefined;
}

/** The contents of each kind of record, apart from `at`. */
export interface ContentByKind {
  readonly uploaded: StoredCertificate;
  readonly acme: StoredCertificate;
  readonly status: HostnameStatus;
  /** The `tls` field of a published hostname. It applies only while the hostname routes to `app`. */
  readonly tls: { readonly mode: string; readonly app: string };
  /** A request to renew the hostname's ACME certificate. */
  readonly renewal: object;
  /**
   * The ACME account that all edges share at one CA, or the internal CA. Its key is sealed. Version 0.5
   * would omit a new kind of record when it rotates the edge key or rebuilds a cluster, and lose that key.
   */
  readonly account: {
    readonly key: string;
    readonly url: string | null;
    readonly replacedAtMs?: number | undefined;
    readonly root?: StoredRoot;
  };
  /** Intermediates as base64 DER. They are stored once for all certificates of a CA. */
  readonly chain: { readonly certificates: readonly string[] };
}

export type RecordKind = keyof ContentByKind;
export type RecordOf<Kind extends RecordKind> = ContentByKind[Kind] & { readonly at: number };

export interface RecordRow {
  readonly name: string;
  readonly kind: RecordKind;
  readonly record: string;
}

export const CERTIFICATES_TABLE = "patina_certificates";
/** Start of the name of the internal CA's `account` record. */
export const INTERNAL_CA_PREFIX = "internal:";
/** Start of the common name of the internal CA. */
export const INTERNAL_CA_NAME = "Patina internal CA";
/** The codes of the DNS problems that mean that visitors do not reach the platform. */
export const MOVED_CODES: readonly string[] = ["missing", "elsewhere"];
/** An SQL condition that excludes the markers of removed records. */
export const IS_PRESENT = `record NOT GLOB '*,"removed":true}'`;
/** The sources in order of priority. */
export const SOURCES: readonly CertificateSource[] = ["uploaded", "acme"];

/** Parses a record. Returns null if it is missing, removed or malformed, as plain SQL can make it. */
export function parseRecord<Kind extends RecordKind>(
  kind: Kind,
  text: string | undefined,
): RecordOf<Kind> | null {
  if (text === undefined || writtenAtMs(text) < 0) return null;
  const value = tryParseJson(text);
  if (value === undefined) return null;
  const fields = value as Fields;
  return fields["removed"] !== true && IS_VALID[kind](fields) ? (value as RecordOf<Kind>) : null;
}

/** Serializes a record. Null content marks it as removed. */
export function printRecord(atMs: number, content: object | null): string {
  return JSON.stringify(Object.assign({ at: 0 }, content ?? { removed: true }, { at: atMs }));
}

/** Returns the content of the marker that replaces a record. A certificate's marker keeps its expiry. */
export function removalOf(record: object | null): object {
  const { notAfterMs } = (record ?? {}) as Fields;
  // Queries recognize a marker by its last field.
  return { notAfterMs, removed: true };
}

/** Returns a record's `at` without parsing the rest, or -1 if it has none. */
export function writtenAtMs(text: string | undefined): number {
  return Number(/^\{"at":(\d{1,15})[,}]/.exec(text ?? "")?.[1] ?? -1);
}

/** Returns true if `text` supersedes `other`, the same row's record in another cluster. */
export function isNewer(text: string, other: string | undefined): boolean {
  const [atMs, otherMs] = [writtenAtMs(text), writtenAtMs(other)];
  return atMs === otherMs ? atMs >= 0 && text > (other ?? "") : atMs > otherMs;
}

/** Returns true for the marker of a `tls` record that was removed only because its hostname left its app. */
export function isReleased(text: string | undefined): boolean {
  return text?.endsWith('"isReleased":true,"removed":true}') === true;
}

/**
 * Returns true for the marker of a removal that is no longer needed. A region that was cut off would copy its
 * record back after that, so a certificate's marker lasts until the certificate has expired.
 */
export function isObsolete(text: string, nowMs: number): boolean {
  const [, at, notAfter = 0] = MARKER.exec(text) ?? [];
  if (at === undefined) return false;
  const expiryMs = Math.min(Number(notAfter), Number(at) + LIFETIME_MS_MAX);
  return nowMs > Math.max(Number(at) + REMOVAL_RETENTION_MS, expiryMs);
}

export function upsertStatement({ name, kind, record }: RecordRow): Statement {
  return { sql: UPSERT, params: [name, kind, record] };
}

/** Returns a statement that has no effect if the row's record has changed from `expected`. */
export function swapStatement(row: RecordRow, expected: string | undefined): Statement {
  const params = [row.name, row.kind, row.record, expected ?? null];
  return { sql: `${UPSERT} WHERE record IS ?`, params };
}

export function isRecordKind(kind: unknown): kind is RecordKind {
  return typeof kind === "string" && Object.hasOwn(IS_VALID, kind);
}

type Fields = Readonly<Record<string, unknown>>;

function isCertificate({ leaf, chain, key, notBeforeMs, notAfterMs }: Fields): boolean {
  const hasText = isText(leaf) && isText(key) && (chain === null || isText(chain));
  return hasText && isTime(notBeforeMs) && isTime(notAfterMs);
}

function isRoot(root: unknown): boolean {
  const { certificate, zones, createdAtMs } = (root ?? {}) as Fields;
  return isText(certificate) && Array.isArray(zones) && zones.every(isText) && isTime(createdAtMs);
}

function isProblem(problem: unknown): boolean {
  const { code, message } = (problem ?? {}) as Fields;
  return isText(code) && isText(message);
}

function isText(value: unknown): value is string {
  return typeof value === "string";
}

function isTime(value: unknown): boolean {
  return typeof value === "number" && !Number.isNaN(new Date(value).getTime());
}

const IS_VALID: Readonly<Record<RecordKind, (fields: Fields) => boolean>> = {
  uploaded: isCertificate,
  acme: isCertificate,
  status: ({ state, reason, problems = [] }) =>
    isText(state) && isText(reason) && Array.isArray(problems) && problems.every(isProblem),
  tls: ({ mode, app }) => isText(mode) && isText(app),
  renewal: () => true,
  account: ({ key, url, root }) =>
    isText(key) && (url === null || isText(url)) && (root === undefined || isRoot(root)),
  chain: ({ certificates }) => Array.isArray(certificates) && certificates.every(isText),
};

const MARKER = /^\{"at":(\d+),(?:"notAfterMs":(-?\d+),|"isReleased":true,)?"removed":true\}$/;
/** Gives all regions time to copy a removal. */
const REMOVAL_RETENTION_MS = 7 * DAY_MS;
/** Exceeds the lifetime of a public certificate. A self-signed one must not leave a marker for decades. */
const LIFETIME_MS_MAX = 400 * DAY_MS;
const UPSERT = `INSERT INTO patina_certificates (name, kind, record) VALUES (?, ?, ?)
  ON CONFLICT (name, kind) DO UPDATE SET record = excluded.record`;
