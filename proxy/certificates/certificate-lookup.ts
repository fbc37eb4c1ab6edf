/** Finds and decrypts the certificate to serve for a stored name. It runs on the lookup thread. */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { LruCache } from "#base/lru-cache.ts";
import { Repeats } from "#base/repeats.ts";
import type { TlsCertificate } from "../sockets/types.ts";
import type { EdgeKeyFile } from "./edge-keys.ts";
import type { RecordReader } from "./record-reader.ts";
import { isNewer, parseRecord, SOURCES, type RecordKind } from "./records.ts";
import type { StoredCertificate } from "./records.ts";
import { edgeKeyIdOf, unseal } from "./sealed-key.ts";
import type { LookupResult } from "./topics.ts";

interface CertificateLookupOptions {
  /** The databases of the regional cluster and, if there is one, of the global cluster. */
  readonly readers: readonly RecordReader[];
  readonly edgeKeys: EdgeKeyFile;
  readonly log: Logger;
}

export class CertificateLookup {
  readonly #options: CertificateLookupOptions;
  readonly #failures = new Repeats();
  /** The PEM of recently used intermediates, by the name of their record. Most certificates share a few. */
  readonly #chains = new LruCache<string, { readonly pem: string; readonly staleAtMs: number }>(
    CHAINS_MAX,
  );

  constructor(options: CertificateLookupOptions) {
    this.#options = options;
  }

  /** Returns the first usable certificate. Valid ones come first, and uploaded ones before ACME's. */
  find(name: string): LookupResult {
    const { records, problems } = this.#read(name);
    const stored = SOURCES.flatMap((source) => parseRecord(source, records.get(source)) ?? []);
    const nowMs = Date.now();
    const isExpired = ({ notAfterMs }: StoredCertificate): number => Number(notAfterMs <= nowMs);
    for (const record of stored.toSorted((one, other) => isExpired(one) - isExpired(other))) {
      try {
        const certificate = this.#open(name, record);
        return { kind: "found", certificate, notAfterMs: record.notAfterMs };
      } catch (error) {
        this.#report(name, errorText(error));
      }
    }
    const [problem] = problems;
    if (problem !== undefined) this.#report(name, `cannot read the database: ${problem}`);
    if (stored.length + problems.length > 0) return { kind: "failed" };
    const tls = parseRecord("tls", records.get("tls"));
    return tls?.mode === "off" ? { kind: "none", tlsOffApp: tls.app } : { kind: "none" };
  }

  #open(name: string, record: StoredCertificate): TlsCertificate {
    const { edgeKeys } = this.#options;
    const chain = toPem("CERTIFICATE", record.leaf) + this.#intermediatesOf(record);
    if (chain.length + record.key.length > LENGTH_MAX) throw new Error(TOO_LARGE);
    // A rotation may have added the key since the thread's periodic check of the file.
    if (!edgeKeys.find(edgeKeyIdOf(record.key))?.privateKey) edgeKeys.refresh();
    const key = unseal(record.key, name, edgeKeys).toString("base64");
    return { chain, key: toPem("PRIVATE KEY", key) };
  }

  #intermediatesOf({ chain }: StoredCertificate): string {
    if (chain === null) return "";
    const nowMs = performance.now();
    const cached = this.#chains.get(chain);
    if (cached !== undefined && nowMs < cached.staleAtMs) return cached.pem;
    const record = parseRecord("chain", this.#read(chain).records.get("chain"));
    if (record === null) throw new Error("its intermediate certificates have not been replicated");
    const pem = record.certificates.map((base64) => toPem("CERTIFICATE", base64)).join("");
    if (pem.length > LENGTH_MAX) throw new Error(TOO_LARGE);
    this.#chains.set(chain, { pem, staleAtMs: nowMs + CHAIN_MS });
    return pem;
  }

  /** Returns the newest record of each kind, and the errors of the databases that cannot be read. */
  #read(name: string): { records: Map<RecordKind, string>; problems: string[] } {
    const records = new Map<RecordKind, string>();
    const problems: string[] = [];
    for (const reader of this.#options.readers) {
      try {
        for (const [kind, text] of reader.recordsOf(name)) {
          if (isNewer(text, records.get(kind))) records.set(kind, text);
        }
      } catch (error) {
        problems.push(errorText(error));
      }
    }
    return { records, problems };
  }

  #report(hostname: string, reason: string): void {
    const times = this.#failures.count(performance.now());
    if (times === 0) return;
    const text = `cannot load a stored certificate, so a cached one stays in use: ${reason}`;
    this.#options.log.warn?.("certificate-unusable", text, { hostname, times });
  }
}

/** OpenSSL accepts lines of any length. */
function toPem(label: string, base64: string): string {
  return `-----BEGIN ${label}-----\n${base64}\n-----END ${label}-----\n`;
}

/** Bounds the work that a row written with plain SQL can cause on a data plane. */
const LENGTH_MAX = 49_152;
const TOO_LARGE = "the stored certificate is too large";
const CHAINS_MAX = 32;
/** A chain record is named after its hash, so it changes only if plain SQL damages or repairs it. */
const CHAIN_MS = 1_000;
