/**
 * Reads the data that row ownership checks (`core/change-stream/owner-rule.ts`) need: which host
 * owns a row, which actors (replica identities) belong to that host, and which actor wrote each
 * column. It reads cr-sqlite's clock tables (per-column write metadata) directly and does not need
 * the extension.
 */
import type Database from "better-sqlite3";
import { assert } from "#base/errors.ts";
import {
  GUARDED_COLUMNS,
  idToRegistration,
  hasNoSingleWriter,
  isRoutedKey,
  applyOwnerRule,
  MACHINE_PARTS,
  REGISTRATION_PREFIX,
  type Row,
  type Verdict,
} from "../../core/change-stream/owner-rule.ts";
import { actorIdFromBytes } from "../../core/wire/actor-id.ts";
import { SENTINEL, type ActorId, type RowChange, type SqlValue } from "../../types.ts";
import { keyJoin, type CrrTable, type CrrTables } from "../crsqlite/crr-tables.ts";
import { hideFromPlanner } from "../sql/sql-text.ts";

type RowKey = Pick<RowChange, "table" | "key">;
type KeyedRow = RowKey & Verdict;

/**
 * A row identified by its table and lookaside key, the integer that cr-sqlite assigns to each
 * primary key.
 */
interface DependentRow {
  readonly table: string;
  readonly key: bigint;
}

/** Applies ownership checks to stored rows. Must be recreated after a schema change. */
export class RowOwners {
  readonly #database: Database.Database;
  readonly #tables: CrrTables;
  readonly #statements = new Map<string, Database.Statement<SqlValue[], SqlValue[]>>();
  readonly #clocksByTable = new Map<string, Database.Statement>();
  readonly #actorByOrdinal = new Map<number, ActorId>();
  /**
   * Cache of each host's actors (replica IDs), valid as of `#nodesVersion`. Unregistered hosts are
   * added on first lookup.
   */
  #actorsByNode = new Map<string, Set<ActorId>>();
  #nodesVersion: SqlValue | undefined;

  constructor(database: Database.Database, tables: CrrTables) {
    this.#database = database;
    this.#tables = tables;
  }

