/**
 * Merges a new host's database into a snapshot, with the result that ordinary sync would have had.
 *
 * Merges are commutative, so the small database can be merged into the large one. Only the record of early
 * writes depends on the order: it must see the cluster's changes to a row before they replace the host's
 * values. It therefore receives those changes first.
 */
import type Database from "better-sqlite3";
import { bytesToText } from "#base/bytes/byte-text.ts";
import { isLive } from "../../core/collection/causal-length.ts";
import { loadUnsent, saveUnsent } from "../../core/collection/collection-state.ts";
import { hasVersion, isBelowFloor, isCollectible } from "../../core/collection/horizon.ts";
import type { RowName } from "../../core/collection/storage.ts";
import { addUnsent } from "../../core/collection/unsent-writes.ts";
import type { VersionName } from "../../core/quarantine.ts";
import { packKey, unpackKey } from "../../core/wire/packed-key.ts";
import { CHUNK_BYTES_DEFAULT } from "../../core/wire/chunker.ts";
import type { ActorId, Changeset, SqlValue } from "../../types.ts";
import { columnList, readCrrTables, type CrrTable } from "../crsqlite/crr-tables.ts";
import { keyRangesOf } from "../history/early-objects.ts";
import type { ApplyJob } from "../merge/apply.ts";
import { quoteName } from "../sql/sql-text.ts";
import type { Store } from "../store.ts";

export interface MergeParts {
  /** A working copy of the host's database, whose record of early writes is updated. */
  readonly own: Store;
  readonly snapshot: Store;
  /** The last local version that peers may have received. */
  readonly sharedHead: number;
  readonly progressed: () => void;
}

/** Throws if the result could differ from that of sync. Both databases must then be discarded. */
export function mergeIntoSnapshot(parts: MergeParts): void {
  const { own, snapshot } = parts;
  checkOwnVersions(parts);
  const rows = ownRows(parts);
  for (const row of rows) checkNotCollected(row, parts);
  showOlderChanges(rows, parts);
  // The applier accepts this replica's own versions only during a recovery.
  snapshot.ledger.needsVersionRecovery = true;
  apply(lackingChangesets(own.actorId, parts), { ...parts, isOwn: true });
  for (const actorId of own.ledger.bookkeeping.actors()) {
    if (actorId !== own.actorId)
      apply(lackingChangesets(actorId, parts), { ...parts, isOwn: false });
  }
  const storage = snapshot.collectionStorage;
  const { forgottenEpoch } = snapshot.collector.horizon;
  const unsent = addUnsent(loadUnsent(storage), loadUnsent(own.collectionStorage), forgottenEpoch);
  saveUnsent(storage, unsent);
  // This host may have met a member that keeps collection from starting by itself.
  const { mode } = own.collector.view;
  if (mode !== "new" && snapshot.collector.view.mode === "new") snapshot.collector.setMode(mode);
}

function checkOwnVersions({ own, snapshot, sharedHead, progressed }: MergeParts): void {
  const { actorId } = own;
  const head = snapshot.ledger.bookkeeping.head(actorId);
  const isReused = (): boolean =>
    snapshot.ledger.versionsIn(actorId, { start: 1, end: head }).some(({ version, ts }) => {
      progressed();
      const [mine] = own.ledger.versionsIn(actorId, { start: version, end: version });
      return mine !== undefined && mine.ts !== ts;
    });
  if (head > sharedHead || isReused())
    throw new Error("it has transactions with this replica's ID that this database did not write");
  if (snapshot.collectionStorage.truncatedVersions().some((one) => one.actorId === actorId))
    throw new Error("its source could not merge all of this host's writes");
  // The tombstones of those versions may have been purged here, so they cannot be merged again.
  const collected = own.collector.horizon.writers.get(actorId)?.versions ?? [];
  if (!collected.every((range) => snapshot.ledger.bookkeeping.contains(actorId, range)))
    throw new Error("it lacks writes of this host that are older than the tombstone retention");
}

/** Returns the rows that this host has written. */
function ownRows({ own, progressed }: MergeParts): RowName[] {
  const rows = new Map<string, RowName>();
  const head = own.ledger.bookkeeping.head(own.actorId);
  for (let version = 1; version <= head; version += 1) {
    for (const changeset of read(own, { actorId: own.actorId, version })) {
      if (changeset.kind !== "full") continue;
      for (const { table, pk } of changeset.changes)
        rows.set(`${table} ${bytesToText(pk)}`, { table, pk });
    }
    progressed();
  }
  return [...rows.values()];
}

/** Throws if merging a row could bring back one whose tombstone the snapshot's source has collected. */
function checkNotCollected(row: RowName, { own, snapshot, progressed }: MergeParts): void {
  progressed();
  const { horizon } = snapshot.collector;
  const { cl } = own.collectionStorage.stateOf(row);
  if (!isLive(cl) || !isBelowFloor(horizon, cl)) return;
  const theirs = snapshot.collectionStorage.stateOf(row);
  if (isLive(theirs.cl) || (theirs.cl > 0 && !isCollectible(horizon, theirs))) return;
  const writes = own.collectionStorage.writesOf(row);
  const unsent = writes.filter((one) => one.actorId === own.actorId && !contains(snapshot, one));
  if (unsent.length > 0 && unsent.length < writes.length)
    throw new Error("this host has updated a row that the cluster may have deleted");
}

