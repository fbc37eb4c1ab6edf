/**
 * Estimates the cost of applying schema files to a database without modifying it. This implements
 * `patina schema plan`.
 *
 * Work that grows with table size is measured in a dry run. Up to `SAMPLE_ROWS` rows are copied to
 * an in-memory database, the change is applied there, and its duration and published changes are
 * scaled to the full row count. Durations are then multiplied by `DISK_FACTOR`, because a database
 * on disk is slower.
 */
import Database from "better-sqlite3";
import { hasTable } from "../store/sql/catalog.ts";
import { estimateChangeBytes } from "../core/wire/chunker.ts";
import { renewTriggers } from "../store/crsqlite/crr-triggers.ts";
import { makeCrr } from "../store/crsqlite/make-crr.ts";
import {
  addColumnStatements,
  isCrr,
  missingColumns,
  presentName,
  schemaViolations,
  tablesToMove,
} from "../store/schema/schema-apply.ts";
import { nameInChanges } from "../store/schema/own-tables.ts";
import type { IndexSpec, Schema, TableSpec } from "../store/schema/schema-files.ts";
import {
  readColumns,
  readIndexes,
  schemaError,
  definitionOf,
} from "../store/schema/schema-files.ts";
import { checkTexts, quoteName, tokenize } from "../store/sql/sql-text.ts";
import type { ColumnChange, SqlValue } from "../types.ts";
import { closeDatabase } from "../store/database.ts";

export interface TablePlan {
  readonly table: string;
  /** Location of the table's declaration, such as `machines.sql:3`. */
  readonly source: string;
  /** Number of rows in the table. */
  readonly rows: number;
  readonly statements: readonly string[];
  /** Number of rows that the change writes. */
  readonly rowsTouched: number;
  /** Number of column changes that are sent to every other replica. */
  readonly changesEmitted: number;
  /** Size of those changes on the wire, per receiving replica. */
  readonly bytesPerReplica: number;
  /** Estimated time for which writes are blocked. */
  readonly lockSeconds: number;
  /** Existing columns that the files do not declare. They are retained. */
  readonly columnsKept: readonly string[];
  /** Number of stored changes to previously unknown tables or columns that would be merged. */
  readonly keptChanges: number;
}

/** The planned changes for all tables, and any budget limits that they exceed. */
export interface SchemaPlan {
  readonly tables: readonly TablePlan[];
  /** One human-readable message for each exceeded limit. */
  readonly exceeded: readonly string[];
}

/** Limits on what a schema change may cost without the operator's explicit approval. */
export interface SchemaBudget {
  readonly changesMax: number;
  readonly bytesMax: number;
  readonly lockSecondsMax: number;
}

interface PlanContext {
  readonly extensionPath: string;
  /** Monotonic milliseconds. */
  readonly nowMs: () => number;
  readonly budget?: SchemaBudget;
}

/**
 * Plans a schema change. The database may be read-only and in use. Throws `STORE_SCHEMA` with all
 * violations. Runs in O(rows of the affected tables), because it counts them.
 */
export function planSchema(
  database: Database.Database,
  schema: Schema,
  context: PlanContext,
): SchemaPlan {
  const violations = schemaViolations(database, schema);
  if (violations.length > 0) throw schemaError(violations);
  const toMove = tablesToMove(database, schema);
  const tables = schema.tables
    .map((table) => ({ schema, table, present: presentName(table, toMove) }))
    // Built-in tables appear in the plan only if they must be renamed because a user table has the
    // same name.
    .filter(({ table, present }) => !table.isOwn || (present !== null && present !== table.name))
    .map((target) => planTable(database, target, context));
  return { tables, exceeded: exceeded(tables, context.budget ?? SCHEMA_BUDGET) };
}

