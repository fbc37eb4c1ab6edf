/** Reads and writes the single rows that make up the objects in `objects.ts`. */
import type Database from "better-sqlite3";
import { isCordonCheck } from "#model/rows/cordon.ts";
import type { SqlValue } from "../../types.ts";
import type { RowOwners } from "../change-stream/row-owners.ts";
import type { RowUpdate } from "../crsqlite/updated-rows.ts";
import { storeError } from "../errors.ts";
import { reservedName } from "../schema/own-tables.ts";
import { StatementCache } from "../sql/statement-cache.ts";
import { type Row, SHAPES, toRow } from "./object-columns.ts";
import type { WriteConditions } from "./write-conditions.ts";

/** The identity and timestamp to record for a write. */
export interface ObjectWriter extends WriteConditions {
  /** The node that this replica runs on, which becomes the owner of the written rows. */
  readonly nodeId: string;
  /** Time of the write, in Unix milliseconds. */
  readonly nowMs: number;
  /** If present, receives each update of an existing row. */
  readonly updates?: RowUpdate[];
}

export interface RowWrite {
  readonly table: keyof typeof TABLES;
  readonly key: readonly SqlValue[];
  readonly values: Row;
  readonly writer: ObjectWriter;
}

/** Writes must run inside the caller's transaction. */
export class ObjectRows {
  /** Null if per-column ownership checks are disabled. */
  readonly #owners: RowOwners | null;
  readonly #statements: StatementCache;

  constructor(database: Database.Database, owners: RowOwners | null) {
    this.#statements = new StatementCache(database);
    this.#owners = owners;
  }

  /** Returns a cached statement. `sql` must use the reserved names of Patina's tables. */
  prepare(sql: string): Database.Statement {
    return this.#statements.prepare(sql);
  }

  read(table: RowWrite["table"], key: readonly SqlValue[]): Row | null {
    const row = this.prepare(TABLES[table].select).get(...key);
    return row === undefined ? null : toRow(row);
  }

  delete(table: RowWrite["table"], key: readonly SqlValue[]): void {
    this.prepare(TABLES[table].remove).run(...key);
  }

  /**
   * Inserts the row, or updates the columns that differ. `updated_at` changes only if another
   * column does. "replaced" means that the row was deleted and inserted again.
   */
  put(
    row: RowWrite,
    present = this.read(row.table, row.key),
  ): "inserted" | "replaced" | "updated" | "unchanged" {
    const { table, key, writer } = row;
    const stamp = BigInt(Math.trunc(writer.nowMs));
    if (present === null) {
      this.#insert(row, stamp);
      return "inserted";
    }
    const isTakenOver = writer.takeOverFrom !== undefined && present["node_id"] !== writer.nodeId;
    if (isTakenOver || this.#owners?.hasForeignColumn(row, writer.nodeId) === true) {
      // Delete and reinsert with a new timestamp. An update, or a reinsert of an identical row,
      // would leave equal values attributed to the other host.
      this.delete(table, key);
      this.#insert(row, present["updated_at"] === stamp ? stamp + 1n : stamp);
      return "replaced";
    }
    const changed = Object.keys(row.values).filter((name) => present[name] !== row.values[name]);
    if (changed.length === 0) return "unchanged";
    const values = new Map<string, SqlValue>();
    for (const name of changed) values.set(name, row.values[name] as SqlValue);
    values.set("updated_at", stamp);
    const { name, isRow } = TABLES[table];
    const sql = `UPDATE ${name} SET ${changed.join(" = ?, ")} = ?, updated_at = ? WHERE ${isRow}`;
    this.prepare(sql).run(...values.values(), ...key);
    writer.updates?.push({ table, key, values });
    return "updated";
  }

  /** Replaces a machine's services or checks, except for the check that cordons it. Returns the earlier rows. */
  replaceParts(
    table: keyof typeof SELECT_PARTS,
    machineId: string,
    rows: readonly Pick<RowWrite, "key" | "values">[],
    writer: ObjectWriter,
  ): readonly Row[] {
    const stored = this.prepare(SELECT_PARTS[table]).all(machineId).map(toRow);
    if (stored.length === 0 && rows.length === 0) return stored;
    const keyOf = (row: Row) => TABLES[table].keyColumns.map((column) => row[column] as SqlValue);
    const storedByLabel = new Map(stored.map((row) => [JSON.stringify(keyOf(row)), row]));
    const kept = new Set<string>();
    for (const { key, values } of rows) {
      const label = JSON.stringify(key);
      if (kept.has(label))
        throw storeError("STORE_OBJECT", `two ${table} have the same key ${label}`);
      kept.add(label);
      this.put({ table, key, values, writer }, storedByLabel.get(label) ?? null);
    }
    for (const [label, row] of storedByLabel) {
      if (kept.has(label)) continue;
      const check = { service: String(row["service"]), name: String(row["name"]) };
      if (table !== "checks" || !isCordonCheck(check)) this.delete(table, keyOf(row));
    }
    return stored;
  }

  #insert({ table, key, values }: RowWrite, stamp: bigint): void {
    const { name, keyColumns } = TABLES[table];
    const columns = [...keyColumns, ...Object.keys(values), "updated_at"];
    const marks = columns.map(() => "?").join(", ");
    const sql = `INSERT INTO ${name} (${columns.join(", ")}) VALUES (${marks})`;
    this.prepare(sql).run(...key, ...Object.values(values), stamp);
  }
}

function describeTable(table: string, keyColumns: readonly string[]) {
  const name = reservedName(table);
  const isRow = keyColumns.map((column) => `${column} = ?`).join(" AND ");
  const from = `FROM ${name} WHERE ${isRow}`;
  return { name, keyColumns, isRow, select: `SELECT * ${from}`, remove: `DELETE ${from}` };
}

const TABLES = {
  nodes: describeTable("nodes", [SHAPES.nodes.key]),
  apps: describeTable("apps", [SHAPES.apps.key]),
  hostnames: describeTable("hostnames", [SHAPES.hostnames.key]),
  machines: describeTable("machines", [SHAPES.machines.key]),
  services: describeTable("services", ["machine_id", "name"]),
  checks: describeTable("checks", ["machine_id", "service", "name"]),
};
const SELECT_PARTS = {
  services: "SELECT * FROM patina_services WHERE machine_id = ?",
  checks: "SELECT * FROM patina_checks WHERE machine_id = ?",
};
