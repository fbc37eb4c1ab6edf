/**
 * A minimal reference model of cr-sqlite's merge rules. The higher causal length wins, then the
 * higher column version, then the greater value, then the greater actor ID. The last rule changes
 * no value, but decides which version the column belongs to. See "Merge rules" in
 * docs/internals/wire-protocol.md.
 *
 * Each live entry (a column, or the row's sentinel) belongs to the version that wrote it last. As
 * in the database, a version is empty once all of its entries have been overwritten.
 *
 * For the change stream, each version that changed anything gets a local sequence number, and a log
 * records the rows that it touched.
 */
import type { StreamPage } from "../core/change-stream/stream-publisher.ts";
import {
  SENTINEL,
  type ActorId,
  type ColumnChange,
  type RowChange,
  type SqlValue,
} from "../types.ts";

/** The actor and version that wrote an entry. */
export interface Writer {
  readonly actorId: ActorId;
  readonly version: number;
}

/** A row as a query sees it. */
export interface ModelRow {
  /** The table name and the packed key, as a string. */
  readonly id: string;
  /** Columns by name, or null if the row is deleted. */
  readonly columns: ReadonlyMap<string, { readonly val: SqlValue }> | null;
}

/** All rows of one replica. */
export class ModelRows {
  readonly #rows = new Map<string, Row>();
  /** All rows, in the order in which they were first seen. */
  readonly #list: Row[] = [];
  #revision = 0;
  /** Rows touched since the last local sequence number was assigned. */
  readonly #touched = new Set<Row>();
  /** The rows that each local sequence number touched, in ascending order. */
  readonly #log: LogEntry[] = [];
  #position = 0;
  /** Entries by the version that owns them. */
  readonly #owned = new Map<string, Set<Entry>>();

  /** Merges one change. Returns true if it was applied. */
  merge(change: ColumnChange, writer: Writer): boolean {
    const key = rowKey(change);
    let row = this.#rows.get(key);
    if (row === undefined) {
      const { table, pk } = change;
      row = { id: key, table, pk, cl: 0, sentinel: null, columns: new Map(), revision: 0, writer };
      this.#rows.set(key, row);
      this.#list.push(row);
    }
    if (change.cl < row.cl) return false;
    if (change.cl > row.cl) this.#startLife(row, change.cl);
    const isTaken =
      change.cid === SENTINEL
        ? this.#mergeSentinel(row, change, writer)
        : this.#mergeColumn(row, change, writer);
    if (!isTaken) return false;
    this.#revision += 1;
    row.revision = this.#revision;
    this.#touched.add(row);
    return true;
  }

