/**
 * Stores the definitions of the health checks that the `patina agent` process runs on this host's
 * machines. The table is not replicated, because only this host needs it, and definitions for a
 * million machines would waste space on every edge.
 *
 * Each definition belongs to a row in the replicated `checks` table, which holds the status. A
 * definition is retained if that row is missing but was not deleted, because a database restored
 * from a copy recovers its own rows from peers.
 */
import type Database from "better-sqlite3";
import { SERVER_NAME_SERVICE } from "#model/rows/service-attributes.ts";
import { assert } from "#base/errors.ts";
import type { CheckDefinition } from "./check-definition.ts";
import { unpackKey } from "../../core/wire/packed-key.ts";
import type { FullChangeset } from "../../types.ts";
import { withNamesInFile } from "../schema/own-tables.ts";
import { hideFromPlanner } from "../sql/sql-text.ts";

/** A health check that this host runs, joined with its machine and service rows. */
export interface DefinedCheck {
  readonly machineId: string;
  readonly appId: string;
  /** Name of the checked service, or empty if the check covers the whole machine. */
  readonly service: string;
  readonly name: string;
  readonly definition: CheckDefinition;
  readonly status: string;
  /** State of the machine. */
  readonly state: string;
  /** Time of the last change to the machine's row, in Unix milliseconds. */
  readonly changedAtMs: number;
  /**
   * Address and protocol of the checked service, or of the machine's first service for a
   * machine-wide check. Null if there is no such service.
   */
  readonly address: string | null;
  readonly protocol: string | null;
  /** See `ServiceDocument`. */
  readonly serverName?: string;
}

/** A check in a machine document. If it has no definition, the platform reports its status. */
interface MaybeDefined {
  readonly service: string;
  readonly name: string;
  readonly definition?: CheckDefinition;
}

/** Primary key of a check definition. */
export type CheckKey = readonly [machineId: string, service: string, name: string];

export interface CheckPage {
  readonly checks: readonly DefinedCheck[];
  /** Key to pass for the next page, or null if this is the last page. */
  readonly next: CheckKey | null;
}

export class CheckDefinitions {
  readonly #database: Database.Database;
  readonly #statements: Statements;
  /**
   * Prepared on first use, because the replicated tables may not exist yet when this object is
   * created.
   */
  #joins: ReturnType<typeof prepareJoins> | null = null;

  constructor(database: Database.Database) {
    database.exec(TABLE);
    this.#database = database;
    this.#statements = prepareStatements(database);
  }

  /**
   * Discards the cached joins. Call this after a schema change, which may rename the tables.
   */
  tablesChanged(): void {
    this.#joins = null;
  }

  /**
   * Replaces a machine's stored definitions with those in `checks`, writing only the differences.
   */
  replace(machineId: string, checks: readonly MaybeDefined[]): void {
    const before = new Map(
      this.#statements.ofMachine.all(machineId).map((row) => [keyOf(row), row] as const),
    );
    for (const { service, name, definition } of checks) {
      if (definition === undefined) continue;
      const key = keyOf({ service, name });
      const text = JSON.stringify(definition);
      if (before.get(key)?.definition !== text) {
        this.#statements.put.run(machineId, service, name, text);
      }
      before.delete(key);
    }
    for (const { service, name } of before.values()) {
      this.#statements.remove.run(machineId, service, name);
    }
  }

  /** Returns a machine's definitions, keyed by `keyOf(check)`. */
  of(machineId: string): ReadonlyMap<string, CheckDefinition> {
    const rows = this.#statements.ofMachine.all(machineId);
    return new Map(rows.map((row) => [keyOf(row), readDefinition(row.definition)]));
  }

