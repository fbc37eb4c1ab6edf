/**
 * Raises `certificate-missing` for the hostnames whose handshakes have found no certificate. It lists only
 * names as they are published, so a visitor can neither add entries nor choose their text.
 */
import { firstItems, setCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import { parseRecord } from "../../../certificates/records.ts";
import type { DiagnosedEdge } from "./steps.ts";

interface MissingCertificatesOptions {
  readonly log: Logger;
  /** Returns for each name the hostname or wildcard that publishes it, or null if it needs no certificate. */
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

  get isIdle(): boolean {
    return this.#reported.length + this.#byHostname.size === 0;
  }

  /** Call it about once a second, unless `isIdle` is true. */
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

/** Replaces each hostname that has `tls: off` with null, because its handshakes are meant to fail. */
export async function withoutTlsOff(
  hostnames: readonly (string | null)[],
  query: DiagnosedEdge["queryCertificates"],
): Promise<readonly (string | null)[]> {
  if (hostnames.every((one) => one === null)) return hostnames;
  const rows = await query({ sql: TLS_RECORDS, params: [JSON.stringify(hostnames)] });
  const off = new Set(
    rows.flatMap(([name, text]) =>
      parseRecord("tls", String(text))?.mode === "off" ? String(name) : [],
    ),
  );
  return hostnames.map((one) => (one !== null && off.has(one) ? null : one));
}

const TLS_RECORDS = `SELECT name, record FROM patina_certificates
  WHERE name IN (SELECT value FROM json_each(?)) AND kind = 'tls'`;
const HOSTNAMES_MAX = 5_000;
/** Number of hostnames that each update checks for a new certificate. */
const CHECKED_MAX = 5;
/** Time for which a hostname without further handshakes stays listed. */
const IDLE_MS = 5 * 60_000;