function planTable(
  database: Database.Database,
  target: {
    readonly schema: Schema;
    readonly table: TableSpec;
    /** The table's current name, or null if that name still belongs to a built-in table. */
    readonly present: string | null;
  },
  context: PlanContext,
): TablePlan {
  const { schema, table } = target;
  const name = target.present ?? table.name;
  const present = target.present === null ? [] : readColumns(database, name);
  const isNew = present.length === 0;
  const isAdopted = !isNew && !isCrr(database, name);
  const isMoved = name !== table.name;
  const added = isNew ? [] : missingColumns(table, present);
  // A renamed table keeps its indexes.
  const indexes = isMoved ? NO_INDEXES : indexSteps(database, schema, { name: table.name, isNew });
  const create = [table.sql, `SELECT crsql_as_crr('main', '${table.name}')`];
  const columns = addColumnStatements(table, added);
  const statements = [
    ...(isMoved ? [`ALTER TABLE ${quoteName(name)} RENAME TO ${quoteName(table.name)}`] : []),
    ...(isNew ? create : isAdopted ? create.slice(1) : []),
    ...columns,
    ...indexes.dropped.map((index) => `DROP INDEX ${quoteName(index.name)}`),
    ...indexes.created.map(({ sql }) => sql),
  ];
  const rows = isNew || statements.length === 0 ? 0 : countRows(database, name);
  const rehearsal =
    rows === 0 || isMoved
      ? NO_COST
      : rehearse(
          { database, table: name, rows },
          { isAdopted, columns, indexes: indexes.created },
          context,
        );
  const names = new Set(table.columns.map((column) => column.name));
  const inChanges = nameInChanges(table.name, schema.moved);
  return {
    table: table.name,
    source: table.source,
    rows,
    statements,
    rowsTouched: isAdopted ? rows : 0,
    ...rehearsal,
    columnsKept: present.map((column) => column.name).filter((column) => !names.has(column)),
    keptChanges: keptChanges(
      database,
      inChanges,
      isNew ? null : added.map((column) => column.name),
    ),
  };
}

interface Cost {
  readonly changesEmitted: number;
  readonly bytesPerReplica: number;
  readonly lockSeconds: number;
}

/**
 * Applies the change to an in-memory sample of the rows and scales the measured cost to the whole
 * table.
 */
function rehearse(
  source: { readonly database: Database.Database; readonly table: string; readonly rows: number },
  change: {
    readonly isAdopted: boolean;
    readonly columns: readonly string[];
    readonly indexes: readonly IndexSpec[];
  },
  context: PlanContext,
): Cost {
  const { database, table, rows } = source;
  const { nowMs, extensionPath } = context;
  const sql = definitionOf(database, table);
  const twin = new Database(":memory:");
  try {
    twin.defaultSafeIntegers(true);
    twin.loadExtension(extensionPath);
    twin.exec(sql);
    // Merged rows may violate a CHECK constraint.
    twin.pragma("ignore_check_constraints = ON");
    const sampled = copySample(database, twin, table);
    const scale = rows / Math.max(1, sampled);
    const timed = (work: () => void): number => {
      const startedMs = nowMs();
      work();
      return nowMs() - startedMs;
    };
    const adoptMs = timed(() => makeCrr(twin, table));
    const emitted = change.isAdopted ? emittedBy(twin) : { changes: 0, bytes: 0 };
    // Adding columns takes constant time, except for the row validation that is measured separately
    // below.
    const triggersMs = timed(() => {
      for (const statement of change.columns) twin.exec(statement);
      if (change.columns.length > 0) renewTriggers(twin, table, extensionPath);
    });
    const readsAll = change.columns.length > 0 && checksRows(database, table, sql);
    const checkMs = readsAll ? timed(() => twin.pragma(`quick_check(${quoteName(table)})`)) : 0;
    const indexMs = timed(() => {
      for (const index of change.indexes) twin.exec(index.sql);
    });
    const scaledMs = (change.isAdopted ? adoptMs : 0) + checkMs + indexMs;
    return {
      changesEmitted: Math.round(emitted.changes * scale),
      bytesPerReplica: Math.round(emitted.bytes * scale),
      lockSeconds: (triggersMs + scaledMs * scale * DISK_FACTOR) / 1000,
    };
  } finally {
    closeDatabase(twin);
  }
}

function copySample(source: Database.Database, twin: Database.Database, table: string): number {
  const names = readColumns(source, table)
    .filter(({ isGenerated }) => !isGenerated)
    .map(({ name }) => quoteName(name));
  const insert = twin.prepare(
    `INSERT INTO ${quoteName(table)} (${names.join(", ")})` +
      ` VALUES (${names.map(() => "?").join(", ")})`,
  );
  const select = source
    .prepare<[number], SqlValue[]>(
      `SELECT ${names.join(", ")} FROM ${quoteName(table)} ORDER BY random() LIMIT ?`,
    )
    .safeIntegers(true)
    .raw();
  let sampled = 0;
  twin.transaction(() => {
    for (const row of select.iterate(SAMPLE_ROWS)) {
      insert.run(...row);
      sampled += 1;
    }
  })();
  return sampled;
}

