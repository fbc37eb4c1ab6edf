/**
 * Deletes and renews the rows that describe a host: its machines, its row in `nodes`, the registrations of
 * its writers, and the records that other features keep under its name. Its apps and hostnames are never
 * changed. See docs/internals/decisions/0066-host-expiry.md.
 */
import type Database from "better-sqlite3";
import { hostDrainRowId } from "#model/rows/cordon.ts";
import { grantRowId } from "#model/rows/grants.ts";
import { GUARD_PREFIX } from "#model/rows/route-guards.ts";
import {
  idToRegistration,
  REGISTRATION_NODE_OFFSET,
  REGISTRATION_PREFIX,
  registrationToId,
} from "../../core/change-stream/owner-rule.ts";
import { actorIdFromBytes } from "../../core/wire/actor-id.ts";
import type { ActorId, LocalCommit, SqlValue } from "../../types.ts";
import { type CrrTable, keyJoin } from "../crsqlite/crr-tables.ts";
import { quoteName } from "../sql/sql-text.ts";
import { withNamesInFile } from "../schema/own-tables.ts";
import type { WriteContext } from "../store-parts.ts";

export type HostChange =
  /** Deletes the host's machines and records, unless its row has another actor ID by now. */
  | { readonly kind: "expire"; readonly name: string; readonly actorId: ActorId }
  /** Inserts the same rows again, so that they win the merge against a concurrent expiry. */
  | { readonly kind: "renew"; readonly name: string }
  /** Deletes the registrations of these former writers. */
  | { readonly kind: "retire"; readonly name: string; readonly actors: readonly ActorId[] };

/** The `address` of a registration that remains only because the owner rule needs it. */
export const RETIRED_WRITER = '{"retired":true}';

/** Some rows of a table. `where` refers to the table as `t`, and to the host as `:name`. */
interface HostRows {
  readonly table: string;
  readonly where: string;
}

export class HostRecords {
  readonly #context: WriteContext;

  constructor(context: WriteContext) {
    this.#context = context;
  }

  /** Must not share its commit with other writes. Returns the number of machines that the host had. */
  change(change: HostChange, ts: bigint): { commit: LocalCommit | null; machines: number } {
    const { name } = change;
    const machines = Number(this.#prepare(COUNT_MACHINES).pluck().get({ name }));
    // An ordinary write would discard the reinsert of an identical row.
    const commit = this.#context.rewrite(ts, () => {
      if (change.kind === "expire") this.#expire(name, change.actorId);
      else if (change.kind === "renew") this.#renew(name);
      else this.#retire(name, change.actors);
    });
    return { commit, machines };
  }

  /** Deletes the records of a host whose row in `nodes` has been deleted, inside the caller's transaction. */
  deleteRecords(name: string): void {
    const hasMachines = Number(this.#prepare(COUNT_MACHINES).pluck().get({ name })) > 0;
    // The machines of a restricted host depend on its identity and its lease.
    if (hasMachines) return this.#delete(name, EDGE_ROWS);
    this.#delete(name, [...EDGE_ROWS, ...IDENTITY_ROWS, DISPLACEMENTS, DRAIN]);
    const ids = this.#read(name, REGISTRATIONS).map(({ id }) => String(id));
    this.#unregister(
      name,
      ids.flatMap((id) => idToRegistration(id)?.actorId ?? []),
    );
  }

  #expire(name: string, actorId: ActorId): void {
    const [node] = this.#read(name, NODE);
    if (node !== undefined && String(node["actor_id"]).toLowerCase() !== actorId) return;
    this.#delete(name, [NODE, ...MACHINE_ROWS, ...ORPHANED_PARTS]);
    this.#prepare(KEEP_IDENTITY).run({ id: registrationToId({ actorId, nodeId: name }) });
    this.deleteRecords(name);
  }

  #renew(name: string): void {
    const { nodeId, parts } = this.#context;
    const { owners } = parts();
    owners?.refresh();
    for (const rows of [NODE, REGISTRATIONS, ...EDGE_ROWS, ...IDENTITY_ROWS, ...MACHINE_ROWS]) {
      // Renewing a value that another host has written would make it valid under the owner rule.
      const isChecked = name === nodeId && MACHINE_ROWS.includes(rows);
      this.#reinsert(name, rows, (key) => {
        return !isChecked || owners?.hasForeignColumn({ table: rows.table, key }, name) !== true;
      });
    }
  }

  /** This replica first becomes the writer of its own row, or of a restricted host's row and guards. */
  #retire(name: string, actors: readonly ActorId[]): void {
    const isRestricted = this.#read(name, NODE)[0]?.["kind"] === "restricted";
    // A successor has not written the columns that have its predecessor's values, such as the region.
    const own = name === this.#context.nodeId ? [NODE] : [];
    for (const rows of isRestricted ? [NODE, MACHINE_GUARDS] : own) {
      if (this.#writersOf(name, rows).some((writer) => actors.includes(writer)))
        this.#reinsert(name, rows, () => true);
    }
    this.#unregister(name, actors, isRestricted ? OBJECT_ROWS : [...OBJECT_ROWS, ...MACHINE_ROWS]);
  }

  /** Keeps the registration of an actor that has written one of `owned`, which the owner rule checks. */
  #unregister(name: string, actors: readonly ActorId[], owned = OBJECT_ROWS): void {
    if (actors.length === 0) return;
    const writers = new Set([NODE, ...owned].flatMap((rows) => this.#writersOf(name, rows)));
    for (const actorId of actors) {
      const id = registrationToId({ actorId, nodeId: name });
      this.#prepare(writers.has(actorId) ? MARK_RETIRED : DELETE_NODE).run({ id });
    }
  }

  #writersOf(name: string, { table, where }: HostRows): ActorId[] {
    const crr = this.#table(table);
    if (crr === undefined) return [];
    // The unary plus lets SQLite use the index of the key table, whose columns have no affinity.
    const sql =
      `SELECT DISTINCT s.site_id FROM ${crr.name} t` +
      ` CROSS JOIN ${crr.name}__crsql_pks p ON ${keyJoin(crr, "p", "+t")}` +
      ` CROSS JOIN ${crr.name}__crsql_clock c ON c.key = p.__crsql_key` +
      ` CROSS JOIN crsql_site_id s ON s.ordinal = c.site_id WHERE ${where}`;
    return (this.#prepare(sql).pluck().all({ name }) as Uint8Array[]).map((site) =>
      actorIdFromBytes(site),
    );
  }

  #reinsert(name: string, rows: HostRows, isWanted: (key: SqlValue[]) => boolean): void {
    const crr = this.#table(rows.table);
    const stored = this.#read(name, rows);
    if (crr === undefined || stored[0] === undefined) return;
    const columns = Object.keys(stored[0]);
    const isRow = crr.keys.map((column) => `${column.name} = ?`).join(" AND ");
    const remove = this.#prepare(`DELETE FROM ${crr.name} WHERE ${isRow}`);
    const insert = this.#prepare(
      `INSERT INTO ${crr.name} (${columns.map(quoteName).join(", ")})` +
        ` VALUES (${columns.map(() => "?").join(", ")})`,
    );
    for (const row of stored) {
      const key = crr.keys.map((column) => row[column.name] ?? null);
      if (!isWanted(key)) continue;
      remove.run(...key);
      insert.run(...Object.values(row));
    }
  }

  #read(name: string, { table, where }: HostRows): Record<string, SqlValue>[] {
    const crr = this.#table(table);
    if (crr === undefined) return [];
    const select = this.#prepare(`SELECT * FROM ${crr.name} t WHERE ${where}`).safeIntegers();
    return select.all({ name }) as Record<string, SqlValue>[];
  }

  #delete(name: string, all: readonly HostRows[]): void {
    for (const { table, where } of all) {
      const crr = this.#table(table);
      if (crr !== undefined)
        this.#prepare(`DELETE FROM ${crr.name} AS t WHERE ${where}`).run({ name });
    }
  }

  /** The regional and the global cluster have different tables. */
  #table(name: string): CrrTable | undefined {
    return this.#context.parts().tables.get(name);
  }

  #prepare(sql: string): Database.Statement {
    const { database } = this.#context;
    return database.prepare(withNamesInFile(database, sql));
  }
}

