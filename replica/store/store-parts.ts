/** Creates the store's components that depend on the table definitions. A schema change replaces them. */
import type Database from "better-sqlite3";
import { AccessReader, openAccessReader } from "./access/access-reader.ts";
import { SqlAccessWrites } from "./access/sql-access-writes.ts";
import type { LocalCommit, Statement } from "../types.ts";
import { RowOwners } from "./change-stream/row-owners.ts";
import { readCrrTables, type CrrTables } from "./crsqlite/crr-tables.ts";
import { applyInsertFloor } from "./crsqlite/insert-floor.ts";
import type { RowUpdate } from "./crsqlite/updated-rows.ts";
import { VersionRowReader } from "./crsqlite/version-rows.ts";
import { Applier, type ApplierContext } from "./merge/apply.ts";
import type { Ledger } from "./merge/ledger.ts";
import { VersionServer } from "./merge/serve-versions.ts";
import { StatementCache } from "./sql/statement-cache.ts";
import type { CheckDefinitions } from "./write/check-definitions.ts";
import { LocalWriter, type WriterContext } from "./write/local-write.ts";
import { ObjectStore } from "./write/objects.ts";
import { OwnerTriggers } from "./write/owner-triggers.ts";

export interface Parts {
  readonly tables: CrrTables;
  readonly writer: LocalWriter;
  readonly applier: Applier;
  readonly server: VersionServer;
  readonly objects: ObjectStore;
  /** The statements of `Store.select`. */
  readonly selects: StatementCache;
  readonly owners: RowOwners | null;
  readonly ownerTriggers: OwnerTriggers | null;
}

/** The parts of the store that a component needs to write locally. */
export interface WriteContext {
  readonly database: Database.Database;
  readonly ledger: Ledger;
  readonly nodeId: string;
  readonly clocks: { readonly nowMs: () => number; readonly wallMs: () => number };
  /** Returns the current components, which a schema change replaces. */
  readonly parts: () => Parts;
  /** Runs `work` as a local transaction. Returns null if no replicated row changed. */
  readonly write: (ts: bigint, work: (updates: RowUpdate[]) => void) => LocalCommit | null;
  /** See `LocalWriter.rewrite`. */
  readonly rewrite: LocalWriter["rewrite"];
  readonly transact: (statement: Statement, ts: bigint) => LocalCommit | null;
}

type PartsContext = Omit<
  ApplierContext & WriterContext,
  "tables" | "rows" | "ownerTriggers" | "sqlAccess"
> & {
  /** Returns this host's node name and the Unix time in milliseconds. */
  readonly author: () => { nodeId: string; nowMs: number };
  readonly definitions: CheckDefinitions;
  /** This host's node name if row ownership is enforced, and otherwise null. */
  readonly owner: string | null;
};

export function createParts(context: PartsContext): Parts {
  const { database, definitions, owner } = context;
  const tables = readCrrTables(database);
  definitions.tablesChanged();
  applyInsertFloor(database, tables);
  const shared = { ...context, tables, rows: new VersionRowReader(database, tables) };
  const applier = new Applier(shared);
  const owners = owner === null ? null : new RowOwners(database, tables);
  const ownerTriggers = owner === null ? null : new OwnerTriggers(database, tables, owner);
  const objects = new ObjectStore(
    database,
    definitions,
    owners,
    new AccessReader(database, tables),
  );
  const hasVersions = openAccessReader(database, tables) !== null;
  const sqlAccess = hasVersions
    ? new SqlAccessWrites(database, objects.access, context.author)
    : null;
  return {
    tables,
    writer: new LocalWriter({ ...shared, ownerTriggers, sqlAccess }),
    applier,
    server: new VersionServer(shared),
    objects,
    selects: new StatementCache(database),
    owners,
    ownerTriggers,
  };
}
