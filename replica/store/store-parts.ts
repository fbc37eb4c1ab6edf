/** Creates the store's components that depend on the table definitions. A schema change replaces them. */
import { RowOwners } from "./change-stream/row-owners.ts";
import { readCrrTables, type CrrTables } from "./crsqlite/crr-tables.ts";
import { applyInsertFloor } from "./crsqlite/insert-floor.ts";
import { VersionRowReader } from "./crsqlite/version-rows.ts";
import { Applier, type ApplierContext } from "./merge/apply.ts";
import { VersionServer } from "./merge/serve-versions.ts";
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
  readonly owners: RowOwners | null;
  readonly ownerTriggers: OwnerTriggers | null;
}

export type PartsContext = Omit<
  ApplierContext & WriterContext,
  "tables" | "rows" | "ownerTriggers"
> & {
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
  return {
    tables,
    writer: new LocalWriter({ ...shared, ownerTriggers }),
    applier,
    server: new VersionServer(shared),
    objects: new ObjectStore(database, definitions, owners),
    owners,
    ownerTriggers,
  };
}
