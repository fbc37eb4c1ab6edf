/**
 * Limits the open connections of a TLS server and the rate of new ones, in total and per client address.
 * The total rate bounds the CPU time of TLS handshakes. The limits per address keep one client from
 * locking out the others.
 */

interface Limit {
  readonly total: number;
  readonly perIp: number;
}

export class ConnectionGate {
  readonly #limits: Readonly<Record<"open" | "perSecond", Limit>>;
  readonly #open = new Tally();
  #recent = new Tally();
  readonly #credited = new Set<string>();
  #windowStartMs = -Infinity;

  constructor(limits = { open: OPEN_MAX, perSecond: PER_SECOND_MAX }) {
    this.#limits = limits;
  }

  /** Returns whether a connection is allowed. If it is, the caller must call `leave` when it closes. */
  enter(ip: string, nowMs: number): boolean {
    if (nowMs - this.#windowStartMs >= 1_000) {
      this.#windowStartMs = nowMs;
      this.#recent = new Tally();
      this.#credited.clear();
    }
    const { open, perSecond } = this.#limits;
    if (this.#open.reaches(open, ip) || this.#recent.reaches(perSecond, ip)) return false;
    this.#open.add(ip, 1);
    this.#recent.add(ip, 1);
    return true;
  }

  /**
   * Exempts an authenticated host's connection from the rate of its address, which many hosts may share. Each
   * host gets one exemption per second, and the total rate still applies.
   */
  credit(ip: string, host: string): void {
    if (!this.#credited.has(host)) this.#recent.exempt(ip);
    this.#credited.add(host);
  }

  leave(ip: string): void {
    this.#open.add(ip, -1);
  }
}

class Tally {
  #total = 0;
  readonly #byIp = new Map<string, number>();

  reaches(limit: Limit, ip: string): boolean {
    return this.#total >= limit.total || (this.#byIp.get(ip) ?? 0) >= limit.perIp;
  }

  exempt(ip: string): void {
    const count = this.#byIp.get(ip) ?? 0;
    if (count > 0) this.#byIp.set(ip, count - 1);
  }

  add(ip: string, change: number): void {
    const count = (this.#byIp.get(ip) ?? 0) + change;
    this.#total += change;
    if (count === 0) this.#byIp.delete(ip);
    else this.#byIp.set(ip, count);
  }
}

const OPEN_MAX = { total: 256, perIp: 16 };
const PER_SECOND_MAX = { total: 200, perIp: 50 };
