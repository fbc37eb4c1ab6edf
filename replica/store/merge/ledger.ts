/**
 * Maintains two records of versions (transactions), both written in the same transaction as the
 * rows. The bookkeeping records which versions have been received from each actor (replica). The
 * version map records where a version's rows are stored.
 *
 * cr-sqlite assigns a new local `db_version` to every change that it merges, which loses the
 * origin's version number. The version map (`__patina_versions`) therefore maps each (actor,
 * version) to its local `db_version` and back. It only contains versions with at least one change
 * that won its merge.
 */
import type Database from "better-sqlite3";
import { assert } from "#base/errors.ts";
import type { BookkeepingChange } from "../../core/bookkeeping/bookkeeping.ts";
import { Bookkeeping } from "../../core/bookkeeping/bookkeeping.ts";
import { actorIdFromBytes, actorIdToBytes } from "../../core/wire/actor-id.ts";
import type {
  ActorBookkeeping,
  ActorId,
  PartialVersion,
  SeqRange,
  VersionRange,
} from "../../types.ts";
import { hideFromPlanner } from "../sql/sql-text.ts";

/** An entry in `__patina_versions`: a replica's transaction (version) that has stored rows. */
export interface VersionRecord {
  /** cr-sqlite's db_version in this database. */
  readonly local: number;
  readonly actorId: ActorId;
  readonly version: number;
  readonly lastSeq: number;
  readonly ts: bigint;
}

/**
 * Reads and writes the record of received versions (bookkeeping) and the index of their rows
 * (version map). All writes must run inside the caller's transaction.
 */
export class Ledger {
  readonly actorId: ActorId;
  readonly bookkeeping: Bookkeeping;
  readonly #ownBytes: Uint8Array;
  readonly #database: Database.Database;
  readonly #ordinalByActor = new Map<ActorId, bigint>();
  readonly #actorByOrdinal = new Map<bigint, ActorId>();
  readonly #statements: Statements;
  /** The latest versions, indexed by their local `db_version` modulo the array's length. */
  readonly #recent = Array.from<RecentVersion | undefined>({ length: RECENT_MAX });
  #lastLocal = 0;
  /** State saved by `begin` so that `undo` can restore it. */
  #lastLocalBefore = 0;
  readonly #sitesAdded: ActorId[] = [];
  /**
   * True if this replica may have lost versions that its peers already have. While set, no new
   * version is allocated, and this actor's versions are accepted from peers like any others.
   */
  needsVersionRecovery = false;
  /** The reason for rejecting local writes to built-in tables, if the host's name belongs to another copy of it. */
  copyReason: string | null = null;
  /**
   * True between `begin` and `save`, while changes to the record of received versions are tracked.
   */
  #isOpen = false;

  constructor(database: Database.Database, actorId: ActorId) {
    this.#database = database;
    this.actorId = actorId;
    this.#ownBytes = actorBytes(actorId);
    this.#statements = prepareStatements(database);
    this.bookkeeping = new Bookkeeping(readBookkeeping(database));
    this.#load();
  }

  /** Highest local `db_version` in use, which is also the current position of the change stream. */
  get lastLocal(): number {
    return this.#lastLocal;
  }

