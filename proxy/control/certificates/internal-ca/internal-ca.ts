/**
 * The CA for private names, which all edges share. It is unrelated to the CA that certifies hosts.
 *
 * Its certificates are stored like those from ACME, so edges of version 0.5 serve them too. The first edge
 * that needs the CA creates it. If two do so concurrently, both are stored and the older one is used, so
 * an edge that lacks data can never replace a root that clients trust.
 */
import { randomBytes } from "node:crypto";
import type { Logger } from "#base/logger.ts";
import { isSuffixWildcard, PRIVATE_ZONES } from "#base/net/public-names.ts";
import type { Replica } from "../../../../replica/replica.ts";
import { internalObstacleOf } from "../../../certificates/certificate-obstacles.ts";
import type { CertificateStore, InternalRoot } from "../../../certificates/certificate-store.ts";
import { INTERNAL_CA_PREFIX, parseRecord, type RecordKind } from "../../../certificates/records.ts";
import { generateKey } from "../acme/jws.ts";
import { signLeaf, signRoot } from "./internal-x509.ts";

interface InternalCaOptions {
  /** The value of `certificates.internal_zones`. */
  readonly zones: readonly string[];
  readonly store: CertificateStore;
  readonly query: Replica["query"];
  readonly log: Logger;
}

interface Plan {
  readonly hostname: string;
  /** True if the name has `tls: "internal"` or a certificate from this CA. */
  readonly isInternal: boolean;
  readonly action: "issue" | "remove" | null;
}

export class InternalCa {
  readonly #options: InternalCaOptions;

  constructor(options: InternalCaOptions) {
    this.#options = options;
  }

  /** Returns what `maintain` would do for each name. */
  async inspect(hostnames: readonly string[]): Promise<Plan[]> {
    const { zones, store, query } = this.#options;
    const names = JSON.stringify(hostnames);
    const rows = await query({ sql: ROWS, params: [names, names] });
    const values = new Map(
      rows.map(([name, kind, value]) => [`${String(kind)} ${String(name)}`, String(value)]),
    );
    const root = await store.getInternalRoot();
    return hostnames.map((hostname) => {
      const record = <Kind extends RecordKind>(kind: Kind) =>
        parseRecord(kind, values.get(`${kind} ${hostname}`));
      const [tls, leaf] = [record("tls"), record("acme")];
      const hasOwn = leaf?.ca?.startsWith(INTERNAL_CA_PREFIX) === true;
      const isInternal = hasOwn || tls?.mode === "internal";
      const plan = (action: Plan["action"]): Plan => ({ hostname, isInternal, action });
      const app = values.get(`app ${hostname}`);
      // The hostname's row may be late. Deleting a hostname also removes its `tls` record.
      if (tls?.mode === "internal" && app === undefined) return plan(null);
      // A leftover certificate would hide a wildcard, or delay one from a public CA.
      if (tls?.mode !== "internal" || tls.app !== app) return plan(hasOwn ? "remove" : null);
      // Some clients accept such a wildcard, so an existing certificate keeps being renewed.
      const checked = hasOwn && isSuffixWildcard(hostname) ? hostname.slice(2) : hostname;
      if (internalObstacleOf(checked, zones) !== null) return plan(null);
      if (leaf === null || root === null || leaf.ca !== root.name) return plan("issue");
      const isDue = Date.now() >= (leaf.notBeforeMs + 2 * leaf.notAfterMs) / 3;
      const isRequested = (record("renewal")?.at ?? 0) > leaf.at;
      return plan(isDue || isRequested || !this.#permitsZones(root) ? "issue" : null);
    });
  }

  /** Issues, renews or removes a hostname's certificate, if that is still necessary. */
  async maintain(hostname: string): Promise<void> {
    const { store, log } = this.#options;
    const [plan] = await this.inspect([hostname]);
    if (plan?.action === "remove") await store.removeInternalCertificate(hostname);
    if (plan?.action !== "issue") return;
    const { name, certificate, key } = await this.#obtainRoot();
    const leaf = await signLeaf({ certificate, key }, hostname, Date.now());
    await store.putCertificate(hostname, "acme", leaf, { ca: name });
    await store.clearRenewal(hostname);
    const text = `issued a certificate for ${hostname} from the internal CA`;
    log.info?.("internal-certificate-issued", text, { hostname });
  }

  /**
   * Returns the root with its key. A new zone needs a new root certificate, which keeps the key and the
   * subject, so clients that have the previous one still accept the previous zones.
   */
  async #obtainRoot(): Promise<InternalRoot & { readonly key: string }> {
    const { zones: configured, store, log } = this.#options;
    const stored = await store.getInternalRoot();
    const account = stored && (await store.getAccount(stored.name));
    const key = account?.key ?? generateKey();
    const current = account && stored;
    if (current !== null && this.#permitsZones(current)) return { ...current, key };
    const id = current?.name.slice(INTERNAL_CA_PREFIX.length) ?? randomBytes(4).toString("hex");
    const zones = [...new Set([...(current?.zones ?? []), ...PRIVATE_ZONES, ...configured])];
    const createdAtMs = current?.createdAtMs ?? Date.now();
    const certificate = await signRoot({ id, key, zones, createdAtMs });
    const root = { name: INTERNAL_CA_PREFIX + id, certificate, zones, createdAtMs };
    await store.putInternalRoot(root, key);
    const text =
      current === null
        ? "created the internal CA; to trust it, run patina certs root"
        : "added zones to the internal CA; clients that use them need the new output of patina certs root";
    log.info?.("internal-root-changed", text);
    return { ...root, key };
  }

  #permitsZones({ zones }: InternalRoot): boolean {
    return this.#options.zones.every((zone) => zones.includes(zone));
  }
}

const ROWS = `SELECT name, kind, record FROM patina_certificates
  WHERE name IN (SELECT value FROM json_each(?)) AND kind IN ('tls', 'acme', 'renewal')
  UNION ALL SELECT hostname, 'app', app_id FROM patina_hostnames
  WHERE hostname IN (SELECT value FROM json_each(?))`;
