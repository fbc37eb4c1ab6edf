/**
 * Describes the result of a schema change. This is a separate module so that threads without SQLite
 * can import it.
 */

/** Counts of what a schema change did. All are zero if the database was already up to date. */
export interface SchemaChange {
  readonly tablesCreated: number;
  /**
   * Number of existing tables that became replicated. Their rows are published as a local version.
   */
  readonly tablesAdopted: number;
  readonly columnsAdded: number;
  readonly indexesChanged: number;
}

/** Formats a schema change as a one-line summary for operators. */
export function schemaChangeText(files: number, change: SchemaChange): string {
  const { tablesCreated, tablesAdopted, columnsAdded, indexesChanged } = change;
  const adopted = tablesAdopted === 0 ? "" : ` ${tablesAdopted} adopted,`;
  return (
    `schema of ${files} files: ${tablesCreated} tables created,${adopted}` +
    ` ${columnsAdded} columns added, ${indexesChanged} indexes changed`
  );
}

/** Returns whether a table or column was added. */
export function hasChanged(change: SchemaChange): boolean {
  return change.tablesCreated + change.tablesAdopted + change.columnsAdded > 0;
}