  /**
   * Applies the ownership checks to committed rows and returns the rows as routing should see them.
   */
  checkOwnership<Change extends KeyedRow>(changes: readonly Change[]): (Change & Verdict)[] {
    this.refresh();
    return changes.flatMap((change) => {
      if (!GUARDED_COLUMNS.has(change.table)) return [change];
      if (!isRoutedKey(change)) return [];
      if (hasNoSingleWriter(change)) return [change];
      return [change.row === null ? change : { ...change, ...this.#verdict(change, change.row) }];
    });
  }

  /**
   * Reloads the hosts' actors (replica IDs) if the `nodes` table has changed. After an
   * uncommitted write, `invalidate` must be called if that write is rolled back.
   */
  refresh(): void {
    const { name } = this.#table("nodes");
    const version = this.#all(`SELECT max(db_version) FROM ${name}__crsql_clock`)[0]?.[0];
    if (version === this.#nodesVersion) return;
    this.#actorsByNode = new Map();
    for (const [id] of this.#all(
      `SELECT id FROM ${name} WHERE id GLOB '${REGISTRATION_PREFIX}*'`,
    )) {
      const registration = idToRegistration(String(id));
      if (registration === null) continue;
      const { nodeId, actorId } = registration;
      this.#actorsByNode.set(nodeId, (this.#actorsByNode.get(nodeId) ?? new Set()).add(actorId));
    }
    this.#nodesVersion = version;
  }

  /** Makes the next `refresh` reload the hosts' actors. */
  invalidate(): void {
    this.#nodesVersion = undefined;
  }

  /**
   * Returns true if another host wrote one of the row's columns that only its owner may write. Uses
   * the actors loaded by the last `refresh`.
   */
  hasForeignColumn(row: RowKey, nodeId: string): boolean {
    return this.#clocks(row).some((clock) => !this.#isOwn(clock, nodeId));
  }

  /**
   * Returns true if another host has overwritten `node_id` in a row that this replica's host wrote.
   */
  wasTakenFrom(row: RowKey, nodeId: string): boolean {
    const clocks = this.#clocks(row);
    const owner = clocks.find(({ column }) => column === "node_id");
    if (owner === undefined || owner.version <= 1 || this.#isOwn(owner, nodeId)) return false;
    return clocks.some((clock) => this.#isOwn(clock, nodeId));
  }

  /**
   * Returns the rows that must be checked again because of changes with a local `db_version` above
   * `from` and at most `to`. These are the rows of hosts whose actors changed, and the services and
   * checks of machines whose owner changed. Returns null if those hosts have too many rows to read
   * at once.
   */
  dependents(span: { from: number; to: number }): DependentRow[] | null {
    const nodes = this.#changedIds("nodes", span, IDENTITY_COLUMNS).map(
      (id) => idToRegistration(id)?.nodeId ?? id,
    );
    const machines = this.#changedIds("machines", span, ["node_id"]);
    const ofNodes = [...GUARDED_COLUMNS.keys()].flatMap((table) =>
      this.#find(table, this.#ownedByListed(table), { list: nodes, limit: DEPENDENTS_MAX + 1 }),
    );
    if (ofNodes.length > DEPENDENTS_MAX) return null;
    const parts = MACHINE_PARTS.flatMap((table) =>
      this.#find(table, `t.machine_id IN ${LIST}`, { list: machines, limit: -1 }),
    );
    return [...ofNodes, ...parts];
  }

  #verdict(change: RowKey, row: Row): Verdict {
    const owner = this.#ownerOf(change, row);
    // The owner is unknown until the row's machine arrives, at which point the row is checked
    // again.
    if (owner === undefined) return { row: null };
    return applyOwnerRule(change.table, row, {
      owner: String(owner),
      ownerActors: this.#actorsOf(String(owner)),
      writerByColumn: new Map(this.#clocks(change).map(({ column, writer }) => [column, writer])),
    });
  }

  #ownerOf({ table, key: [id = null] }: RowKey, row: Row): SqlValue | undefined {
    if (table === "nodes") return id;
    if (!MACHINE_PARTS.includes(table)) return row["node_id"];
    const { name } = this.#table("machines");
    return this.#all(`SELECT node_id FROM ${name} WHERE id = ${hideFromPlanner("?")}`, id)[0]?.[0];
  }

  /**
   * Returns a host's actors (replica IDs). An unregistered host has only the actor named in its
   * `nodes` row, provided that this actor created the row.
   */
  #actorsOf(nodeId: string): ReadonlySet<ActorId> {
    const known = this.#actorsByNode.get(nodeId);
    if (known !== undefined) return known;
    const { name } = this.#table("nodes");
    const [row] = this.#all(`SELECT lower(actor_id) FROM ${name} WHERE id = ?`, nodeId);
    if (row === undefined) return new Set();
    const actorId = String(row[0]);
    const isCreator = this.#clocks({ table: "nodes", key: [nodeId] }).every(
      ({ column, writer }) => writer === actorId || !IDENTITY_COLUMNS.includes(column),
    );
    const actors = new Set(isCreator ? [actorId] : []);
    this.#actorsByNode.set(nodeId, actors);
    return actors;
  }