const NODE: HostRows = { table: "nodes", where: "t.id = :name" };
const REGISTRATIONS: HostRows = {
  table: "nodes",
  where: `t.id GLOB '${REGISTRATION_PREFIX}*' AND substr(t.id, ${REGISTRATION_NODE_OFFSET + 1}) = :name`,
};
const EDGE_ROWS: readonly HostRows[] = [
  { table: "edge_stalls", where: "t.node_id = :name" },
  { table: "patina_gateways", where: "t.node_id = :name" },
];
/** The rows that must remain for as long as the host has machines. */
const IDENTITY_ROWS: readonly HostRows[] = (["identity", "moved"] as const).map((kind) => ({
  table: "apps",
  where: `t.id = '${grantRowId({ kind, name: "" })}' || :name`,
}));
/** A separate delete could reach an edge before that of the machines, and put them back into service. */
const DISPLACEMENTS: HostRows = {
  table: "apps",
  where: `t.id = '${grantRowId({ kind: "displaced", name: "" })}' || :name`,
};
const DRAIN: HostRows = { table: "apps", where: `t.id = '${hostDrainRowId("")}' || :name` };
const GUARD_START = `'${GUARD_PREFIX}' || m.app_id || '/machines/' || m.id`;
/** `0` is the character after the slash. */
const MACHINE_GUARDS: HostRows = {
  table: "apps",
  where:
    "t.id IN (SELECT g.id FROM patina_machines m CROSS JOIN patina_apps g" +
    ` ON g.id > ${GUARD_START} || '/' AND g.id < ${GUARD_START} || '0' WHERE m.node_id = :name)`,
};
const OF_MACHINES = "t.machine_id IN (SELECT id FROM patina_machines WHERE node_id = :name)";
/** `machines` is last, because the other conditions read it. */
const MACHINE_ROWS: readonly HostRows[] = [
  MACHINE_GUARDS,
  { table: "services", where: OF_MACHINES },
  { table: "checks", where: OF_MACHINES },
  { table: "machines", where: "t.node_id = :name" },
];
const ORPHANED_PARTS: readonly HostRows[] = ["services", "checks"].map((table) => ({
  table,
  where: "t.node_id = :name AND NOT EXISTS (SELECT 1 FROM patina_machines WHERE id = t.machine_id)",
}));
const OBJECT_ROWS: readonly HostRows[] = [
  { table: "apps", where: "t.node_id = :name" },
  { table: "hostnames", where: "t.node_id = :name" },
];
const COUNT_MACHINES = "SELECT count(*) FROM patina_machines WHERE node_id = :name";
const DELETE_NODE = "DELETE FROM patina_nodes WHERE id = :id";
/**
 * A new signer needs an expired host's identity to decide who may take the name and its objects. Earlier
 * releases compare the `address` of a retired registration with a constant, so it cannot stay there.
 */
const KEEP_IDENTITY = `UPDATE patina_nodes SET actor_id = address ->> 'identity'
  WHERE id = :id AND json_valid(address) AND address ->> 'identity' IS NOT NULL`;
const MARK_RETIRED = `UPDATE patina_nodes SET address = '${RETIRED_WRITER}' WHERE id = :id`;
