/** Caches the prepared statements of Patina's own SQL, because preparing one costs more than most runs. */
import type Database from "better-sqlite3";
import { setNewest } from "#base/bounded-map.ts";
import { withNamesInFile } from "../schema/own-tables.ts";

/** Must be recreated after a schema change, which can rename Patina's tables. */
export class StatementCache {
  readonly #database: Database.Database;
  readonly #statements = new Map<string, Database.Statement>();

  constructor(database: Database.Database) {
    this.#database = database;
  }

  /** `sql` must use the reserved names of Patina's tables. */
  prepare(sql: string): Database.Statement {
    const known = this.#statements.get(sql);
    if (known !== undefined) return known;
    const prepared = this.#database.prepare(withNamesInFile(this.#database, sql));
    setNewest(this.#statements, sql, prepared, STATEMENTS_MAX);
    return prepared;
  }
}

const STATEMENTS_MAX = 256;
