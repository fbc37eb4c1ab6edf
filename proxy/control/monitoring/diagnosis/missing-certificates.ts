/**
 * Raises `certificate-missing` for the hostnames whose handshakes have found no certificate. It lists only
 * names as they are published, so a visitor can neither add entries nor choose their text.
 */
import { firstItems, setCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";

interface MissingCertificatesOptions {
  readonly log: Logger;
  /** Returns for each name the hostname or wildcard that publishes it, or null. */
  readonly publishersOf: (names: readonly string[]) => Promise<readonly (string | null)[]>;
  readonly findChain: (name: string) => Promise<string | null>;
}

interface Missing {
  /** The server name of the latest handshake. */
  readonly name: string;
  readonly failedMs: number;
  readonly reports: number;
}

export class MissingCertificates {
  readonly #options: MissingCertificatesOptions;
  readonly #reported: string[] = [];
  readonly #byHostname = new Map<string, Missing>();

  constructor(options: MissingCertificatesOptions) {
    this.#options = options;
  }

  add(name: string): void {
    if (this.#reported.length < HOSTNAMES_MAX) this.#reported.push(name);
  }

  /** Call it about once a second. */
  async update(nowMs: number): Promise<void> {
    const { log, publishersOf, findChain } = this.#options;
    const missing = this.#byHostname;
    const names = this.#reported.splice(0);
    if (names.length + missing.size === 0) return;
    for (const [at, hostname] of (await publishersOf(names)).entries()) {
      if (hostname === null || (missing.size >= HOSTNAMES_MAX && !missing.has(hostname))) continue;
      missing.set(hostname, {
        name: names[at] ?? hostname,
        failedMs: nowMs,
        reports: (missing.get(hostname)?.reports ?? 0) + 1,
      });
    }
    for (const [hostname, { failedMs }] of missing)
      if (nowMs - failedMs >= IDLE_MS) missing.delete(hostname);
    const busiest = [...missing].toSorted(([, one], [, other]) => other.reports - one.reports);
    const checked = busiest.slice(0, CHECKED_MAX);
    const publishers = await publishersOf(checked.map(([, { name }]) => name));
    for (const [at, [hostname, { name }]] of checked.entries()) {
      if (publishers[at] !== hostname || (await findChain(name)) !== null) missing.delete(hostname);
    }
    const hostnames = busiest.flatMap(([hostname]) => (missing.has(hostname) ? hostname : []));
    const text = `HTTPS fails because there is no certificate for ${firstItems(hostnames)}`;
    setCondition(log, "certificate-missing", missing.size === 0 ? null : text, {
      count: missing.size,
    });
  }
}

const HOSTNAMES_MAX = 5_000;
/** Number of hostnames that each update checks for a new certificate. */
const CHECKED_MAX = 5;
/** Time for which a hostname without further handshakes stays listed. */
const IDLE_MS = 5 * 60_000;
