/**
 * Checks the bookkeeping, which records which versions (transactions) this replica has received
 * from each actor (replica). Its in-memory copy, its stored copy and the rows must agree, and any
 * differences are repaired. This is a diagnostic tool for operators. In normal operation the three
 * cannot diverge, because they are written in one transaction.
 *
 * Rows are checked in slices, so that no call blocks the store thread for long.
 */
import type Database from "better-sqlite3";
import { RangeSet } from "#base/range-set.ts";
import { actorIdFromBytes } from "../../core/wire/actor-id.ts";
import type { ActorBookkeeping, ActorId, PartialVersion, VersionRange } from "../../types.ts";
import type { CrrTables } from "../crsqlite/crr-tables.ts";
import { actorBytes, readBookkeeping } from "../merge/ledger.ts";
import { quoteName } from "../sql/sql-text.ts";

/** The in-memory record of received versions (bookkeeping) and the database to compare it with. */
interface ConsistencyContext {
  readonly database: Database.Database;
  readonly tables: CrrTables;
  /** Snapshot of the in-memory record of received versions. */
  readonly bookkeeping: ReadonlyMap<ActorId, ActorBookkeeping>;
}

/**
 * Identifies the next slice of rows to check: the cr-sqlite row numbers above `afterKey` in one
 * replicated table.
 */
export interface RowSlice {
  readonly table: string;
  readonly afterKey: number;
}

export interface BookkeepingReport {
  readonly inMemoryActors: number;
  readonly databaseActors: number;
  /**
   * Replicas (actors) for which the in-memory record of received versions differs from the stored
   * one.
   */
  readonly mismatched: readonly ActorId[];
  readonly onlyInMemory: readonly ActorId[];
  readonly onlyInDatabase: readonly ActorId[];
  /**
   * Human-readable descriptions of inconsistencies in the version map (`__patina_versions`) and the
   * buffered changes.
   */
  readonly findings: readonly string[];
  /** First slice to pass to `checkRows`, or null if there are no replicated tables. */
  readonly firstSlice: RowSlice | null;
}

export interface RowsReport {
  readonly findings: readonly string[];
  readonly next: RowSlice | null;
}

/** Summary of the repairs made to the stored record of the versions received from one replica. */
export interface BookkeepingRepair {
  readonly actorId: ActorId;
  readonly gapsDeleted: number;
  readonly gapsInserted: number;
  /**
   * Number of versions whose buffered rows were deleted because the version was not recorded as
   * partially received.
   */
  readonly bufferedDropped: number;
}

/**
 * Compares the in-memory record of received versions with the database. Costs one index lookup per
 * writing replica, missing range and partially received version.
 */
export function checkBookkeeping(context: ConsistencyContext): BookkeepingReport {
  const { database, bookkeeping } = context;
  const stored = readBookkeeping(database);
  const mismatched: ActorId[] = [];
  const findings: string[] = [];
  const recorded = new RecordedVersions(database);
  for (const [actorId, book] of bookkeeping) {
    const other = stored.get(actorId);
    if (other !== undefined && !isSameBookkeeping(book, other)) mismatched.push(actorId);
    const top = recorded.greatest(actorId);
    if (top > book.head)
      findings.push(
        `${actorId}: rows of version ${top} are stored, but the recorded head is ${book.head}`,
      );
    for (const gap of book.gaps) {
      for (const version of recorded.within(actorId, gap, FINDINGS_MAX)) {
        findings.push(
          `${actorId}: rows of version ${version} are stored, but the version is recorded as` +
            " missing",
        );
      }
    }
  }
  for (const { actorId, version } of orphansOf(database)) {
    findings.push(
      `${actorId}: buffered rows of version ${version} exist, but the version is not recorded` +
        " as partial",
    );
  }
  const [first] = context.tables.keys();
  return {
    inMemoryActors: bookkeeping.size,
    databaseActors: stored.size,
    mismatched: mismatched.toSorted(),
    onlyInMemory: [...bookkeeping.keys()].filter((id) => !stored.has(id)).toSorted(),
    onlyInDatabase: [...stored.keys()].filter((id) => !bookkeeping.has(id)).toSorted(),
    findings: findings.slice(0, FINDINGS_MAX),
    firstSlice: first === undefined ? null : { table: first, afterKey: 0 },
  };
}

