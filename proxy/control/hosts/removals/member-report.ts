/**
 * A member's report on its cluster, which a signer requests on the stream that delivers removals. A signer
 * needs it for clusters of other regions, and before it is a member itself.
 */
import { SITE_PREFIX } from "#model/rows/site-records.ts";
import { z } from "zod";
import { parseObject } from "#model/settings/setting-values.ts";
import { ipPort, name } from "#replica/config-fields.ts";
import { idToRegistration } from "#replica/core/change-stream/owner-rule.ts";
import type { Replica } from "#replica/replica.ts";
import { PAGE_ROWS } from "#replica/store/thread/table-follower.ts";
import { RETIRED_WRITER } from "#replica/store/write/host-records.ts";
import { gossipSettings, removalList, signerList } from "../enrollment/protocol.ts";
import { LeaseBook, parseLease } from "../uplink/core/leases.ts";

export const survey = z.object({
  /** `none` only announces the signer. `full` adds the hosts' identities and the removals. */
  detail: z.enum(["none", "hosts", "full"]),
  /** The addresses of the requesting signer. */
  signers: signerList,
  /** Names for which the report must show whether they own apps or hostnames. */
  names: z.array(name),
});
export type Survey = z.infer<typeof survey>;

const reportedHost = z.object({
  name: z.string(),
  kind: z.string(),
  region: z.string(),
  /** The gossip address. Null for a restricted host, and if the row has no valid one. */
  address: ipPort.nullable().catch(null),
  isUp: z.boolean(),
});
export type ReportedHost = z.infer<typeof reportedHost>;

export const memberReport = z.object({
  /** The identity in the member's own certificate, if it has one. */
  identity: z.string().nullable(),
  isComplete: z.boolean(),
  gossip: gossipSettings,
  /** The signers that the member knows. */
  signers: signerList,
  hosts: z.array(reportedHost),
  owners: z.array(z.string()),
  identities: z.array(z.string()),
  removals: removalList,
});
export type MemberReport = z.infer<typeof memberReport>;

/** Reads the part of a report that comes from the database. */
export async function readCluster(
  replica: Pick<Replica, "query" | "store" | "actorId" | "direct">,
  { detail, names }: Survey,
): Promise<Pick<MemberReport, "hosts" | "owners" | "identities">> {
  if (detail === "none") return { hosts: [], owners: [], identities: [] };
  const rows = await readNodes(replica.store);
  const live = new Set([replica.actorId, ...replica.direct.members()]);
  const leases = new LeaseBook();
  const identities = new Set<string>();
  const listed = new Set(rows.map(([id]) => id));
  for (const [id = "", , , retired = "", column = ""] of rows) {
    const registration = idToRegistration(id);
    if (registration === null) continue;
    leases.set(registration.nodeId, registration.actorId, parseLease(column), 0);
    if (detail !== "full") continue;
    const hasExpired = column === RETIRED_WRITER && !listed.has(registration.nodeId);
    const identity = hasExpired ? retired : parseObject(column)?.["identity"];
    if (typeof identity === "string" && identity !== "") identities.add(identity);
  }
  const hosts = rows.flatMap(([id = "", kind = "", region = "", actorId = "", address = ""]) => {
    if (!KINDS.has(kind)) return [];
    const lease = leases.holders.get(id);
    const isUp =
      kind === "restricted"
        ? lease?.isUp === true && live.has(lease.member)
        : live.has(actorId.toLowerCase());
    return [reportedHost.parse({ name: id, kind, region, address, isUp })];
  });
  const params = [JSON.stringify(names)];
  const owners = names.length === 0 ? [] : await replica.query({ sql: OWNERS, params });
  return { hosts, owners: owners.map(([owner]) => String(owner)), identities: [...identities] };
}

/** Reads pages from the store thread, because a signer's regular surveys would keep a query thread alive. */
async function readNodes(store: Replica["store"]): Promise<string[][]> {
  const rows: string[][] = [];
  for (;;) {
    const page = await store.select(NODES, [BigInt(rows.at(-1)?.at(-1) ?? 0)]);
    rows.push(...page.map((row) => row.map((value) => String(value ?? ""))));
    if (page.length < PAGE_ROWS) return rows;
  }
}

const KINDS = new Set(["edge", "worker", "restricted"]);
const NODES = `SELECT id, kind, lower(region), actor_id, address, rowid FROM patina_nodes
  WHERE rowid > ? ORDER BY rowid LIMIT ${PAGE_ROWS}`;
const OWNERS = `WITH names AS (SELECT value FROM json_each(?))
  SELECT node_id FROM patina_apps WHERE node_id IN names AND id NOT GLOB '${SITE_PREFIX}*'
  UNION SELECT node_id FROM patina_hostnames WHERE node_id IN names`;
