/**
 * Rejects SQL that modifies another host's rows or writes rows on behalf of another host.
 *
 * The check uses triggers, because they see every affected row however a statement selects it. They
 * are temporary, so the database file is unaffected. They are active only inside `enforce`, so
 * changes from other replicas are always merged.
 */
import type Database from "better-sqlite3";
import { ACCESS_PREFIX } from "#model/rows/access-versions.ts";
import { APPROVAL_PREFIX } from "#model/rows/approvals.ts";
import { GRANT_PREFIX } from "#model/rows/grants.ts";
import { RULE_ROWS_GLOB } from "#model/rows/route-guards.ts";
import { suspensionRowId } from "#model/rows/suspensions.ts";
import {
  GUARDED_COLUMNS,
  MACHINE_PARTS,
  REGISTRATION_NODE_OFFSET,
  REGISTRATION_PREFIX,
} from "../../core/change-stream/owner-rule.ts";
import { keyJoin, type CrrTable, type CrrTables } from "../crsqlite/crr-tables.ts";
import { withNamesInFile } from "../schema/own-tables.ts";

/** Installs the row ownership triggers. Must be recreated after a schema change. */
export class OwnerTriggers {
  readonly #begin: Database.Statement;
  readonly #end: Database.Statement;

  constructor(database: Database.Database, tables: CrrTables, nodeId: string) {
    database.exec("CREATE TEMP TABLE IF NOT EXISTS __patina_writer AS SELECT NULL AS node");
    for (const table of tables.values()) {
      if (!GUARDED_COLUMNS.has(table.changeName)) continue;
      for (const sql of triggersOf(table)) database.exec(withNamesInFile(database, sql));
    }
    this.#begin = database.prepare("UPDATE __patina_writer SET node = ?").bind(nodeId);
    this.#end = database.prepare("UPDATE __patina_writer SET node = NULL");
  }

  /**
   * Runs `work` with the triggers active. Must run inside a transaction that the caller rolls back
   * if `work` throws, which also deactivates the triggers.
   */
  enforce(work: () => void): void {
    this.#begin.run();
    work();
    this.#end.run();
  }
}

/** Returns true if a SQLite error was raised by one of the ownership triggers. */
export function isOwnershipViolation({ message }: Error): boolean {
  return message.includes(REFUSAL);
}

function triggersOf(table: CrrTable): string[] {
  const { name, changeName, keys } = table;
  // Grants, suspensions and the records of approvals and access rules have no owner.
  const ownerless =
    changeName === "apps"
      ? [`${GRANT_PREFIX}*`, `${APPROVAL_PREFIX}*`, suspensionRowId("*", "*"), RULE_ROWS_GLOB]
      : [];
  const unlessOwnerless = (row: string): string =>
    ownerless.map((glob) => ` AND ${row}.id NOT GLOB '${glob}'`).join("");
  const refuse = (row: string, owner: string, verb: string): string =>
    `SELECT RAISE(ABORT, printf('${changeName} %s ${verb} node "%s", not to "%s" ${REFUSAL}',` +
    ` ${row}.${keys[0]?.name}, ${owner}, node)) FROM __patina_writer WHERE ${owner} <> node${unlessOwnerless(row)};`;
  // Any host may claim or delete a row that has no owner.
  const before = (row: string): string => `nullif(${ownerOf(table, row)}, '')`;
  const old = refuse("OLD", before("OLD"), "belongs to");
  const next = refuse("NEW", ownerOf(table, "NEW"), "would belong to");
  // REPLACE can delete an existing row without firing the delete trigger, so check that row on
  // insert.
  const present = `(SELECT ${before("t")} FROM ${name} t WHERE ${keyJoin(table, "t", "NEW")})`;
  const replaced = refuse("NEW", present, "belongs to");
  // A version has no owner, but decides about access to an app that has one.
  const version = (row: string): string =>
    changeName === "apps"
      ? `SELECT RAISE(ABORT, 'SQL cannot write versions of access settings ${REFUSAL}') WHERE ${row}.id GLOB '${ACCESS_PREFIX}*';`
      : "";
  const bodies = {
    INSERT: version("NEW") + replaced + next,
    UPDATE: version("OLD") + version("NEW") + old + next,
    DELETE: version("OLD") + old,
  };
  return Object.entries(bodies).map(([event, body]) => {
    const trigger = `${changeName}__patina_owner_${event}`;
    return (
      `DROP TRIGGER IF EXISTS temp.${trigger};` +
      `CREATE TEMP TRIGGER ${trigger} BEFORE ${event} ON main.${name}` +
      ` WHEN (SELECT node FROM __patina_writer) IS NOT NULL BEGIN ${body} END`
    );
  });
}

/**
 * Returns a SQL expression for a row's owner. It is NULL for a service or check that has neither a
 * machine nor a `node_id`.
 */
function ownerOf({ changeName }: CrrTable, row: string): string {
  if (changeName === "nodes") {
    const registered = `substr(${row}.id, ${REGISTRATION_NODE_OFFSET + 1})`;
    return `iif(${row}.id GLOB '${REGISTRATION_PREFIX}*', ${registered}, ${row}.id)`;
  }
  // REPLACE turns NULL into the column's default after the trigger has run.
  if (!MACHINE_PARTS.includes(changeName)) return `coalesce(${row}.node_id, '')`;
  const ofMachine = `(SELECT m.node_id FROM patina_machines m WHERE m.id = ${row}.machine_id)`;
  return `coalesce(${ofMachine}, nullif(${row}.node_id, ''))`;
}

const REFUSAL = "(routing.owner_writes_only)";