/** Scans one slice of a table for rows that belong to no recorded version. */
export function checkRows(
  context: Pick<ConsistencyContext, "database" | "tables">,
  slice: RowSlice,
): RowsReport {
  const { database, tables } = context;
  const names = [...tables.keys()];
  const at = names.indexOf(slice.table);
  if (at < 0) return { findings: [], next: null };
  const clock = quoteName(`${tables.get(slice.table)?.name}__crsql_clock`);
  const last = database.prepare<[], bigint | null>(`SELECT max(key) FROM ${clock}`).pluck().get();
  const end = slice.afterKey + KEYS_PER_SLICE;
  const rows = database
    .prepare<[bigint, bigint], { versions: bigint; local: bigint }>(
      `SELECT count(*) AS versions, min(c.db_version) AS local FROM ${clock} c` +
        " LEFT JOIN __patina_versions v ON v.local = c.db_version AND v.actor = c.site_id" +
        " WHERE c.key > ? AND c.key <= ? AND c.col_version <> 0 AND c.seq >= 0 AND v.local IS NULL",
    )
    .get(BigInt(slice.afterKey), BigInt(end));
  const findings =
    rows === undefined || rows.versions === 0n
      ? []
      : [
          `table ${slice.table}, keys ${slice.afterKey + 1}-${end}: ${rows.versions} column` +
            " values belong to no recorded version, starting at local db_version" +
            ` ${rows.local}`,
        ];
  if (BigInt(end) < (last ?? 0n)) return { findings, next: { ...slice, afterKey: end } };
  const table = names[at + 1];
  return { findings, next: table === undefined ? null : { table, afterKey: 0 } };
}

/**
 * Rebuilds the stored record of received versions (bookkeeping) from the in-memory copy, the stored
 * copy and the rows, and returns the result for the caller to load. Must run inside the caller's
 * transaction.
 *
 * A version that either copy lists as missing stays missing, unless its rows are stored. If the
 * copies disagree about a partial version, its buffered rows are deleted and the entire version is
 * marked as missing.
 */
export function repairBookkeeping(context: ConsistencyContext): {
  bookkeeping: Map<ActorId, ActorBookkeeping>;
  repairs: BookkeepingRepair[];
} {
  const { database } = context;
  const stored = readBookkeeping(database);
  const recorded = new RecordedVersions(database);
  const bookkeeping = new Map<ActorId, ActorBookkeeping>();
  const repairs: BookkeepingRepair[] = [];
  for (const actorId of new Set([...context.bookkeeping.keys(), ...stored.keys()])) {
    const [inMemory, onDisk] = [context.bookkeeping.get(actorId), stored.get(actorId)];
    const book = merged([inMemory, onDisk], (gap) => recorded.within(actorId, gap), {
      recordedTop: recorded.greatest(actorId),
    });
    bookkeeping.set(actorId, book);
    if (onDisk !== undefined && isSameBookkeeping(onDisk, book)) continue;
    store(database, actorId, book);
    const gapsDeleted = onDisk?.gaps.length ?? 0;
    const gapsInserted = book.gaps.length;
    repairs.push({ actorId, gapsDeleted, gapsInserted, bufferedDropped: 0 });
  }
  return { bookkeeping, repairs: withDropped(repairs, dropOrphans(database)) };
}

function merged(
  [first, second]: readonly (ActorBookkeeping | undefined)[],
  recordedIn: (gap: VersionRange) => readonly number[],
  { recordedTop }: { readonly recordedTop: number },
): ActorBookkeeping {
  const known = Math.max(first?.head ?? 0, second?.head ?? 0);
  const head = Math.max(known, recordedTop);
  const gaps = RangeSet.from([]);
  for (const gap of [...(first?.gaps ?? []), ...(second?.gaps ?? [])]) gaps.insert(gap);
  gaps.insert({ start: known + 1, end: recordedTop });
  for (const gap of gaps.ranges.slice()) {
    for (const version of recordedIn(gap)) gaps.remove({ start: version, end: version });
  }
  const partials = new Map<number, PartialVersion>();
  for (const [version, partial] of [...(first?.partials ?? []), ...(second?.partials ?? [])]) {
    const one = first?.partials.get(version);
    const other = second?.partials.get(version);
    // If the two copies differ, the set of buffered rows is unknown, so request the entire version
    // again.
    if (one !== undefined && other !== undefined && partialText(one) === partialText(other)) {
      partials.set(version, partial);
    } else if (recordedIn({ start: version, end: version }).length === 0) {
      gaps.insert({ start: version, end: version });
    }
  }
  return { head, gaps: gaps.ranges.slice(), partials };
}

function withDropped(
  repairs: readonly BookkeepingRepair[],
  droppedBy: ReadonlyMap<ActorId, number>,
): BookkeepingRepair[] {
  const untouched = [...droppedBy.keys()].filter((id) =>
    repairs.every((one) => one.actorId !== id),
  );
  const all = [
    ...repairs,
    ...untouched.map((actorId) => ({ actorId, gapsDeleted: 0, gapsInserted: 0 })),
  ];
  return all.map((one) => ({ ...one, bufferedDropped: droppedBy.get(one.actorId) ?? 0 }));
}

