/**
 * Keeps private names from a public CA in a cluster per region. A hostname and its `tls` record reach the
 * global cluster separately, so a missing record there does not prove that the default applies. The regional
 * cluster writes both in one transaction. An edge of the hostname's region therefore confirms the first order.
 */
import type { Replica } from "#replica/replica.ts";
import type { ActorId } from "#replica/types.ts";
import { ownerOf } from "#routing/regions/global-rows.ts";
import { INTERNAL_CA_PREFIX, parseRecord } from "../../../certificates/records.ts";

interface RegionConsentOptions {
  readonly region: string;
  readonly query: Replica["query"];
  /** Returns the live members of the global cluster. */
  readonly members: () => readonly ActorId[];
  /** Returns whether this edge's regional database has a hostname, and allows a public certificate for it. */
  readonly isPublicHere: (hostname: string) => Promise<boolean>;
  /** Returns the result of `isPublicHere` on one of these edges, or null if none responds. */
  readonly isPublicAt: (edges: readonly ActorId[], hostname: string) => Promise<boolean | null>;
}

export class RegionConsent {
  readonly #options: RegionConsentOptions;
  /** The time since which each region's live edges have not responded. */
  readonly #silentSinceMs = new Map<string, number>();

  constructor(options: RegionConsentOptions) {
    this.#options = options;
  }

  /** Returns whether an order for a hostname may start. Rejects if a database cannot be read. */
  async allows(hostname: string, nowMs: number): Promise<boolean> {
    const { region, query, members, isPublicHere, isPublicAt } = this.#options;
    const [row] = await query({ sql: HOSTNAME, params: [hostname] });
    if (row === undefined) return false;
    const [owner = "", tls, acme] = row.map((value) => String(value ?? ""));
    const certificate = parseRecord("acme", acme);
    const isDisclosed = certificate !== null && !certificate.ca?.startsWith(INTERNAL_CA_PREFIX);
    if (isDisclosed || parseRecord("tls", tls)?.mode === "auto") return true;
    if (!owner.startsWith(ownerOf(""))) return true;
    const owning = owner.slice(ownerOf("").length).toLowerCase();
    const live = new Set(members());
    const rows =
      owning === region.toLowerCase() ? [] : await query({ sql: EDGES, params: [owning] });
    const edges = rows.map(([id]) => String(id)).filter((id) => live.has(id));
    const isPublic = await (edges.length > 0
      ? isPublicAt(edges.slice(0, EDGES_MAX), hostname)
      : isPublicHere(hostname));
    if (isPublic === null)
      return nowMs - this.#silentSinceMs.getOrInsert(owning, nowMs) >= SILENCE_MS;
    this.#silentSinceMs.delete(owning);
    return isPublic;
  }
}

const HOSTNAME = `SELECT node_id,
  (SELECT record FROM patina_certificates WHERE name = hostname AND kind = 'tls'),
  (SELECT record FROM patina_certificates WHERE name = hostname AND kind = 'acme')
  FROM patina_hostnames WHERE hostname = ?`;
const EDGES = "SELECT actor_id FROM patina_nodes WHERE kind = 'edge' AND lower(region) = ?";
const EDGES_MAX = 8;
/** Edges without `[acme]` never respond. They have copied their records by this time. */
const SILENCE_MS = 60_000;
