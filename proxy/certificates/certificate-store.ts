/**
 * Reads and writes the certificates, statuses and ACME accounts in one cluster's database.
 *
 * Every write first compares with the stored record and does nothing if it is the same, so a retry
 * loop replicates nothing. Writes return whether they changed anything.
 */
import { createPrivateKey, hash, X509Certificate } from "node:crypto";
import { PatinaError } from "#base/errors.ts";
import { isWellAhead } from "#base/net/renewal-rule.ts";
import type { SqlValue, Statement } from "#replica/types.ts";
import type { TlsCertificate } from "../sockets/types.ts";
import { checkCertificate } from "./certificate-checks.ts";
import type { EdgeKey, EdgeKeyFile } from "./edge-keys.ts";
import { edgeKeyError } from "./errors.ts";
import { type HostnamePage, namesQuery } from "./hostname-list.ts";
import {
  INTERNAL_CA_PREFIX,
  IS_PRESENT,
  isObsolete,
  parseRecord,
  printRecord,
  removalOf,
  swapStatement,
  upsertStatement,
  writtenAtMs,
  type CertificateSource,
  type ContentByKind,
  type HostnameStatus,
  type RecordKind,
  type RecordOf,
  type RecordRow,
  type StoredRoot,
} from "./records.ts";
import { edgeKeyIdOf, seal, unseal } from "./sealed-key.ts";

interface CertificateStoreOptions {
  readonly query: (statement: Statement) => Promise<readonly (readonly SqlValue[])[]>;
  /** Commits one transaction. Returns false if the replica does not accept writes yet. */
  readonly publish: (statements: readonly Statement[]) => Promise<boolean>;
  /** Null if `certificates.edge_key_file` is unset, which makes the store read-only. */
  readonly edgeKeys: EdgeKeyFile | null;
}

/** Everything that is stored about one hostname. */
export interface HostnameRecords {
  readonly hostname: string;
  readonly uploaded: RecordOf<"uploaded"> | null;
  readonly acme: RecordOf<"acme"> | null;
  readonly status: RecordOf<"status"> | null;
  readonly renewalRequestedAtMs: number | null;
}

type Upload = Pick<HostnameRecords, "hostname" | "uploaded">;

interface AcmeAccount {
  /** The account's private key as PKCS #8 PEM. */
  readonly key: string;
  /** The account's URL at the CA, or null if it is not registered yet. */
  readonly url: string | null;
  /** Unix time at which this key replaced that of a revoked or deactivated account. */
  readonly replacedAtMs?: number | undefined;
}

/** The internal CA, with the name under which `getAccount` returns its key. */
export type InternalRoot = StoredRoot & { readonly name: string };

/** The result of `reseal` for one page of records. */
export interface ResealResult {
  readonly resealed: number;
  /** Names of the records that this host cannot decrypt. */
  readonly unreadable: readonly string[];
  /** The `after` value for the next page, or null after the last one. */
  readonly next: string | null;
}

export class CertificateStore {
  readonly #options: CertificateStoreOptions;
  /** The leaves that `adopt` has matched, by origin and hostname. */
  readonly #adopted = new Map<string, Map<string, string>>();
  /** The time at which `withdraw` first read each mark that a wrong clock has dated in the future. */
  readonly #futureMarks = new Map<string, number>();

  constructor(options: CertificateStoreOptions) {
    this.#options = options;
  }