/** Returns the number and size of the changes that the sample database would send to peers. */
function emittedBy(twin: Database.Database): { changes: number; bytes: number } {
  let changes = 0;
  let bytes = 0;
  let previous: ColumnChange | null = null;
  const rows = twin.prepare<[], { table: string; pk: Uint8Array; cid: string; val: SqlValue }>(
    'SELECT "table", pk, cid, val FROM crsql_changes',
  );
  for (const { table, pk, cid, val } of rows.iterate()) {
    const change = { table, pk, cid, val, colVersion: 1, seq: changes, cl: 1 };
    bytes += estimateChangeBytes(change, previous);
    previous = change;
    changes += 1;
  }
  return { changes, bytes };
}

/**
 * Returns true if adding a column makes SQLite scan every row, which it does to validate STRICT
 * types and CHECK constraints.
 */
function checksRows(database: Database.Database, table: string, sql: string): boolean {
  const strict = database
    .prepare<[string], bigint | number>("SELECT strict FROM pragma_table_list WHERE name = ?")
    .pluck()
    .get(table);
  return Number(strict) === 1 || checkTexts(tokenize(sql)).length > 0;
}

function indexSteps(
  database: Database.Database,
  schema: Schema,
  { name: table, isNew }: { readonly name: string; readonly isNew: boolean },
): { readonly created: readonly IndexSpec[]; readonly dropped: readonly IndexSpec[] } {
  const present = isNew ? [] : readIndexes(database).filter((index) => index.table === table);
  const declared = schema.indexes.filter((index) => index.table === table);
  const isIn = (list: readonly IndexSpec[], { name, sql }: IndexSpec): boolean =>
    list.some((other) => other.name === name && other.sql === sql);
  return {
    created: declared.filter((index) => !isIn(present, index)),
    dropped: present.filter((index) => !isIn(declared, index)),
  };
}

/**
 * Counts the deferred changes for the added columns, or for the whole table if `columns` is null.
 */
function keptChanges(
  database: Database.Database,
  table: string,
  columns: readonly string[] | null,
): number {
  if (!hasTable(database, "__patina_kept_changes")) return 0;
  const counts = database
    .prepare<[string], { cid: string; changes: bigint | number }>(
      'SELECT cid, count(*) AS changes FROM __patina_kept_changes WHERE "table" = ? GROUP BY cid',
    )
    .all(table);
  return counts
    .filter(({ cid }) => columns === null || columns.includes(cid))
    .reduce((sum, { changes }) => sum + Number(changes), 0);
}

function countRows(database: Database.Database, table: string): number {
  return Number(
    database
      .prepare(`SELECT count(*) FROM ${quoteName(table)}`)
      .pluck()
      .get(),
  );
}

function exceeded(tables: readonly TablePlan[], budget: SchemaBudget): string[] {
  const sum = (of: (plan: TablePlan) => number): number =>
    tables.reduce((total, plan) => total + of(plan), 0);
  const found: string[] = [];
  const checkLimit = (what: string, value: number, max: number): void => {
    if (value > max) found.push(`${what}: ${amount(value)}, more than ${amount(max)}`);
  };
  checkLimit(
    "changes emitted",
    sum((plan) => plan.changesEmitted),
    budget.changesMax,
  );
  checkLimit(
    "bytes per replica",
    sum((plan) => plan.bytesPerReplica),
    budget.bytesMax,
  );
  checkLimit(
    "seconds with writes blocked",
    sum((plan) => plan.lockSeconds),
    budget.lockSecondsMax,
  );
  return found;
}

function amount(value: number): string {
  return value.toLocaleString("en", { maximumFractionDigits: 1 });
}

/**
 * Default budget, which a cluster absorbs unnoticed: as many changes as a few seconds of normal
 * writes, and a short pause in writes.
 */
export const SCHEMA_BUDGET: SchemaBudget = {
  changesMax: 10_000,
  bytesMax: 8 * 1024 * 1024,
  lockSecondsMax: 2,
};
/** Maximum number of rows sampled per table, which is about 50 ms of work. */
export const SAMPLE_ROWS = 5_000;
/**
 * Ratio of on-disk to in-memory duration. With 100,000 rows on disk, making a table replicated took
 * 0.8 to 1.1 times the resulting estimate, and creating an index took half of it.
 */
export const DISK_FACTOR = 2;
const NO_INDEXES: ReturnType<typeof indexSteps> = { created: [], dropped: [] };
const NO_COST: Cost = { changesEmitted: 0, bytesPerReplica: 0, lockSeconds: 0 };
