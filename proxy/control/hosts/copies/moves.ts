/**
 * Decides which copy of a host is current. Copies have the same key, so the address that a signer has recorded
 * last for that key wins. The proof is the later signed identity, which the current copy presents in its
 * certificates and publishes in a row. See docs/internals/decisions/0098-one-current-copy.md.
 */
import type { X509Certificate } from "node:crypto";
import { LruCache } from "#base/lru-cache.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { identityTextOf, readIdentity, verifyIdentity } from "../enrollment/host-identity.ts";
import { addressedAtMsOf, type HostRecord } from "../enrollment/protocol.ts";

/** Returns whether `other` is a later record of the same host at another IP address. */
export function isMoveOf(host: HostRecord, other: HostRecord): boolean {
  const ipOf = ({ cluster }: HostRecord): string => splitHostPort(cluster.address).host;
  const isLater = addressedAtMsOf(other) > addressedAtMsOf(host);
  return other.id === host.id && isLater && ipOf(other) !== ipOf(host);
}

interface MovesOptions {
  readonly authorities: () => readonly X509Certificate[];
  /** Called when a host that has been checked before turns out to have a new address. */
  readonly onMove: (identity: string) => void;
}

/** Remembers the latest identity of each host that has been checked, even if its row is overwritten. */
export class Moves {
  readonly #options: MovesOptions;
  readonly #latest = new LruCache<string, { identity: string; record: HostRecord }>(HOSTS_MAX);

  constructor(options: MovesOptions) {
    this.#options = options;
  }

  /**
   * Returns the identity that supersedes a verified certificate, or null if the certificate is current.
   * `identitiesOf` returns the unverified identities in the rows for a name.
   */
  find(
    certificate: X509Certificate,
    identitiesOf: (name: string) => readonly string[] = () => [],
  ): string | null {
    const identity = identityTextOf(certificate) ?? "";
    const record = readIdentity(identity);
    if (record === null) return null;
    this.#add(identity, record);
    for (const other of identitiesOf(record.name)) this.observe(other);
    const latest = this.#latest.get(record.id);
    return latest !== undefined && isMoveOf(record, latest.record) ? latest.identity : null;
  }

  /** Handles an unverified identity. It is ignored unless `find` has been called for its key. */
  observe(identity: string): void {
    const record = readIdentity(identity);
    if (record !== null && this.#latest.get(record.id) !== undefined) this.#add(identity, record);
  }

  #add(identity: string, record: HostRecord): void {
    const known = this.#latest.get(record.id)?.record;
    if (known !== undefined && addressedAtMsOf(record) <= addressedAtMsOf(known)) return;
    if (verifyIdentity(identity, this.#options.authorities()) === null) return;
    this.#latest.set(record.id, { identity, record });
    if (known !== undefined && isMoveOf(known, record)) this.#options.onMove(identity);
  }
}

const HOSTS_MAX = 8_192;