  /**
   * Checks, seals and stores a hostname's certificate. Rejects with `CERTIFICATE_INVALID` or
   * `CERTIFICATE_EDGE_KEY`, and then leaves the previous certificate in place.
   */
  async putCertificate(
    hostname: string,
    source: CertificateSource,
    certificate: TlsCertificate,
    details: { readonly ca?: string; readonly importedBy?: string } = {},
  ): Promise<boolean> {
    const { key, intermediates, ...checked } = checkCertificate(certificate, hostname, Date.now());
    const chain = intermediates.length === 0 ? null : hash("sha256", intermediates.join());
    const stored = await this.#read(hostname, source);
    const previous = parseRecord(source, stored);
    const edgeKey = await this.#sealingKey(previous?.key);
    const isSame = previous?.leaf === checked.leaf && previous.chain === chain;
    if (isSame && previous.isWithdrawn !== true) return false;
    const content = { ...checked, chain, key: seal(key, hostname, edgeKey), ...details };
    const request = source === "acme" ? await this.#read(hostname, "renewal") : undefined;
    const rows: RecordRow[] = [
      { name: hostname, kind: source, record: revise(stored, content, request) },
    ];
    if (chain !== null && parseRecord("chain", await this.#read(chain, "chain")) === null) {
      // A constant time gives every host the same text, so concurrent writes do not conflict.
      const record = printRecord(0, { certificates: intermediates });
      rows.unshift({ name: chain, kind: "chain", record });
    }
    await this.#publish(rows.map(upsertStatement));
    return true;
  }

  async removeCertificate(hostname: string, source: CertificateSource): Promise<boolean> {
    const hasChanged = await this.#put(hostname, source, null);
    if (source === "uploaded") for (const leaves of this.#adopted.values()) leaves.delete(hostname);
    return hasChanged;
  }

  /**
   * Marks a certificate from `origin` as withdrawn, and removes it if it has had that mark since `beforeMs`.
   * Storing any certificate for the hostname clears the mark.
   */
  async withdraw(origin: string, hostname: string, beforeMs: number): Promise<void> {
    const stored = await this.#read(hostname, "uploaded");
    const uploaded = parseRecord("uploaded", stored);
    if (uploaded === null || !this.isImportedBy(origin, { hostname, uploaded })) return;
    const isMarked = uploaded.isWithdrawn === true;
    const isAhead = isMarked && isWellAhead(uploaded.at, Date.now());
    const markedAtMs = isAhead ? this.#futureMarks.getOrInsert(hostname, Date.now()) : uploaded.at;
    if (isMarked && markedAtMs > beforeMs) return;
    this.#futureMarks.delete(hostname);
    // The smallest possible step in time lets another importer's write win, even if it arrives late.
    const record = isMarked
      ? printRecord(uploaded.at + 1, removalOf(uploaded))
      : revise(stored, { ...uploaded, importedBy: origin, isWithdrawn: true });
    await this.#publish([swapStatement({ name: hostname, kind: "uploaded", record }, stored)]);
  }

  /** Returns the hostnames whose certificate may be from a directory or cluster. Scans the table. */
  async listImported(origin: string): Promise<string[]> {
    const rows = await this.#options.query({
      sql: IMPORTED,
      params: [`"importedBy":${JSON.stringify(origin)}`],
    });
    return [...rows.map(([name]) => String(name)), ...(this.#adopted.get(origin)?.keys() ?? [])];
  }

  /**
   * Treats a certificate that was stored without its origin as imported from `origin`, if that has the same
   * one. The record is not rewritten, so this lasts until the process exits.
   */
  adopt(origin: string, { hostname, uploaded }: Upload, { chain }: TlsCertificate): void {
    if (uploaded === null || uploaded.importedBy !== undefined) return;
    const leaves = this.#adopted.getOrInsertComputed(origin, () => new Map());
    if (leaves.get(hostname) === uploaded.leaf) return;
    if (new X509Certificate(chain).raw.toString("base64") === uploaded.leaf)
      leaves.set(hostname, uploaded.leaf);
  }

  /** Returns whether a hostname's uploaded certificate is from `origin`. Forgets an outdated adoption. */
  isImportedBy(origin: string, { hostname, uploaded }: Upload): boolean {
    const leaves = this.#adopted.get(origin);
    if (uploaded?.importedBy === undefined && uploaded && leaves?.get(hostname) === uploaded.leaf)
      return true;
    leaves?.delete(hostname);
    return uploaded?.importedBy === origin;
  }

  /**
   * Removes the uploaded certificates among one page of names that expired before `beforeMs`. A name
   * that is still a published hostname keeps its certificate, which limits the damage of a wrong
   * clock. Returns the `after` value for the next page, or null after the last one.
   */
  async removeExpiredUploads(after: string, beforeMs: number): Promise<string | null> {
    const rows = await this.#rows(UNUSED_UPLOADS, [after]);
    const statements = rows.flatMap((row) => {
      const record = parseRecord("uploaded", row.record);
      if (record === null || record.notAfterMs >= beforeMs) return [];
      // Every edge writes the same text, and a concurrent upload on another host wins.
      return [
        swapStatement(
          { ...row, record: printRecord(record.at + 1, removalOf(record)) },
          row.record,
        ),
      ];
    });
    if (statements.length > 0) await this.#publish(statements);
    return rows.at(-1)?.name ?? null;
  }

  /**
   * Deletes the obsolete removal markers among one page of names. A published hostname keeps its markers,
   * because a delete would override a concurrent write. Returns the next `after`, or null after the last page.
   */
  async forgetRemovals(after: string, nowMs: number): Promise<string | null> {
    const [[last] = []] = await this.#options.query({ sql: PAGE_END, params: [after] });
    if (typeof last !== "string") return null;
    const statements = (await this.#rows(UNUSED_MARKERS, [after, last]))
      .filter(({ record }) => isObsolete(record, nowMs))
      .map(({ name, kind, record }) => ({ sql: FORGET, params: [name, kind, record] }));
    if (statements.length > 0) await this.#publish(statements);
    return last;
  }

  async get(hostname: string): Promise<HostnameRecords> {
    return recordsOf(hostname, await this.#rows(`${SELECT} WHERE name = ?`, [hostname]));
  }

  /** Returns the records of a page of hostnames. A pending hostname may have none. */
  async list(page: HostnamePage): Promise<HostnameRecords[]> {
    const names = (await this.#options.query(namesQuery(page))).flat().map(String);
    const rows = await this.#rows(RECORDS_OF_NAMES, [JSON.stringify(names)]);
    const byName = Map.groupBy(rows, ({ name }) => name);
    return names.map((name) => recordsOf(name, byName.get(name) ?? []));
  }

  /** Sets a hostname's status, or removes it if `status` is null. */
  setStatus(hostname: string, status: HostnameStatus | null): Promise<boolean> {
    const content = status && {
      state: status.state,
      reason: status.reason.slice(0, REASON_MAX),
      ...(status.isTransient === true && { isTransient: true }),
      ...((status.problems?.length ?? 0) > 0 && { problems: status.problems }),
    };
    return this.#put(hostname, "status", content);
  }

  /**
   * Records that the hostname's ACME certificate is to be renewed, until `clearRenewal`. It always
   * writes, because each request ends the backoff of a failing order.
   */
  async requestRenewal(hostname: string): Promise<boolean> {
    this.#edgeKeys();
    const certificate = await this.#read(hostname, "acme");
    const record = revise(await this.#read(hostname, "renewal"), {}, certificate);
    await this.#publish([upsertStatement({ name: hostname, kind: "renewal", record })]);
    return true;
  }

  clearRenewal(hostname: string): Promise<boolean> {
    return this.#put(hostname, "renewal", null);
  }

  /** Returns the account at a CA. Rejects with `CERTIFICATE_EDGE_KEY` on a worker host. */
  async getAccount(directoryUrl: string): Promise<AcmeAccount | null> {
    const account = parseRecord("account", await this.#read(directoryUrl, "account"));
    if (account === null) return null;
    const der = unseal(account.key, directoryUrl, this.#edgeKeys());
    const key = createPrivateKey({ key: der, format: "der", type: "pkcs8" });
    const { url, replacedAtMs } = account;
    return { key: key.export({ type: "pkcs8", format: "pem" }), url, replacedAtMs };
  }

  /** Stores the account at a CA. If several edges do so concurrently, one account survives. */
  async putAccount(
    directoryUrl: string,
    { key, url, replacedAtMs }: AcmeAccount,
  ): Promise<boolean> {
    const der = createPrivateKey(key).export({ type: "pkcs8", format: "der" });
    const previous = parseRecord("account", await this.#read(directoryUrl, "account"));
    const edgeKey = await this.#sealingKey(previous?.key);
    const isSame =
      previous?.url === url && unseal(previous.key, directoryUrl, this.#edgeKeys()).equals(der);
    if (isSame) return false;
    return this.#put(directoryUrl, "account", {
      key: seal(der, directoryUrl, edgeKey),
      url,
      replacedAtMs,
    });
  }

  /** Returns the internal CA that is in use, which is the oldest, or null if none has been created. */
  async getInternalRoot(): Promise<InternalRoot | null> {
    const roots = (await this.#rows(INTERNAL_ROOTS, [])).flatMap(({ name, record }) => {
      const root = parseRecord("account", record)?.root;
      return root === undefined ? [] : { ...root, name };
    });
    return roots.toSorted((one, other) => one.createdAtMs - other.createdAtMs)[0] ?? null;
  }

  /** Stores an internal CA with its private key, which is PKCS #8 PEM. */
  async putInternalRoot({ name, ...root }: InternalRoot, key: string): Promise<void> {
    const der = createPrivateKey(key).export({ type: "pkcs8", format: "der" });
    const sealed = seal(der, name, await this.#sealingKey(undefined));
    await this.#put(name, "account", { key: sealed, url: null, root });
  }

  /** Removes a hostname's certificate if it is from the internal CA. */
  async removeInternalCertificate(hostname: string): Promise<void> {
    const stored = await this.#read(hostname, "acme");
    const current = parseRecord("acme", stored);
    if (current?.ca?.startsWith(INTERNAL_CA_PREFIX) !== true) return;
    // The smallest possible step in time lets a concurrent order on another edge win.
    const record = printRecord(current.at + 1, removalOf(current));
    await this.#publish([swapStatement({ name: hostname, kind: "acme", record }, stored)]);
  }

  /**
   * Seals one page of private keys again, to the first edge key. With `discards`, it also removes the
   * records that this edge cannot decrypt. Rejects with `CERTIFICATE_EDGE_KEY` on a worker host.
   */
  async reseal(page: {
    readonly after: string;
    readonly discards: boolean;
  }): Promise<ResealResult> {
    const file = this.#edgeKeys();
    const [edgeKey] = file.keys;
    if (edgeKey.privateKey === null) {
      throw edgeKeyError("only an edge can decrypt the stored keys; run the command on an edge");
    }
    const rows = await this.#rows(PAGE, [page.after, RESEAL_PAGE_NAMES]);
    const statements: Statement[] = [];
    const unreadable: string[] = [];
    let resealed = 0;
    for (const row of rows) {
      const record = sealedRecordOf(row);
      if (record === null || edgeKeyIdOf(record.key) === edgeKey.id) continue;
      let content: object | null = null;
      try {
        content = { ...record, key: seal(unseal(record.key, row.name, file), row.name, edgeKey) };
        resealed += 1;
      } catch (error) {
        if (!(error instanceof PatinaError)) throw error;
        unreadable.push(row.name);
        if (!page.discards) continue;
      }
      // The smallest possible step in time lets a concurrent renewal on another host win.
      const next = { ...row, record: printRecord(record.at + 1, content) };
      statements.push(swapStatement(next, row.record));
    }
    if (statements.length > 0) await this.#publish(statements);
    return { resealed, unreadable, next: rows.at(-1)?.name ?? null };
  }

  /**
   * Returns the key to seal with. The edges could not use a key that is sealed with another cluster's
   * file, so the file must contain the edge key of the record to replace, or else of some other record.
   */
  async #sealingKey(replaced: string | undefined): Promise<EdgeKey> {
    const { keys, path } = this.#edgeKeys();
    const samples =
      replaced === undefined
        ? (await this.#rows(SAMPLES, [])).flatMap((row) => sealedRecordOf(row)?.key ?? [])
        : [replaced];
    const usedIds = samples.map(edgeKeyIdOf);
    if (usedIds.length === 0 || keys.some(({ id }) => usedIds.includes(id))) return keys[0];
    throw edgeKeyError(
      `the stored certificates are encrypted to the edge key ${usedIds[0]}, but ${path} contains` +
        ` ${keys.map(({ id }) => id).join(" and ")}; copy the current file from an edge`,
    );
  }

  #edgeKeys(): EdgeKeyFile {
    const { edgeKeys } = this.#options;
    if (edgeKeys === null) {
      throw edgeKeyError("this host has no edge key; set certificates.edge_key_file");
    }
    edgeKeys.refresh();
    return edgeKeys;
  }

  async #put<Kind extends RecordKind>(
    name: string,
    kind: Kind,
    content: ContentByKind[Kind] | null,
  ): Promise<boolean> {
    this.#edgeKeys();
    const stored = await this.#read(name, kind);
    const isSame =
      content === null
        ? parseRecord(kind, stored) === null
        : stored === printRecord(writtenAtMs(stored), content);
    if (isSame) return false;
    const record = revise(stored, content ?? removalOf(parseRecord(kind, stored)));
    await this.#publish([upsertStatement({ name, kind, record })]);
    return true;
  }

  async #read(name: string, kind: RecordKind): Promise<string | undefined> {
    const [row] = await this.#rows(`${SELECT} WHERE name = ? AND kind = ?`, [name, kind]);
    return row?.record;
  }

  async #rows(sql: string, params: readonly SqlValue[]): Promise<RecordRow[]> {
    const rows = await this.#options.query({ sql, params });
    return rows.map(([name, kind, record]) => ({
      name: String(name),
      kind: kind as RecordKind,
      record: String(record),
    }));
  }

  async #publish(statements: readonly Statement[]): Promise<void> {
    if (await this.#options.publish(statements)) return;
    throw new PatinaError("STORE_BUSY", "the replica is recovering; retry in a few seconds");
  }
}

/**
 * Serializes the successor of a record. It is later than its predecessor and than `related`, even if clocks
 * differ. The order of a certificate and a renewal request decides whether the request is pending.
 */
function revise(stored: string | undefined, content: object | null, related?: string): string {
  const afterMs = Math.max(writtenAtMs(stored), writtenAtMs(related));
  return printRecord(Math.max(Date.now(), afterMs + 1), content);
}

function recordsOf(hostname: string, rows: readonly RecordRow[]): HostnameRecords {
  const find = <Kind extends RecordKind>(kind: Kind) =>
    parseRecord(kind, rows.find((row) => row.kind === kind)?.record);
  return {
    hostname,
    uploaded: find("uploaded"),
    acme: find("acme"),
    status: find("status"),
    renewalRequestedAtMs: find("renewal")?.at ?? null,
  };
}

function sealedRecordOf({ kind, record }: RecordRow): RecordOf<SealedKind> | null {
  const isSealed = kind === "uploaded" || kind === "acme" || kind === "account";
  return isSealed ? parseRecord(kind, record) : null;
}

type SealedKind = CertificateSource | "account";

const SELECT = "SELECT name, kind, record FROM patina_certificates";
const RECORDS_OF_NAMES = `${SELECT} WHERE name IN (SELECT value FROM json_each(?))`;
const PAGE = `${SELECT} WHERE name IN (
  SELECT DISTINCT name FROM patina_certificates WHERE name > ? ORDER BY name LIMIT ?
) ORDER BY name`;
const UNUSED_UPLOADS = `${SELECT} c WHERE name > ? AND kind = 'uploaded' AND ${IS_PRESENT}
  AND NOT EXISTS (SELECT 1 FROM patina_hostnames WHERE hostname = c.name) ORDER BY name LIMIT 100`;
const PAGE_END = `SELECT max(name) FROM
  (SELECT name FROM patina_certificates WHERE name > ? AND typeof(name) = 'text' ORDER BY name LIMIT 200)`;
const UNUSED_MARKERS = `${SELECT} c WHERE name > ? AND name <= ? AND NOT (${IS_PRESENT})
  AND NOT EXISTS (SELECT 1 FROM patina_hostnames WHERE hostname = c.name)`;
const INTERNAL_ROOTS = `${SELECT} WHERE name GLOB '${INTERNAL_CA_PREFIX}*' AND kind = 'account' ORDER BY name`;
const FORGET = "DELETE FROM patina_certificates WHERE name = ? AND kind = ? AND record = ?";
const IMPORTED =
  "SELECT name FROM patina_certificates WHERE kind = 'uploaded' AND instr(record, ?)";
const SAMPLES = `${SELECT} WHERE kind IN ('uploaded', 'acme', 'account') AND ${IS_PRESENT} LIMIT 8`;
/** Names per `reseal` call, which then blocks its thread for about 30 ms. */
const RESEAL_PAGE_NAMES = 100n;
const REASON_MAX = 1_000;
