/**
 * Caches the hostname record for recently requested hosts. Most requests go to a few hosts, and the
 * cache finds these with a hash of a few characters and one string comparison.
 *
 * Apart from the latest one, a host is cached only when it hits the same slot twice in a row. Traffic
 * that alternates between many hosts therefore costs little more than one slot lookup per request.
 */

/** Hostname lookup cache for one thread. It is replaced when the active table changes. */
export class RecentHosts {
  /** The cached host of each slot. The array grows up to the highest slot used. */
  readonly #hosts: string[] = [];
  /**
   * Two words per slot: `[hash of the last host looked up | offset of its hostname record, or 0]`.
   */
  readonly #slots = new Int32Array(SLOTS * 2);
  /** Value of the table's hostname change counter for which the cached entries are valid. */
  #changed = 0;
  #key = 0;
  /** The latest lookup, which a request repeats for its settings, its app and its machine. */
  #lastHost = "";
  #lastHostname = 0;

  /**
   * Returns the cached hostname record for `host`. On a miss it returns 0, and the caller must look
   * the host up and call `keep`.
   */
  find(host: string, changed: number): number {
    if (changed !== this.#changed) {
      // Offsets may have been reused, and a host that matched a wildcard may now have an exact
      // entry.
      this.#slots.fill(0);
      this.#changed = changed;
      this.#lastHostname = 0;
    }
    if (host === this.#lastHost && this.#lastHostname !== 0) return this.#lastHostname;
    const key = (this.#key = keyOf(host));
    const place = key & (SLOTS - 1);
    if (this.#slots[place * 2] !== key) return 0;
    const hostname = this.#slots[place * 2 + 1] as number;
    if (hostname === 0 || this.#hosts[place] !== host) return 0;
    this.#lastHost = host;
    return (this.#lastHostname = hostname);
  }

  /** Caches the lookup result for the host that just missed in `find`. */
  keep(host: string, hostname: number): void {
    this.#lastHost = host;
    this.#lastHostname = hostname;
    const key = this.#key;
    const place = key & (SLOTS - 1);
    if (this.#slots[place * 2] !== key) {
      this.#slots[place * 2] = key;
      this.#slots[place * 2 + 1] = 0;
    } else if (host.length <= LENGTH_MAX) {
      this.#slots[place * 2 + 1] = hostname;
      while (this.#hosts.length <= place) this.#hosts.push("");
      this.#hosts[place] = host;
    }
  }
}

/** Hashes the length and the first 16 characters, where hostnames usually differ. */
function keyOf(host: string): number {
  const { length } = host;
  const end = Math.min(length, 16);
  let key = length;
  for (let at = 0; at < end; at += 1) key = Math.imul(key, 0x9e37_79b1) ^ host.charCodeAt(at);
  return key ^ (key >>> 15);
}

/** Number of cache slots. Must be a power of two. */
const SLOTS = 16_384;
/** Maximum length of a cached host, which limits the cache's memory use. */
const LENGTH_MAX = 128;
