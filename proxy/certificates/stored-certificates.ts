/**
 * A data plane's bounded cache of stored certificates. A miss is a message to the lookup thread, so a
 * data plane never waits for SQLite.
 */
import { LruCache } from "#base/lru-cache.ts";
import type { TlsCertificate } from "../sockets/types.ts";
import { andThen, type Pending } from "../tls/pending.ts";
import { publishedForm, wildcardFor } from "../tls/core/server-names.ts";
import type { Certificates, StoredCertificateSource } from "../tls/tls-acceptor.ts";
import type { ThreadBus } from "../threads/thread-bus.ts";
import {
  FIND_CERTIFICATE,
  FIND_TLS_CHALLENGE,
  RECORDS_CHANGED,
  type LookupResult,
} from "./topics.ts";

/** The cached result for one stored name, which is a hostname, a wildcard or an IP address. */
interface Entry {
  readonly certificates: Certificates | null;
  readonly notAfterMs: number;
  /** The result of a lookup that has shown that there is no certificate. A failed lookup does not show that. */
  readonly absence?: Extract<LookupResult, { kind: "none" }>;
  /** Unix time of the lookup. The entry is also stale before it, which follows a correction of the clock. */
  readonly loadedAtMs: number;
  /** Unix time from which the name must be looked up again. */
  staleAtMs: number;
}

export class StoredCertificates implements StoredCertificateSource {
  readonly #found = new LruCache<string, Entry>(FOUND_MAX);
  /** Names without a certificate are kept apart, so that a scan of random names evicts no certificate. */
  readonly #missing = new LruCache<string, Entry>(MISSING_MAX);
  readonly #pending = new Map<string, Promise<Entry>>();
  readonly #lookUp: (name: string) => Promise<LookupResult>;
  readonly #fetchChallenge: (hostname: string) => Promise<TlsCertificate | null>;
  readonly #onLookup: (result: LookupResult["kind"]) => void;
  #challenges = 0;

  constructor(bus: ThreadBus, onLookup: (result: LookupResult["kind"]) => void) {
    this.#lookUp = bus.caller(FIND_CERTIFICATE, LOOKUP_TIMEOUT_MS);
    this.#fetchChallenge = bus.caller(FIND_TLS_CHALLENGE, CHALLENGE_TIMEOUT_MS);
    this.#onLookup = onLookup;
    bus.subscribe(RECORDS_CHANGED, (keys) => {
      if (keys === null) return this.#invalidateAll();
      for (const [name, kind] of keys) {
        if (kind === "uploaded" || kind === "acme" || kind === "tls") this.#invalidate(name);
      }
    });
  }