  /** Removes the definitions whose check or machine was deleted by these changesets. */
  forget(changesets: readonly FullChangeset[]): void {
    const deleted = changesets.flatMap(({ changes }) =>
      // An even causal length (count of inserts and deletes) marks a deleted row.
      changes.filter(
        ({ table, cl }) => cl % 2 === 0 && (table === "machines" || table === "checks"),
      ),
    );
    if (deleted.length === 0 || this.#statements.any.get() === undefined) return;
    for (const { table, pk } of deleted) {
      const unpacked = unpackKey(pk);
      assert(unpacked.ok, "a locally written key must be decodable");
      const key = unpacked.value;
      if (table === "checks") this.#statements.remove.run(...key);
      else this.#statements.removeAll.run(...key);
    }
  }

  /** Returns one page of the defined checks on a node's machines. */
  page(nodeId: string, after: CheckKey): CheckPage {
    this.#joins ??= prepareJoins(this.#database);
    const rows = this.#joins.page.all(nodeId, ...after, BigInt(PAGE_MAX));
    const checks = rows.map(toDefinedCheck);
    const last = rows.length < PAGE_MAX ? undefined : rows.at(-1);
    return { checks, next: last ? [last.machine_id, last.service, last.name] : null };
  }

  /** Returns the defined checks of these machines, if they belong to the node. */
  ofMachines(nodeId: string, machineIds: readonly string[]): DefinedCheck[] {
    const { ofMachine } = (this.#joins ??= prepareJoins(this.#database));
    return machineIds.flatMap((id) => ofMachine.all(nodeId, id).map(toDefinedCheck));
  }
}

/** Returns a key that identifies a check within its machine. */
export function keyOf(check: { readonly service: string; readonly name: string }): string {
  return `${check.service}/${check.name}`;
}

/**
 * Returns all definitions in a database, so that they can be copied to its replacement. Throws
 * SQLite's error if the table does not exist.
 */
export function storedDefinitions(database: Database.Database): readonly string[][] {
  return database.prepare<[], string[]>("SELECT * FROM __patina_checks").raw().all();
}

/** Writes definitions to a database, overwriting any with the same key. */
export function keepDefinitions(
  database: Database.Database,
  definitions: readonly string[][],
): void {
  database.exec(TABLE);
  const put = database.prepare("INSERT OR REPLACE INTO __patina_checks VALUES (?, ?, ?, ?)");
  for (const row of definitions) put.run(...row);
}

function toDefinedCheck(row: JoinedRow): DefinedCheck {
  return {
    machineId: row.machine_id,
    appId: row.app_id,
    service: row.service,
    name: row.name,
    definition: readDefinition(row.definition),
    status: row.status,
    state: row.state,
    changedAtMs: Number(row.updated_at),
    address: row.address,
    protocol: row.protocol,
    ...(typeof row.server_name === "string" && { serverName: row.server_name }),
  };
}

/** Parses a stored definition without validating it, since only `replace` writes them. */
function readDefinition(text: string): CheckDefinition {
  return JSON.parse(text) as CheckDefinition;
}

interface DefinitionRow {
  readonly service: string;
  readonly name: string;
  readonly definition: string;
}

interface JoinedRow extends DefinitionRow {
  readonly machine_id: string;
  readonly app_id: string;
  readonly status: string;
  readonly state: string;
  readonly updated_at: bigint;
  readonly server_name: unknown;
  readonly address: string | null;
  readonly protocol: string | null;
}

type Statements = ReturnType<typeof prepareStatements>;

function prepareStatements(database: Database.Database) {
  return {
    ofMachine: database.prepare<[string], DefinitionRow>(
      "SELECT service, name, definition FROM __patina_checks WHERE machine_id = ?",
    ),
    put: database.prepare(
      "INSERT OR REPLACE INTO __patina_checks (machine_id, service, name, definition)" +
        " VALUES (?, ?, ?, ?)",
    ),
    remove: database.prepare(
      "DELETE FROM __patina_checks WHERE machine_id = ? AND service = ? AND name = ?",
    ),
    removeAll: database.prepare("DELETE FROM __patina_checks WHERE machine_id = ?"),
    any: database.prepare("SELECT 1 FROM __patina_checks LIMIT 1"),
  };
}

/**
 * Prepares the joins. CROSS JOIN forces SQLite to start from the local definitions, because
 * the other tables hold the whole cluster's rows.
 */
function prepareJoins(database: Database.Database) {
  const sql =
    "SELECT d.machine_id, d.service, d.name, d.definition, c.status, n.status AS server_name," +
    " m.app_id, m.state, m.updated_at, s.address, s.protocol FROM __patina_checks d" +
    " CROSS JOIN patina_machines m ON m.id = d.machine_id AND m.node_id = ?" +
    " CROSS JOIN patina_checks c ON c.machine_id = d.machine_id AND c.service = d.service" +
    " AND c.name = d.name" +
    " LEFT JOIN patina_services s ON s.machine_id = d.machine_id AND s.name = CASE d.service WHEN ''" +
    " THEN (SELECT min(name) FROM patina_services WHERE machine_id = d.machine_id)" +
    " ELSE d.service END" +
    " LEFT JOIN patina_checks n ON n.machine_id = d.machine_id" +
    ` AND n.service = '${SERVER_NAME_SERVICE}' AND n.name = s.name`;
  const page =
    " WHERE (d.machine_id, d.service, d.name) > (?, ?, ?)" +
    ` ORDER BY d.machine_id, d.service, d.name LIMIT ${hideFromPlanner("?")}`;
  const prepare = (rest: string) =>
    database.prepare<(string | bigint)[], JoinedRow>(withNamesInFile(database, sql + rest));
  return {
    page: prepare(page),
    ofMachine: prepare(" WHERE d.machine_id = ?"),
  };
}

const TABLE = `
CREATE TABLE IF NOT EXISTS __patina_checks (
  machine_id TEXT NOT NULL,
  service TEXT NOT NULL,
  name TEXT NOT NULL,
  definition TEXT NOT NULL,
  PRIMARY KEY (machine_id, service, name)
) WITHOUT ROWID;
`;
/** Number of checks per page, which occupies the store thread for a few milliseconds. */
const PAGE_MAX = 500;