function store(database: Database.Database, actorId: ActorId, book: ActorBookkeeping): void {
  const actor = actorBytes(actorId);
  database
    .prepare(
      "INSERT INTO __patina_heads (actor_id, head) VALUES (?, ?)" +
        " ON CONFLICT (actor_id) DO UPDATE SET head = excluded.head",
    )
    .run(actor, BigInt(book.head));
  database.prepare("DELETE FROM __corro_bookkeeping_gaps WHERE actor_id = ?").run(actor);
  const insertGap = database.prepare("INSERT INTO __corro_bookkeeping_gaps VALUES (?, ?, ?)");
  for (const { start, end } of book.gaps) insertGap.run(actor, BigInt(start), BigInt(end));
  database.prepare("DELETE FROM __corro_seq_bookkeeping WHERE site_id = ?").run(actor);
  const insertSeqs = database.prepare(
    "INSERT INTO __corro_seq_bookkeeping VALUES (?, ?, ?, ?, ?, ?)",
  );
  for (const [version, { seqs, lastSeq, ts }] of book.partials) {
    const place = [actor, BigInt(version)];
    const end = [BigInt(lastSeq), BigInt.asIntN(64, ts)];
    for (const seq of seqs) insertSeqs.run(...place, BigInt(seq.start), BigInt(seq.end), ...end);
  }
}

/**
 * Returns the versions that have buffered rows but are not recorded as partially received. Such
 * rows would never be merged or deleted.
 */
function orphansOf(database: Database.Database): { actorId: ActorId; version: number }[] {
  const rows = database
    .prepare<[], { site_id: Uint8Array; db_version: bigint }>(
      "SELECT DISTINCT site_id, db_version FROM __corro_buffered_changes b WHERE NOT EXISTS" +
        " (SELECT 1 FROM __corro_seq_bookkeeping s" +
        " WHERE s.site_id = b.site_id AND s.db_version = b.db_version)",
    )
    .all();
  return rows.map((row) => ({
    actorId: actorIdFromBytes(row.site_id),
    version: Number(row.db_version),
  }));
}

function dropOrphans(database: Database.Database): Map<ActorId, number> {
  const droppedBy = new Map<ActorId, number>();
  const remove = database.prepare(
    "DELETE FROM __corro_buffered_changes WHERE site_id = ? AND db_version = ?",
  );
  for (const { actorId, version } of orphansOf(database)) {
    remove.run(actorBytes(actorId), BigInt(version));
    droppedBy.set(actorId, (droppedBy.get(actorId) ?? 0) + 1);
  }
  return droppedBy;
}

function isSameBookkeeping(one: ActorBookkeeping, other: ActorBookkeeping): boolean {
  return (
    one.head === other.head &&
    rangesText(one.gaps) === rangesText(other.gaps) &&
    partialsText(one) === partialsText(other)
  );
}

function partialsText({ partials }: ActorBookkeeping): string {
  return [...partials]
    .toSorted(([left], [right]) => left - right)
    .map(([version, partial]) => `${version}/${partialText(partial)}`)
    .join(" ");
}

function partialText({ seqs, lastSeq }: PartialVersion): string {
  return `${lastSeq}:${rangesText(seqs)}`;
}

function rangesText(ranges: readonly VersionRange[]): string {
  return ranges.map(({ start, end }) => `${start}-${end}`).join(",");
}

/** Queries `__patina_versions`, which lists the versions that have stored rows, by actor ID. */
class RecordedVersions {
  readonly #greatest: Database.Statement<[Uint8Array], bigint | null>;
  readonly #within: Database.Statement<[Uint8Array, bigint, bigint, number], bigint>;

  constructor(database: Database.Database) {
    const ordinal = "(SELECT ordinal FROM crsql_site_id WHERE site_id = ?)";
    this.#greatest = database
      .prepare<[Uint8Array], bigint | null>(
        `SELECT max(version) FROM __patina_versions WHERE actor = ${ordinal}`,
      )
      .pluck();
    this.#within = database
      .prepare<[Uint8Array, bigint, bigint, number], bigint>(
        `SELECT version FROM __patina_versions WHERE actor = ${ordinal}` +
          " AND version BETWEEN ? AND ? AND NOT EXISTS (SELECT 1 FROM __patina_cut_versions c" +
          " WHERE c.version = __patina_versions.version AND c.site_id =" +
          " (SELECT site_id FROM crsql_site_id WHERE ordinal = __patina_versions.actor)) LIMIT ?",
      )
      .pluck();
  }

  /** Returns the actor's highest version that has stored rows, or 0 if there is none. */
  greatest(actorId: ActorId): number {
    return Number(this.#greatest.get(actorBytes(actorId)) ?? 0n);
  }

  /**
   * Returns up to `limit` versions in the range that have stored rows and are not truncated
   * (missing discarded changes).
   */
  within(actorId: ActorId, { start, end }: VersionRange, limit = -1): number[] {
    const versions = this.#within.all(actorBytes(actorId), BigInt(start), BigInt(end), limit);
    return versions.map(Number);
  }
}

/** Maximum number of findings in one report. */
const FINDINGS_MAX = 1_000;
/**
 * Number of keys per slice: about 8 ms of work at 5 columns per row. An urgent change waits for at
 * most one slice.
 */
const KEYS_PER_SLICE = 8_000;