  #isOwn({ isLocal, writer }: Clock, nodeId: string): boolean {
    return isLocal || this.#actorsByNode.get(nodeId)?.has(writer) === true;
  }

  /**
   * Returns cr-sqlite's write metadata (clocks) for the columns that only a row's owner may write.
   * They are fetched as one JSON string, which is cheaper than one result row per column.
   */
  #clocks({ table, key }: RowKey): Clock[] {
    let statement = this.#clocksByTable.get(table);
    if (statement === undefined) {
      const { name, keys } = this.#table(table);
      const sql =
        "SELECT json_group_array(json_array(c.col_name, c.col_version, c.site_id))" +
        ` FROM ${name}__crsql_pks p JOIN ${name}__crsql_clock c ON c.key = p.__crsql_key` +
        ` WHERE ${keys.map((column) => `p.${column.name} = ${hideFromPlanner("?")}`).join(" AND ")}`;
      statement = this.#database.prepare(sql).pluck();
      this.#clocksByTable.set(table, statement);
    }
    const guarded = GUARDED_COLUMNS.get(table) ?? [];
    return (JSON.parse(statement.get(...key) as string) as [string, number, number][])
      .filter(([column]) => guarded.includes(column))
      .map(([column, version, ordinal]) => {
        return { column, version, writer: this.#actorOf(ordinal), isLocal: ordinal === 0 };
      });
  }

  #actorOf(ordinal: number): ActorId {
    const known = this.#actorByOrdinal.get(ordinal);
    if (known !== undefined) return known;
    const site = this.#all("SELECT site_id FROM crsql_site_id WHERE ordinal = ?", ordinal)[0]?.[0];
    assert(site instanceof Uint8Array, "every clock's writer must have a site ID");
    const actorId = actorIdFromBytes(site);
    this.#actorByOrdinal.set(ordinal, actorId);
    return actorId;
  }

  /**
   * Returns the IDs of rows that were created, deleted, or changed in one of `columns` within the
   * given `db_version` range.
   */
  #changedIds(table: string, span: { from: number; to: number }, columns: readonly string[]) {
    const { name } = this.#table(table);
    const sql =
      `SELECT DISTINCT p.id FROM ${name}__crsql_clock c INDEXED BY ${name}__crsql_clock_dbv_idx` +
      ` CROSS JOIN ${name}__crsql_pks p ON p.__crsql_key = c.key` +
      ` WHERE c.db_version > ? AND c.db_version <= ? AND c.col_name IN ${LIST}`;
    const names = JSON.stringify([SENTINEL, ...columns]);
    return this.#all(sql, BigInt(span.from), BigInt(span.to), names).map(([id]) => String(id));
  }

  #ownedByListed(table: string): string {
    if (table === "nodes") return `t.id IN ${LIST}`;
    if (!MACHINE_PARTS.includes(table)) return `t.node_id IN ${LIST}`;
    return `t.machine_id IN (SELECT id FROM ${this.#table("machines").name} WHERE node_id IN ${LIST})`;
  }

  #find(table: string, where: string, { list, limit }: { list: string[]; limit: number }) {
    if (list.length === 0) return [];
    const crr = this.#table(table);
    // The columns of cr-sqlite's primary key (lookaside) table have no affinity. The unary plus
    // lets SQLite use their index.
    const sql =
      `SELECT p.__crsql_key FROM ${crr.name} t CROSS JOIN ${crr.name}__crsql_pks p` +
      ` ON ${keyJoin(crr, "p", "+t")} WHERE ${where} LIMIT ${limit}`;
    return this.#all(sql, JSON.stringify(list)).map(([key]) => ({ table, key: key as bigint }));
  }

  #table(name: string): CrrTable {
    const table = this.#tables.get(name);
    assert(
      table !== undefined,
      "a store that enforces row ownership must have the built-in routing tables",
    );
    return table;
  }

  #all(sql: string, ...params: SqlValue[]): SqlValue[][] {
    let statement = this.#statements.get(sql);
    if (statement === undefined) {
      statement = this.#database.prepare<SqlValue[], SqlValue[]>(sql).raw();
      this.#statements.set(sql, statement);
    }
    return statement.all(...params);
  }
}

interface Clock {
  readonly column: string;
  readonly version: number;
  readonly writer: ActorId;
  /** True if this replica's own actor wrote the column. */
  readonly isLocal: boolean;
}

/**
 * Columns of `nodes` that establish a host's identity. `kind` is written only once, so its writer
 * is the row's creator.
 */
const IDENTITY_COLUMNS = ["actor_id", "kind"];
const LIST = "(SELECT value FROM json_each(?))";
/**
 * Maximum number of rows to check at once after their owner has changed. Above it, change stream
 * readers are reset instead, which reads in pages and does not block the store.
 */
const DEPENDENTS_MAX = 5_000;
