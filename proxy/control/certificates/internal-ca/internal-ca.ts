/**
 * The CA for private names, which all edges share. It is unrelated to the CA that certifies hosts.
 *
 * Its certificates are stored like those from ACME. The first edge
 * that needs the CA creates it. If two do so concurrently, both are stored and the older one is used, so
 * an edge that lacks data can never replace a root that clients trust.
 */
import { randomBytes, X509Certificate } from "node:crypto";
import type { Logger } from "#base/logger.ts";
import { isSuffixWildcard, PRIVATE_ZONES } from "#base/net/public-names.ts";
import {
  isDueForRenewal,
  periodOf,
  RELEASED_AT_MS,
  type RenewalClock,
  type ValidityPeriod,
} from "#base/net/renewal-rule.ts";
import type { Replica } from "#replica/replica.ts";
import { internalObstacleOf } from "../../../certificates/certificate-obstacles.ts";
import type { CertificateStore, InternalRoot } from "../../../certificates/certificate-store.ts";
import { INTERNAL_CA_PREFIX, parseRecord, type RecordKind } from "../../../certificates/records.ts";
import { generateKey } from "../acme/jws.ts";
import { signLeaf, signRoot } from "./internal-x509.ts";

interface InternalCaOptions extends Pick<RenewalClock, "isClockDisputed"> {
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
    const isRootCurrent = root !== null && (await this.#isCurrent(root));
    const plans = hostnames.map(async (hostname) => {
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
      const isDue = await this.#isDue(leaf, 2 / 3);
      const isRequested = (record("renewal")?.at ?? 0) > leaf.at;
      return plan(isDue || isRequested || !isRootCurrent ? "issue" : null);
    });
    return await Promise.all(plans);
  }

  /** Issues, renews or removes a hostname's certificate, if that is still necessary. */
  async maintain(hostname: string): Promise<void> {
    const { store, log } = this.#options;
    const [plan] = await this.inspect([hostname]);
    if (plan?.action === "remove") await store.removeInternalCertificate(hostname);
    if (plan?.action !== "issue") return;
    const { name, certificate, key } = await this.#obtainRoot();
    const leaf = signLeaf({ certificate, key }, hostname, Date.now());
    await store.putCertificate(hostname, "acme", leaf, { ca: name });
    await store.clearRenewal(hostname);
    const text = `issued a certificate for ${hostname} from the internal CA`;
    log.info?.("internal-certificate-issued", text, { hostname });
  }

  /**
   * Returns the root with its key. A new zone or a wrong validity period needs a new root certificate. It keeps
   * the key and the subject, so clients that have the previous one still accept what they did before.
   */
  async #obtainRoot(): Promise<InternalRoot & { readonly key: string }> {
    const { zones: configured, store, log } = this.#options;
    const stored = await store.getInternalRoot();
    const account = stored && (await store.getAccount(stored.name));
    const key = account?.key ?? generateKey();
    const current = account && stored;
    if (current !== null && (await this.#isCurrent(current))) return { ...current, key };
    const id = current?.name.slice(INTERNAL_CA_PREFIX.length) ?? randomBytes(4).toString("hex");
    const zones = [...new Set([...(current?.zones ?? []), ...PRIVATE_ZONES, ...configured])];
    // A clock that has been reset must not make this root older than one that clients trust.
    const createdAtMs = current?.createdAtMs ?? Math.max(Date.now(), RELEASED_AT_MS);
    const certificate = signRoot({ id, key, zones }, Date.now());
    const root = { name: INTERNAL_CA_PREFIX + id, certificate, zones, createdAtMs };
    await store.putInternalRoot(root, key);
    const text =
      current === null
        ? "created the internal CA; to trust it, run patina certs root"
        : "changed the zones or the validity of the internal CA; clients that reject its certificates need the new output of patina certs root";
    log.info?.("internal-root-changed", text);
    return { ...root, key };
  }

  /** Returns whether the root permits all zones and is valid. It is not renewed before it expires. */
  async #isCurrent({ zones, certificate }: InternalRoot): Promise<boolean> {
    if (!this.#options.zones.every((zone) => zones.includes(zone))) return false;
    return !(await this.#isDue(periodOf(new X509Certificate(certificate)), 1));
  }

  #isDue(period: ValidityPeriod, share: number): Promise<boolean> {
    const { isClockDisputed } = this.#options;
    return isDueForRenewal(period, share, { nowMs: Date.now(), isClockDisputed });
  }
}

const ROWS = `SELECT name, kind, record FROM patina_certificates
  WHERE name IN (SELECT value FROM json_each(?)) AND kind IN ('tls', 'acme', 'renewal')
  UNION ALL SELECT hostname, 'app', app_id FROM patina_hostnames
  WHERE hostname IN (SELECT value FROM json_each(?))`;