  find(name: string): Certificates | null | Promise<Certificates | null> {
    if (name.length > NAME_LENGTH_MAX) return null;
    const exact = this.#entryOf(publishedForm(name));
    if (exact instanceof Promise) return exact.then((entry) => this.#orWildcard(name, entry));
    return this.#orWildcard(name, exact);
  }

  isTlsOff(name: string, hostname: string, app: string): Pending<boolean> {
    if (name.length > NAME_LENGTH_MAX) return false;
    const isAbsent = (one: string | null): Pending<boolean> =>
      one === null || andThen(this.#entryOf(one), ({ absence }) => absence !== undefined);
    return andThen(
      this.#entryOf(hostname),
      ({ absence }) =>
        absence?.tlsOffApp === app &&
        andThen(isAbsent(name), (isMissing) => isMissing && isAbsent(wildcardFor(name))),
    );
  }

  async challengeFor(name: string): Promise<TlsCertificate | null> {
    if (name.length > NAME_LENGTH_MAX || this.#challenges >= PENDING_MAX) return null;
    this.#challenges += 1;
    try {
      return await this.#fetchChallenge(name);
    } catch {
      this.#onLookup("failed");
      return null;
    } finally {
      this.#challenges -= 1;
    }
  }

  /** Prefers a valid certificate for the exact name, then a valid wildcard, then an expired one. */
  #orWildcard(name: string, exact: Entry): Certificates | null | Promise<Certificates | null> {
    const wildcardName = exact.notAfterMs > Date.now() ? null : wildcardFor(name);
    if (wildcardName === null) return exact.certificates;
    const choose = ({ certificates, notAfterMs }: Entry): Certificates | null =>
      notAfterMs > Date.now() ? certificates : (exact.certificates ?? certificates);
    const wildcard = this.#entryOf(wildcardName);
    return wildcard instanceof Promise ? wildcard.then(choose) : choose(wildcard);
  }

  #entryOf(name: string): Entry | Promise<Entry> {
    const cached = this.#found.get(name) ?? this.#missing.get(name);
    const nowMs = Date.now();
    if (cached !== undefined && nowMs >= cached.loadedAtMs && nowMs < cached.staleAtMs)
      return cached;
    const pending = this.#pending.get(name);
    if (pending !== undefined) return pending;
    if (this.#pending.size < PENDING_MAX) return this.#load(name, cached);
    this.#onLookup("failed");
    return cached ?? NOTHING;
  }

  #load(name: string, previous: Entry | undefined): Promise<Entry> {
    const finish = (result: LookupResult): Entry => {
      this.#onLookup(result.kind);
      const entry = { ...entryOf(result, previous), loadedAtMs: Date.now() };
      // If the row changed during the lookup, the result serves only the handshakes that waited for it.
      if (this.#pending.get(name) !== loading) return entry;
      this.#pending.delete(name);
      const isFound = entry.certificates !== null;
      (isFound ? this.#missing : this.#found).delete(name);
      (isFound ? this.#found : this.#missing).set(name, entry);
      return entry;
    };
    const loading = this.#lookUp(name).then(finish, () => finish({ kind: "failed" }));
    this.#pending.set(name, loading);
    return loading;
  }

  /**
   * Looks a cached name up again, which frees the certificate of a deleted row. Until then, the
   * certificate stays cached, in case the new row is unusable.
   */
  #invalidate(name: string): void {
    this.#pending.delete(name);
    this.#missing.delete(name);
    const entry = this.#found.get(name);
    if (entry === undefined) return;
    entry.staleAtMs = 0;
    if (this.#pending.size >= PENDING_MAX) return;
    // No client has requested the name, so its absence is not cached.
    void this.#load(name, entry).then(() => this.#missing.delete(name));
  }

  #invalidateAll(): void {
    this.#pending.clear();
    for (const entry of [...this.#found.values(), ...this.#missing.values()]) entry.staleAtMs = 0;
  }
}

function entryOf(result: LookupResult, previous: Entry | undefined): Omit<Entry, "loadedAtMs"> {
  const nowMs = Date.now();
  if (result.kind === "failed") return { ...(previous ?? NOTHING), staleAtMs: nowMs + RETRY_MS };
  if (result.kind === "none") return { ...NOTHING, absence: result, staleAtMs: Infinity };
  const { certificate, notAfterMs } = result;
  // When an uploaded certificate expires, one from ACME may take its place.
  const staleAtMs = notAfterMs > nowMs ? notAfterMs : Infinity;
  return { certificates: [certificate], notAfterMs, staleAtMs };
}

const NOTHING: Entry = { certificates: null, notAfterMs: 0, loadedAtMs: 0, staleAtMs: 0 };
/** Cached certificates per thread. Each uses about 12 KiB, including its parsed form. */
const FOUND_MAX = 1_000;
const MISSING_MAX = 10_000;
const PENDING_MAX = 4_096;
const NAME_LENGTH_MAX = 253;
/** A lookup takes a fraction of a millisecond, except while its thread is starting. */
const LOOKUP_TIMEOUT_MS = 5_000;
const CHALLENGE_TIMEOUT_MS = 5_000;
const RETRY_MS = 1_000;
