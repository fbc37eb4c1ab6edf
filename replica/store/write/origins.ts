/**
 * Stores where this host's objects came from: the source that published an object, and the DNS
 * names behind a machine's addresses. The table is not replicated, because only this host acts on
 * it. It is created by the first write, so a host that uses neither feature does not have it.
 */
import type Database from "better-sqlite3";
import { hasTable } from "../sql/catalog.ts";
import type { ObjectKind } from "./objects.ts";

export interface Origin {
  readonly kind: ObjectKind;
  readonly id: string;
  /** Null if the object was published through the API. */
  readonly claim: Claim | null;
  /** The services of a machine whose address was published as a DNS name. */
  readonly names: readonly NamedService[];
  /**
   * The services of a machine that this host has published as local. For the host's own node, it has the
   * `relay.local_networks` with which its existing machines were examined.
   */
  readonly local?: readonly string[] | undefined;
  /** The other IP addresses of a machine, each with the identities of the hosts to which it is bound. */
  readonly hostsByIp?: Readonly<Record<string, readonly string[]>> | undefined;
  readonly handoverCordon?: HandoverCordon | undefined;
  /** The report of a machine that was cordoned because another host or app has taken its address. */
  readonly reusedAddress?: string | undefined;
}

/** Records that a handover has cordoned a machine, so that a rollback may uncordon it. */
export interface HandoverCordon {
  /** Among an app's machines, those with the highest number were in service last. It starts at 1. */
  readonly order: number;
  /** The IDs of the new machines. */
  readonly successors: readonly string[];
  /** The machine of another app of which this one is a copy, and whose requests must finish too. */
  readonly original?: string | undefined;
}

/** Records that a source (a file, Docker or Consul) manages an object such as a machine. */
export interface Claim {
  readonly source: string;
  /** The file, container or Consul service that declares the object. */
  readonly unit: string;
  /** Hash of the published document. It is empty until the write is known to have succeeded. */
  readonly digest: string;
  /** Identifies the process behind a machine, if the source knows it. */
  readonly instance?: string | undefined;
  /** True if the source has cordoned a machine that it has replaced. */
  readonly isDraining?: true | undefined;
  /** For an app or the record of a site, the digests of the parts of the access rules in this host's copy. */
  readonly accessEntries?: readonly string[] | undefined;
}

export interface NamedService {
  readonly service: string;
  readonly host: string;
  readonly port: number;
  /** The IP address that the name resolved to. */
  readonly ip: string;
  /** True if `ip` is private, but the name has had a public address before. */
  readonly wasPublic?: true | undefined;
}

/** Returns the origins of a node's objects. A restored backup can contain those of other nodes. */
export function readOrigins(database: Database.Database, nodeId: string): Origin[] {
  if (!hasTable(database, "__patina_origins")) return [];
  return database
    .prepare<[string], string>("SELECT origin FROM __patina_origins WHERE node_id = ?")
    .pluck()
    .all(nodeId)
    .map((text) => JSON.parse(text) as Origin);
}

/** An origin as it is stored. The JSON is null if the origin is blank. */
export type OriginRow = readonly [kind: ObjectKind, id: string, json: string | null];

/** Serializes an origin. The caller's thread does this, because strings are cheaper to send than objects. */
export function toOriginRow(origin: Origin): OriginRow {
  return [origin.kind, origin.id, isBlankOrigin(origin) ? null : JSON.stringify(origin)];
}

/** Stores where objects came from in one transaction, and deletes the records that are blank. */
export function saveOrigins(
  database: Database.Database,
  nodeId: string,
  rows: readonly OriginRow[],
): void {
  database.exec(TABLE);
  const put = database.prepare(PUT);
  const remove = database.prepare(DELETE);
  const saveAll = database.transaction(() => {
    for (const [kind, id, json] of rows) {
      if (json === null) remove.run(nodeId, kind, id);
      else put.run(nodeId, kind, id, json);
    }
  });
  saveAll.immediate();
}

export function isBlankOrigin(origin: Origin): boolean {
  const { claim, names, local = [], hostsByIp, handoverCordon, reusedAddress } = origin;
  return (
    names.length + local.length === 0 && !(claim ?? hostsByIp ?? handoverCordon ?? reusedAddress)
  );
}

/** Returns all rows of the table, so that `keepOrigins` can copy them to a restored database. */
export function storedOrigins(database: Database.Database): readonly string[][] {
  if (!hasTable(database, "__patina_origins")) return [];
  return database.prepare<[], string[]>("SELECT * FROM __patina_origins").raw().all();
}

/** Writes rows to a restored database. Its objects may be older, so sources must publish again. */
export function keepOrigins(database: Database.Database, rows: readonly string[][]): void {
  if (rows.length === 0) return;
  database.exec(TABLE);
  const put = database.prepare(PUT);
  for (const row of rows) put.run(...row);
  expireClaims(database);
}

/** Makes the sources write all of their objects again, because the stored ones may differ. */
export function expireClaims(database: Database.Database): void {
  if (!hasTable(database, "__patina_origins")) return;
  database.exec("UPDATE __patina_origins SET origin = json_replace(origin, '$.claim.digest', '')");
}

const TABLE = `
CREATE TABLE IF NOT EXISTS __patina_origins (
  node_id TEXT NOT NULL,
  kind TEXT NOT NULL,
  id TEXT NOT NULL,
  origin TEXT NOT NULL,
  PRIMARY KEY (node_id, kind, id)
) WITHOUT ROWID`;
const PUT = "INSERT OR REPLACE INTO __patina_origins VALUES (?, ?, ?, ?)";
const DELETE = "DELETE FROM __patina_origins WHERE node_id = ? AND kind = ? AND id = ?";