  /** Finishes a version, and assigns it a local sequence number if it changed anything. */
  endVersion(writer: Writer): void {
    if (this.#touched.size === 0) return;
    this.#position += 1;
    for (const row of this.#touched) {
      row.writer = writer;
      this.#log.push({ local: this.#position, row, writer });
    }
    this.#touched.clear();
  }

  /** The latest local sequence number. */
  get position(): number {
    return this.#position;
  }

  /** A counter that increases with every applied change. */
  get revision(): number {
    return this.#revision;
  }

  /** Number of rows that are not deleted. O(rows). */
  get liveCount(): number {
    let count = 0;
    for (const { cl } of this.#list) count += cl % 2;
    return count;
  }

  /** Returns the rows that changed after a revision, including deleted ones. O(rows). */
  touchedAfter(revision: number): ModelRow[] {
    const touched: ModelRow[] = [];
    for (const row of this.#list) if (row.revision > revision) touched.push(toModelRow(row));
    return touched;
  }

  /** Returns a row, or undefined if it was never seen. */
  row(id: string): ModelRow | undefined {
    const row = this.#rows.get(id);
    return row === undefined ? undefined : toModelRow(row);
  }

  /** Implements `StreamSource`, with packed keys. O(changes after `from`). */
  changedIn(span: { from: number; to: number }, rowsMax: number): RowChange[] | null {
    const found = new Map<Row, RowChange>();
    for (let at = this.#log.length - 1; at >= 0; at -= 1) {
      const { local, row, writer } = this.#log[at] as LogEntry;
      if (local <= span.from) break;
      if (local > span.to || found.has(row)) continue;
      found.set(row, toRowChange(row, writer));
      if (found.size > rowsMax) return null;
    }
    return [...found.values()].reverse();
  }

  /**
   * Implements `StreamSource`. The cursor is an index into the rows, in the order in which they
   * were first seen.
   */
  page(cursor: number | null, limit: number): StreamPage<number> {
    const start = cursor ?? 0;
    const end = start + limit;
    const live = this.#list.slice(start, end).filter(({ cl }) => cl % 2 === 1);
    const rows = live.map((row) => toRowChange(row, row.writer));
    return { rows, next: end < this.#list.length ? end : null };
  }

  /** Returns the changes of a version that have not been overwritten, in seq order. */
  changesOf(writer: Writer): ColumnChange[] {
    const entries = [...(this.#owned.get(ownerKey(writer)) ?? [])];
    entries.sort((one, other) => one.seq - other.seq || (one.cid < other.cid ? -1 : 1));
    return entries.map(({ row, cid, val, colVersion, seq }) => ({
      table: row.table,
      pk: row.pk,
      cid,
      val,
      colVersion,
      seq,
      cl: row.cl,
    }));
  }

  /** Returns a row's causal length, or 0 if it was never seen. */
  causalLength(table: string, pk: Uint8Array): number {
    return this.#rows.get(rowKey({ table, pk }))?.cl ?? 0;
  }

  /** Returns a column's version, or 0 if it has not been set since the row was last created. */
  columnVersion(at: { table: string; pk: Uint8Array; cid: string }): number {
    return this.#rows.get(rowKey(at))?.columns.get(at.cid)?.colVersion ?? 0;
  }

  /**
   * Returns a column's value, or undefined if it has not been set since the row was last created.
   */
  columnValue(at: { table: string; pk: Uint8Array; cid: string }): SqlValue | undefined {
    return this.#rows.get(rowKey(at))?.columns.get(at.cid)?.val;
  }

  /** Returns the rows that are not deleted. */
  live(): { table: string; pk: Uint8Array; columns: Map<string, SqlValue> }[] {
    return [...this.#rows.values()]
      .filter(({ cl }) => cl % 2 === 1)
      .map(({ table, pk, columns }) => {
        const values = [...columns].map(([cid, { val }]) => [cid, val] as const);
        return { table, pk, columns: new Map(values) };
      });
  }

  /** Returns a canonical string of all state that replicas must agree on. */
  digest(): string {
    const lines: string[] = [];
    for (const [key, row] of this.#rows) {
      if (row.cl === 0) continue;
      const columns = [...row.columns].map(([cid, entry]) => {
        return `${cid}@${entry.colVersion}=${valueText(entry.val)}`;
      });
      lines.push(`${key} cl=${row.cl} ${columns.sort().join(" ")}`);
    }
    return lines.sort().join("\n");
  }

  /** Returns the rows and tombstones from an index onwards, with their entries. */
  scan(start: number, limit: number): { rows: ScannedRow[]; next: number | null } {
    const end = start + limit;
    return { rows: this.#list.slice(start, end), next: end < this.#list.length ? end : null };
  }

  find(name: { table: string; pk: Uint8Array }): ScannedRow | undefined {
    return this.#rows.get(rowKey(name));
  }

  /** Removes a row or tombstone without a trace. Change stream readers see a live row as deleted. */
  remove(name: { table: string; pk: Uint8Array }): void {
    const row = this.#rows.get(rowKey(name));
    if (row === undefined) return;
    if (row.cl % 2 === 1) this.#touched.add(row);
    this.#revision += 1;
    row.revision = this.#revision;
    this.#startLife(row, 0);
  }

  /** Whether any entry belongs to a version of the actor. */
  hasEntriesOf(actorId: ActorId): boolean {
    return this.#owned.keys().some((key) => key.startsWith(actorId));
  }

  #startLife(row: Row, cl: number): void {
    if (row.sentinel !== null) this.#disown(row.sentinel);
    for (const entry of row.columns.values()) this.#disown(entry);
    row.cl = cl;
    row.sentinel = null;
    row.columns.clear();
  }

  #mergeSentinel(row: Row, change: ColumnChange, writer: Writer): boolean {
    const present = row.sentinel;
    if (present !== null && !isNewer(writer, present.writer)) return false;
    if (present !== null) this.#disown(present);
    row.sentinel = this.#own(row, change, writer);
    return true;
  }

  #mergeColumn(row: Row, change: ColumnChange, writer: Writer): boolean {
    const present = row.columns.get(change.cid);
    if (present !== undefined) {
      const order =
        change.colVersion - present.colVersion || compareValues(change.val, present.val);
      if (order < 0 || (order === 0 && !isNewer(writer, present.writer))) return false;
      this.#disown(present);
    }
    row.columns.set(change.cid, this.#own(row, change, writer));
    return true;
  }

  #own(row: Row, change: ColumnChange, writer: Writer): Entry {
    const { cid, val, colVersion, seq } = change;
    const entry = { row, cid, val, colVersion, seq, writer };
    const key = ownerKey(writer);
    const entries = this.#owned.get(key) ?? new Set();
    this.#owned.set(key, entries.add(entry));
    return entry;
  }

  #disown(entry: Entry): void {
    const key = ownerKey(entry.writer);
    const entries = this.#owned.get(key);
    entries?.delete(entry);
    if (entries?.size === 0) this.#owned.delete(key);
  }
}

interface Row {
  readonly id: string;
  readonly table: string;
  readonly pk: Uint8Array;
  cl: number;
  sentinel: Entry | null;
  readonly columns: Map<string, Entry>;
  revision: number;
  /** The last version that changed the row. */
  writer: Writer;
}

/** A row with its entries. Its causal length is 0 if it has been removed. */
export type ScannedRow = Readonly<Row>;

interface LogEntry {
  readonly local: number;
  readonly row: Row;
  readonly writer: Writer;
}

interface Entry {
  readonly row: Row;
  readonly cid: string;
  readonly val: SqlValue;
  readonly colVersion: number;
  readonly seq: number;
  readonly writer: Writer;
}

/** Breaks ties between writers of equal content. Any total order makes replicas agree. */
function isNewer(one: Writer, other: Writer): boolean {
  if (one.actorId !== other.actorId) return one.actorId > other.actorId;
  return one.version > other.version;
}

/** Compares by SQLite's type order, then by value. The model writes only strings and integers. */
function compareValues(one: SqlValue, other: SqlValue): number {
  const rank = typeRank(one) - typeRank(other);
  if (rank !== 0 || one === null || other === null) return rank;
  const left = one as string | bigint;
  const right = other as string | bigint;
  return left < right ? -1 : left > right ? 1 : 0;
}

function typeRank(value: SqlValue): number {
  if (value === null) return 0;
  if (typeof value === "bigint" || typeof value === "number") return 1;
  return typeof value === "string" ? 2 : 3;
}

function toModelRow({ id, cl, columns }: Row): ModelRow {
  return { id, columns: cl % 2 === 1 ? columns : null };
}

function toRowChange(row: Row, { actorId, version }: Writer): RowChange {
  const { table, pk, cl, columns } = row;
  const values: Record<string, SqlValue> = {};
  for (const [cid, { val }] of columns) values[cid] = val;
  return { table, key: [pk], row: cl % 2 === 1 ? values : null, actorId, version };
}

function valueText(value: SqlValue): string {
  return `${typeof value}:${String(value)}`;
}

/** Returns a string that uniquely identifies a row. */
export function rowKey(of: { table: string; pk: Uint8Array }): string {
  return `${of.table} ${of.pk.join(".")}`;
}

function ownerKey(writer: Writer): string {
  return `${writer.actorId} ${writer.version}`;
}
