/** Finds and evaluates the CAA records with which a domain's owner chooses its CAs (RFC 8659). */
import type { DnsLookup, DnsView } from "./dns/dns-lookup.ts";

/** The records that apply to a name. Each value is a `CaaRecord` in JSON. */
export interface CaaRecords {
  /** The name that has the records. */
  readonly name: string;
  readonly values: readonly string[];
}

interface CaaRecord {
  readonly tag: string;
  readonly value: string;
  readonly issuerCritical: boolean;
}

/** Returns the closest CAA records, which are the ones that apply (section 3). Rejects if DNS fails. */
export async function findCaa(
  lookup: Pick<DnsLookup, "resolve">,
  hostname: string,
  view: DnsView,
): Promise<CaaRecords> {
  const labels = hostname.replace(/^\*\./, "").split(".");
  for (let at = 0; at < labels.length - 1; at += 1) {
    const queried = labels.slice(at).join(".");
    const { name, values } = await lookup.resolve(queried, "CAA", view);
    // The target of a CNAME can contain any bytes.
    if (values.length > 0) return { name: /^[\w.-]+$/.test(name) ? name : queried, values };
  }
  return { name: hostname, values: [] };
}

/**
 * Returns the cause and the fix if the records exclude all `identities`, which are the CAs' names in CAA
 * records. Parameters such as `accounturi` are left to the CA.
 */
export function caaObstacleOf(
  hostname: string,
  { name, values }: CaaRecords,
  identities: readonly string[],
): string | null {
  const records = values.map((text) => JSON.parse(text) as CaaRecord);
  if (records.some(({ tag, issuerCritical }) => issuerCritical && !KNOWN_TAG.test(tag)))
    return `a CAA record of ${name} has an unknown tag with the flag 128, which excludes every CA; remove that record`;
  const byTag = Map.groupBy(records, ({ tag }) => tag.toLowerCase());
  const tag = hostname.startsWith("*.") && byTag.has("issuewild") ? "issuewild" : "issue";
  const issuers = byTag.get(tag)?.map(({ value }) => value.split(";")[0]?.trim().toLowerCase());
  if (issuers === undefined || identities.some((one) => issuers.includes(one.toLowerCase())))
    return null;
  return `the CAA records of ${name} exclude this platform's CA; add the record ${name} CAA 0 ${tag} "${identities[0]}"`;
}

/** The tags in IANA's registry. */
const KNOWN_TAG = /^(?:issue(?:wild|mail|vmc)?|iodef|contact(?:email|phone))$/i;