  /** Reverts the in-memory changes made since `begin`. Call this after ROLLBACK. */
  undo(): void {
    if (this.#isOpen) this.bookkeeping.rollback();
    else this.bookkeeping.load(readBookkeeping(this.#database));
    this.#isOpen = false;
    if (this.#lastLocal !== this.#lastLocalBefore) this.#recent.fill(undefined);
    this.#lastLocal = this.#lastLocalBefore;
    for (const actorId of this.#sitesAdded) {
      this.#actorByOrdinal.delete(this.#ordinalByActor.get(actorId) ?? -1n);
      this.#ordinalByActor.delete(actorId);
    }
    this.#sitesAdded.length = 0;
  }

  /** Returns the actor's number (ordinal) in `crsql_site_id`, assigning one if necessary. */
  ensureOrdinal(actorId: ActorId): bigint {
    const known = this.#ordinalByActor.get(actorId);
    if (known !== undefined) return known;
    const bytes = actorBytes(actorId);
    this.#statements.insertSite.run(bytes);
    const ordinal = this.#statements.ordinal.get(bytes);
    assert(typeof ordinal === "bigint", "an inserted site ID must have an ordinal");
    this.#cacheOrdinal(actorId, ordinal);
    this.#sitesAdded.push(actorId);
    return ordinal;
  }

  /**
   * Returns the actor's ordinal in `crsql_site_id`, or undefined if no change from that actor was
   * ever stored.
   */
  ordinalOf(actorId: ActorId): bigint | undefined {
    return this.#ordinalByActor.get(actorId);
  }

  /**
   * Adds a version to the version map (`__patina_versions`). `local` must be higher than every
   * earlier local `db_version`. Returns null for a new version. If the version was already mapped,
   * returns its previous local `db_version`, and the caller must move the rows stored there.
   * `changes` must cover every table in which the version has stored something.
   */
  recordVersion(record: VersionRecord, changes: readonly { table: string }[]): number | null {
    const { local, actorId, version, lastSeq, ts } = record;
    assert(local > this.#lastLocal, "the local db_version must increase");
    const ordinal = this.ensureOrdinal(actorId);
    const numbers = [
      BigInt(local),
      ordinal,
      BigInt(version),
      BigInt(lastSeq),
      BigInt.asIntN(64, ts),
    ];
    const { changes: added } = this.#statements.insertVersion.run(...numbers);
    this.#lastLocal = local;
    if (added > 0) {
      const tables: string[] = [];
      for (const { table } of changes) if (!tables.includes(table)) tables.push(table);
      this.#recent[local % RECENT_MAX] = { record, tables };
      return null;
    }
    const place = [ordinal, BigInt(version)] as const;
    const old = this.#statements.localOf.get(...place);
    this.#statements.moveVersion.run(BigInt(local), ...place);
    return Number(old);
  }

  /** Returns the actor's versions within the range that have stored rows, newest first. */
  versionsIn(actorId: ActorId, range: VersionRange): VersionRecord[] {
    const ordinal = this.ordinalOf(actorId);
    if (ordinal === undefined) return [];
    const rows = this.#statements.versionsIn.all(ordinal, BigInt(range.start), BigInt(range.end));
    return rows.map((row) => this.#toRecord(row));
  }

  /** Returns the timestamps of the actor's first `limit` versions from `from` that have stored rows. */
  timesOf(actorId: ActorId, from: number, limit: number): Pick<VersionRecord, "version" | "ts">[] {
    const ordinal = this.ordinalOf(actorId);
    if (ordinal === undefined) return [];
    return this.#statements.timesOf
      .all(ordinal, BigInt(Math.max(from, 1)), BigInt(limit))
      .map(([version, ts]) => ({ version: Number(version), ts: BigInt.asUintN(64, ts) }));
  }

  /** Returns the version stored at a local `db_version`. */
  versionAt(local: number): VersionRecord | undefined {
    const recent = this.#recentAt(local);
    if (recent !== undefined) return recent.record;
    const row = this.#statements.versionAt.get(BigInt(local));
    return row === undefined ? undefined : this.#toRecord(row);
  }

  /**
   * Returns the tables that may have changed at a local `db_version` above `from` and at most `to`, or
   * null if that is no longer known.
   */
  tablesChangedIn({ from, to }: { from: number; to: number }): ReadonlySet<string> | null {
    const tables = new Set<string>();
    for (let local = from + 1; local <= to; local += 1) {
      const recent = this.#recentAt(local);
      if (recent === undefined) return null;
      for (const table of recent.tables) tables.add(table);
    }
    return tables;
  }

  /** Removes an actor that has no stored changes. */
  forgetActor(actorId: ActorId): void {
    const run = (sql: string): number =>
      this.#database.prepare(sql).run(actorBytes(actorId)).changes;
    this.bookkeeping.forget(actorId);
    run("DELETE FROM __patina_heads WHERE actor_id = ?");
    run("DELETE FROM __corro_seq_bookkeeping WHERE site_id = ?");
    run("DELETE FROM __corro_buffered_changes WHERE site_id = ?");
    run("DELETE FROM __corro_bookkeeping_gaps WHERE actor_id = ?");
    // The highest ordinal stays, so that no ordinal is ever assigned to a second actor.
    const sql =
      "DELETE FROM crsql_site_id WHERE site_id = ? AND ordinal < (SELECT max(ordinal) FROM crsql_site_id)";
    if (run(sql) === 0) return;
    this.#actorByOrdinal.delete(this.#ordinalByActor.get(actorId) ?? -1n);
    this.#ordinalByActor.delete(actorId);
  }

  /** Starts tracking changes to the record of received versions. Call this after BEGIN. */
  begin(): void {
    this.bookkeeping.begin();
    this.#isOpen = true;
    this.#lastLocalBefore = this.#lastLocal;
    this.#sitesAdded.length = 0;
  }

  /**
   * Writes the changes to the record of received versions made since `begin` to the database. Call
   * this before COMMIT.
   */
  save(): void {
    const changes = this.bookkeeping.commit();
    this.#isOpen = false;
    const statements = this.#statements;
    for (const change of changes) {
      const actor = change.actorId === this.actorId ? this.#ownBytes : actorBytes(change.actorId);
      if (change.head !== null) statements.saveHead.run(actor, BigInt(change.head));
      for (const gap of change.gapsDeleted) statements.deleteGap.run(actor, BigInt(gap.start));
      for (const gap of change.gapsInserted) {
        statements.insertGap.run(actor, BigInt(gap.start), BigInt(gap.end));
      }
      for (const partial of change.partials) this.#savePartial(actor, partial);
    }
  }

  #recentAt(local: number): RecentVersion | undefined {
    const recent = this.#recent[local % RECENT_MAX];
    return recent?.record.local === local ? recent : undefined;
  }

  /** Reloads everything from the database, after a rollback that `undo` cannot revert. */
  reload(): void {
    this.bookkeeping.load(readBookkeeping(this.#database));
    this.#load();
  }

  #load(): void {
    const sites = this.#database.prepare<[], { site_id: Uint8Array; ordinal: bigint }>(
      "SELECT site_id, ordinal FROM crsql_site_id",
    );
    for (const row of sites.all()) this.#cacheOrdinal(actorIdFromBytes(row.site_id), row.ordinal);
    const recorded = this.#database
      .prepare("SELECT max(local) FROM __patina_versions")
      .pluck()
      .get();
    const counted = this.#database.prepare("SELECT crsql_db_version()").pluck().get();
    this.#lastLocal = Math.max(Number(recorded ?? 0), Number(counted ?? 0));
  }

  #savePartial(actor: Uint8Array, partial: BookkeepingChange["partials"][number]): void {
    const version = BigInt(partial.version);
    if (partial.isClosed) {
      this.#statements.deleteSeqs.run(actor, version);
      this.#statements.deleteBuffered.run(actor, version);
      return;
    }
    const ts = BigInt.asIntN(64, partial.ts);
    const lastSeq = BigInt(partial.lastSeq);
    for (const seqs of partial.seqsDeleted) {
      this.#statements.deleteSeq.run(actor, version, BigInt(seqs.start));
    }
    for (const { start, end } of partial.seqsInserted) {
      this.#statements.insertSeq.run(actor, version, BigInt(start), BigInt(end), lastSeq, ts);
    }
  }

  #cacheOrdinal(actorId: ActorId, ordinal: bigint): void {
    this.#ordinalByActor.set(actorId, ordinal);
    this.#actorByOrdinal.set(ordinal, actorId);
  }

  #toRecord(row: VersionRow): VersionRecord {
    return {
      local: Number(row.local),
      actorId: this.#actorByOrdinal.get(row.actor) ?? this.actorId,
      version: Number(row.version),
      lastSeq: Number(row.last_seq),
      ts: BigInt.asUintN(64, row.ts),
    };
  }
}

/** Returns the 16 bytes of an actor ID that has already been validated. */
export function actorBytes(actorId: ActorId): Uint8Array {
  const bytes = actorIdToBytes(actorId);
  assert(bytes !== null, "an actor ID must be a UUID");
  return bytes;
}

/** Loads the entire stored record of the versions received from each replica. */
export function readBookkeeping(database: Database.Database): Map<ActorId, ActorBookkeeping> {
  const heads = new Map<ActorId, number>();
  const gaps = new Map<ActorId, VersionRange[]>();
  const partials = new Map<ActorId, Map<number, PartialVersion>>();
  const headRows = database.prepare<[], HeadRow>("SELECT actor_id, head FROM __patina_heads");
  for (const row of headRows.all()) heads.set(actorIdFromBytes(row.actor_id), Number(row.head));
  const gapRows = database.prepare<[], GapRow>(
    'SELECT actor_id, start, "end" FROM __corro_bookkeeping_gaps ORDER BY actor_id, start',
  );
  for (const row of gapRows.all()) {
    const range = { start: Number(row.start), end: Number(row.end) };
    listIn(gaps, actorIdFromBytes(row.actor_id)).push(range);
  }
  const seqRows = database.prepare<[], SeqRow>(
    "SELECT site_id, db_version, start_seq, end_seq, last_seq, ts FROM __corro_seq_bookkeeping" +
      " ORDER BY site_id, db_version, start_seq",
  );
  for (const row of seqRows.all()) {
    const actorId = actorIdFromBytes(row.site_id);
    const versions = partials.get(actorId) ?? new Map<number, PartialVersion>();
    partials.set(actorId, versions);
    const version = Number(row.db_version);
    const seq: SeqRange = { start: Number(row.start_seq), end: Number(row.end_seq) };
    const seqs = [...(versions.get(version)?.seqs ?? []), seq];
    versions.set(version, { seqs, lastSeq: Number(row.last_seq), ts: BigInt.asUintN(64, row.ts) });
  }
  const bookkeeping = new Map<ActorId, ActorBookkeeping>();
  for (const [actorId, head] of heads) {
    const book = {
      head,
      gaps: gaps.get(actorId) ?? [],
      partials: partials.get(actorId) ?? new Map(),
    };
    bookkeeping.set(actorId, book);
  }
  return bookkeeping;
}

function listIn<Item>(lists: Map<ActorId, Item[]>, actorId: ActorId): Item[] {
  const list = lists.get(actorId) ?? [];
  lists.set(actorId, list);
  return list;
}

interface RecentVersion {
  readonly record: VersionRecord;
  readonly tables: readonly string[];
}

/** Number of versions that are cached for the change stream. It exceeds the size of a batch. */
const RECENT_MAX = 512;

interface VersionRow {
  readonly local: bigint;
  readonly actor: bigint;
  readonly version: bigint;
  readonly last_seq: bigint;
  readonly ts: bigint;
}

interface HeadRow {
  readonly actor_id: Uint8Array;
  readonly head: bigint;
}

interface GapRow {
  readonly actor_id: Uint8Array;
  readonly start: bigint;
  readonly end: bigint;
}

interface SeqRow {
  readonly site_id: Uint8Array;
  readonly db_version: bigint;
  readonly start_seq: bigint;
  readonly end_seq: bigint;
  readonly last_seq: bigint;
  readonly ts: bigint;
}

type Statements = ReturnType<typeof prepareStatements>;

function prepareStatements(database: Database.Database) {
  const columns = "local, actor, version, last_seq, ts";
  return {
    insertSite: database.prepare("INSERT OR IGNORE INTO crsql_site_id (site_id) VALUES (?)"),
    ordinal: database.prepare("SELECT ordinal FROM crsql_site_id WHERE site_id = ?").pluck(),
    insertVersion: database.prepare(
      `INSERT INTO __patina_versions (${columns}) VALUES (?, ?, ?, ?, ?)` +
        " ON CONFLICT (actor, version) DO NOTHING",
    ),
    localOf: database
      .prepare<[bigint, bigint], bigint>(
        "SELECT local FROM __patina_versions WHERE actor = ? AND version = ?",
      )
      .pluck(),
    moveVersion: database.prepare(
      "UPDATE __patina_versions SET local = ? WHERE actor = ? AND version = ?",
    ),
    versionsIn: database.prepare<[bigint, bigint, bigint], VersionRow>(
      `SELECT ${columns} FROM __patina_versions WHERE actor = ${hideFromPlanner("?")}` +
        ` AND version BETWEEN ${hideFromPlanner("?")} AND ${hideFromPlanner("?")} ORDER BY version DESC`,
    ),
    timesOf: database
      .prepare<[bigint, bigint, bigint], [bigint, bigint]>(
        "SELECT version, ts FROM __patina_versions WHERE actor = ? AND version >= ? ORDER BY version LIMIT ?",
      )
      .raw(),
    versionAt: database.prepare<[bigint], VersionRow>(
      `SELECT ${columns} FROM __patina_versions WHERE local = ?`,
    ),
    saveHead: database.prepare(
      "INSERT INTO __patina_heads (actor_id, head) VALUES (?, ?)" +
        " ON CONFLICT (actor_id) DO UPDATE SET head = excluded.head",
    ),
    deleteGap: database.prepare(
      "DELETE FROM __corro_bookkeeping_gaps WHERE actor_id = ? AND start = ?",
    ),
    insertGap: database.prepare(
      'INSERT INTO __corro_bookkeeping_gaps (actor_id, start, "end") VALUES (?, ?, ?)',
    ),
    deleteSeqs: database.prepare(
      "DELETE FROM __corro_seq_bookkeeping WHERE site_id = ? AND db_version = ?",
    ),
    deleteSeq: database.prepare(
      "DELETE FROM __corro_seq_bookkeeping WHERE site_id = ? AND db_version = ? AND start_seq = ?",
    ),
    insertSeq: database.prepare("INSERT INTO __corro_seq_bookkeeping VALUES (?, ?, ?, ?, ?, ?)"),
    deleteBuffered: database.prepare(
      "DELETE FROM __corro_buffered_changes WHERE site_id = ? AND db_version = ?",
    ),
  };
}