/** Passes the snapshot's changes to the rows and objects that this host has written to `EarlyWrites`. */
function showOlderChanges(rows: readonly RowName[], parts: MergeParts): void {
  const { own, snapshot, progressed } = parts;
  const database = snapshot.connection;
  const finders = new Map(
    [...readCrrTables(database)].map(([name, table]) => [name, prepareFinder(database, table)]),
  );
  const found: { readonly local: number; readonly row: RowName }[] = [];
  const add = (table: string, matches: readonly SqlValue[][] = []): void => {
    for (const [local, ...key] of matches)
      found.push({ local: Number(local), row: { table, pk: packKey(key) } });
    progressed();
  };
  for (const { table, pk } of rows) {
    const key = unpackKey(pk);
    if (key.ok) add(table, finders.get(table)?.byKey.all(...key.value));
  }
  for (const [kind, id] of own.select("SELECT kind, id FROM __patina_early_objects", [])) {
    for (const { table, first, last } of keyRangesOf(String(kind), String(id)))
      add(table, finders.get(table)?.byFirstColumn.all(first, last));
  }
  own.connection.transaction(() => {
    for (const { local, row } of found.toSorted((one, other) => one.local - other.local)) {
      const version = snapshot.ledger.versionAt(local);
      if (version === undefined) continue;
      const isMerged =
        version.actorId === own.actorId || (version.version > 0 && contains(own, version));
      if (!isMerged) own.early.beforeChange(version, [row]);
      progressed();
    }
  })();
}

/** Prepares queries for each local `db_version` that has written a row, followed by the row's key. */
function prepareFinder(database: Database.Database, table: CrrTable) {
  const [keys, clock] = [`${table.name}__crsql_pks`, `${table.name}__crsql_clock`].map(quoteName);
  const columns = table.keys.map(({ name }) => `p.${quoteName(name)}`);
  const where = (condition: string) =>
    database
      .prepare<SqlValue[], SqlValue[]>(
        `SELECT DISTINCT c.db_version, ${columnList(table.keys, "p")} FROM ${keys} p` +
          ` CROSS JOIN ${clock} c ON c.key = p.__crsql_key WHERE ${condition}`,
      )
      .raw();
  return {
    byKey: where(columns.map((column) => `${column} = ?`).join(" AND ")),
    byFirstColumn: where(`${columns[0]} BETWEEN ? AND ?`),
  };
}

/**
 * Yields an actor's versions that only the host's database has. Another actor's version is omitted if it is
 * empty or within the horizon, because it may have lost a tombstone that the snapshot needs.
 */
function* lackingChangesets(actorId: ActorId, { own, snapshot }: MergeParts): Generator<Changeset> {
  const head = own.ledger.bookkeeping.head(actorId);
  const versions =
    actorId === own.actorId
      ? Array.from({ length: head }, (_, at) => ({ actorId, version: at + 1 }))
      : own.ledger
          .versionsIn(actorId, { start: 1, end: head })
          .filter((one) => !hasVersion(own.collector.horizon, one))
          .toReversed();
  for (const version of versions) {
    if (contains(snapshot, version)) continue;
    yield* read(own, version).filter(({ kind }) => kind === "full" || actorId === own.actorId);
  }
}

/** Other actors' changes are checked like broadcasts, and sync fetches those that are rejected. */
function apply(
  changesets: Generator<Changeset>,
  { snapshot, isOwn }: MergeParts & { readonly isOwn: boolean },
): void {
  const merge = (batch: readonly Changeset[]): void => {
    const job: ApplyJob = { changesets: batch, outcomes: [], isSynced: isOwn };
    while (job.outcomes.length < batch.length) snapshot.applySlice(job, Infinity);
    const rejected = job.outcomes.find(({ kind }) => kind === "refused");
    if (isOwn && rejected !== undefined)
      throw new Error(`a write of this host cannot be merged into it: ${rejected.reason}`);
  };
  const batch: Changeset[] = [];
  for (const changeset of changesets) {
    if (batch.push(changeset) === BATCH_CHANGESETS) merge(batch.splice(0));
  }
  merge(batch);
}

function read(store: Store, { actorId, version }: VersionName): Changeset[] {
  const need = { kind: "full", versions: { start: version, end: version } } as const;
  return store.server.read({ actorId, need, chunkBytes: CHUNK_BYTES_DEFAULT });
}

function contains(store: Store, { actorId, version }: VersionName): boolean {
  return store.ledger.bookkeeping.contains(actorId, { start: version, end: version });
}

/** The size that sync uses. */
const BATCH_CHANGESETS = 1_000;
