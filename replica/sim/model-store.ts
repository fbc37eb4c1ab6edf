/**
 * An in-memory `ChangeStore`. It updates the model's rows, the buffer of partial versions and the
 * version bookkeeping atomically. Its operations are synchronous. The simulator decides when each
 * one runs, when its result is delivered, and whether the replica crashes in between.
 *
 * As with `synchronous = NORMAL`, transactions are durable only after the next `sync`. Until then,
 * a power failure may lose any suffix of them.
 */
import { Bookkeeping, isComplete } from "../core/bookkeeping/bookkeeping.ts";
import {
  Collector,
  type CollectorReply,
  type CollectorRequest,
  type CollectorView,
} from "../core/collection/collector.ts";
import { NEEDS_SYNC } from "../core/collection/merge-filter.ts";
import { REPUBLISHED_TS_MARK } from "../core/collection/repair-rules.ts";
import { chunkVersion } from "../core/wire/chunker.ts";
import {
  SENTINEL,
  type ActorBookkeeping,
  type ActorId,
  type ApplyOutcome,
  type Changeset,
  type ColumnChange,
  type FullChangeset,
  type LocalCommit,
  type PartialVersion,
  type ReadVersionsRequest,
  type SeqRange,
  type VersionRange,
} from "../types.ts";
import { assert } from "#base/errors.ts";
import { RangeSet } from "#base/range-set.ts";
import { ModelCollection } from "./model-collection.ts";
import { ModelRows, rowKey } from "./model-rows.ts";
import { StoredBookkeeping } from "./stored-bookkeeping.ts";

/** One write of a local transaction. If `columns` is null, it deletes the row. */
export interface ModelWrite {
  readonly table: string;
  readonly pk: Uint8Array;
  readonly columns: Readonly<Record<string, string>> | null;
  /** If true, the write does not create a missing row. */
  readonly isUpdate?: boolean;
}

/** The contents of a replica's disk. */
export class ModelStore {
  readonly actorId: ActorId;
  /** Identifies the database's history. It changes after a power failure. */
  readonly databaseId: string;
  readonly rows = new ModelRows();
  readonly #bookkeeping = new Bookkeeping();
  readonly #storedBookkeeping = new StoredBookkeeping();
  /** Timestamp of each merged version. */
  readonly #tsByVersion = new Map<string, bigint>();
  /** Buffered changes of partial versions. */
  readonly #buffers = new Map<string, ColumnChange[]>();
  readonly #chunkBytes: number;
  /** Every transaction so far, for replay on an empty store. */
  readonly #journal: Transaction[] = [];
  #syncedTransactions = 0;
  /** True if any unsynced transaction is a local commit. */
  #hasUnsyncedOwn = false;
  /**
   * True if local versions that peers have may have been lost. No version is assigned until
   * `settleOwnVersions`.
   */
  #isRecovering = false;
  #hasLostPower = false;
  readonly #collection = new ModelCollection({
    actorId: () => this.actorId,
    rows: this.rows,
    bookkeeping: this.#bookkeeping,
    stored: this.#storedBookkeeping,
    tsOf: ({ actorId, version }) => this.#tsByVersion.get(versionKey(actorId, version)) ?? 0n,
    discardBuffer: ({ actorId, version }) => this.#buffers.delete(versionKey(actorId, version)),
  });
  /** Null unless the replica runs with tombstone collection. */
  #collector: Collector | null = null;

  /** Local transactions are split into chunks of about `chunkBytes`. */
  constructor(actorId: ActorId, chunkBytes: number, databaseId = actorId) {
    this.actorId = actorId;
    this.databaseId = databaseId;
    this.#chunkBytes = chunkBytes;
  }

  /** The version bookkeeping. Callers must not modify it. */
  get bookkeeping(): Bookkeeping {
    return this.#bookkeeping;
  }

  /** Returns the version bookkeeping as a restart would load it. */
  loadBookkeeping(): Map<ActorId, ActorBookkeeping> {
    return this.#storedBookkeeping.load();
  }

  get isRecovering(): boolean {
    return this.#isRecovering;
  }

  /** True if this store has ever lost power. */
  get hasLostPower(): boolean {
    return this.#hasLostPower;
  }

  /** Number of transactions that a power failure could lose. */
  get unsynced(): number {
    return this.#journal.length - this.#syncedTransactions;
  }

  /** Makes all transactions durable, like an fsync. */
  sync(): void {
    this.#syncedTransactions = this.#journal.length;
    this.#hasUnsyncedOwn = false;
  }

  /**
   * Returns the store after a power failure that loses the last `lost` transactions. It must then
   * recover its own versions.
   */
  afterPowerLoss(lost: number): ModelStore {
    assert(lost <= this.unsynced, "synced transactions survive a power failure");
    const store = new ModelStore(this.actorId, this.#chunkBytes, `${this.databaseId}'`);
    for (const again of this.#journal.slice(0, this.#journal.length - lost)) again(store);
    store.#startRecovery();
    store.sync();
    return store;
  }

  /** Loads the state of tombstone collection, as opening the database does. */
  openCollector(): CollectorView {
    this.#journal.push((store) => void store.openCollector());
    this.#collector = new Collector(this.#collection);
    return this.#collector.view;
  }

  collect(request: CollectorRequest): CollectorReply {
    assert(this.#collector !== null, "the collector has been opened");
    this.#journal.push((store) => void store.collect(request));
    return this.#collector.run(request);
  }

  /** Finishes recovery after the peers were queried. Local versions continue after `head`. */
  settleOwnVersions(head: number): void {
    this.#journal.push((store) => store.settleOwnVersions(head));
    this.#isRecovering = false;
    if (head <= this.#bookkeeping.head(this.actorId)) return;
    this.#storedBookkeeping.store(this.#bookkeeping.recordHead(this.actorId, head));
  }

  /** Commits a transaction. Returns null, and uses no version, if it changes nothing. */
  transact(writes: readonly ModelWrite[], ts: bigint): LocalCommit | null {
    assert(!this.#isRecovering, "no write happens while local versions are being recovered");
    this.#journal.push((store) => void store.transact(writes, ts));
    return this.#commit(this.#changesOfWrites(writes), ts);
  }

  /** Merges local changes as the next version. */
  #commit(changes: Iterable<Omit<ColumnChange, "seq">>, ts: bigint): LocalCommit | null {
    const version = this.#bookkeeping.head(this.actorId) + 1;
    const writer = { actorId: this.actorId, version };
    let seq = 0;
    for (const change of changes) if (this.rows.merge({ ...change, seq }, writer)) seq += 1;
    if (seq === 0) return null;
    this.#hasUnsyncedOwn = true;
    return this.#record(version, seq - 1, ts);
  }

  /**
   * Returns a copy of the store under a new actor ID, and the commit that republishes its own
   * changes. As in the database, they keep their column versions.
   */
  renewed(actorId: ActorId, ts: bigint): { store: ModelStore; commit: LocalCommit | null } {
    const store = this.restoredAs(actorId);
    const commit = store.#takeOver(this.actorId, ((ts >> 32n) << 32n) | REPUBLISHED_TS_MARK);
    store.sync();
    return { store, commit };
  }

  /** Returns a copy of the store under another actor ID, as a restore creates it. */
  restoredAs(actorId: ActorId): ModelStore {
    const store = new ModelStore(actorId, this.#chunkBytes, `${this.databaseId}*`);
    for (const known of this.#bookkeeping.actors()) {
      const need = {
        kind: "full",
        versions: { start: 1, end: this.#bookkeeping.head(known) },
      } as const;
      store.apply(this.readVersions({ actorId: known, need, chunkBytes: this.#chunkBytes }));
    }
    store.#inherit(this.#collection.afterRenewal());
    return store;
  }

  /**
   * Returns the store migrated to the next generation. It keeps the remaining changes of every
   * complete version, except those purged by `horizon`, which maps row keys to causal lengths.
   */
  collected(horizon: ReadonlyMap<string, number>): ModelStore {
    const store = new ModelStore(this.actorId, this.#chunkBytes, `${this.databaseId}+`);
    // Recovery mode lets the new store accept this actor's own versions.
    store.#startRecovery();
    for (const actorId of this.#bookkeeping.actors()) {
      for (let version = 1; version <= this.#bookkeeping.head(actorId); version += 1) {
        if (!this.#bookkeeping.contains(actorId, { start: version, end: version })) continue;
        const changes = this.rows
          .changesOf({ actorId, version })
          .filter((change) => change.cl > (horizon.get(rowKey(change)) ?? 0));
        store.apply([this.#wholeOf({ actorId, version, changes })]);
      }
    }
    store.settleOwnVersions(this.#bookkeeping.head(this.actorId));
    store.sync();
    return store;
  }

  #wholeOf(left: { actorId: ActorId; version: number; changes: ColumnChange[] }): Changeset {
    const { actorId, version, changes } = left;
    const lastSeq = changes.at(-1)?.seq;
    if (lastSeq === undefined) return emptyOf(actorId, { start: version, end: version });
    const ts = this.#tsByVersion.get(versionKey(actorId, version)) ?? 0n;
    return { kind: "full", ...left, seqs: { start: 0, end: lastSeq }, lastSeq, ts };
  }

  #inherit(state: ReturnType<ModelCollection["afterRenewal"]>): void {
    this.#journal.push((store) => store.#inherit(state));
    this.#collection.inherit(state);
  }

  #takeOver(former: ActorId, ts: bigint): LocalCommit | null {
    this.#journal.push((store) => void store.#takeOver(former, ts));
    const writer = { actorId: this.actorId, version: 1 };
    let seq = 0;
    for (let version = 1; version <= this.#bookkeeping.head(former); version += 1) {
      for (const change of this.rows.changesOf({ actorId: former, version })) {
        assert(
          this.rows.merge({ ...change, seq }, writer),
          "the greater actor ID wins between equal values",
        );
        seq += 1;
      }
    }
    return seq === 0 ? null : this.#record(writer.version, seq - 1, ts);
  }

  #record(version: number, lastSeq: number, ts: bigint): LocalCommit {
    const writer = { actorId: this.actorId, version };
    this.rows.endVersion(writer);
    const changes = this.rows.changesOf(writer);
    this.#tsByVersion.set(versionKey(this.actorId, version), ts);
    this.#storedBookkeeping.store(
      this.#bookkeeping.recordComplete(this.actorId, { start: version, end: version }),
    );
    const chunkBytesMax = this.#chunkBytes;
    const changesets = chunkVersion({ ...writer, changes, lastSeq, ts, chunkBytesMax });
    return { version, lastSeq, ts, changesets };
  }

  /** Applies a batch as one transaction. `isSynced` is false if it arrived by broadcast. */
  apply(changesets: readonly Changeset[], isSynced = true): ApplyOutcome[] {
    this.#journal.push((store) => void store.apply(changesets, isSynced));
    this.#bookkeeping.begin();
    const outcomes = changesets.map((changeset) => this.#applyOne(changeset, isSynced));
    for (const change of this.#bookkeeping.commit()) this.#storedBookkeeping.store(change);
    return outcomes;
  }

  /**
   * Reads versions for a sync response, newest first and empty ranges last. Local commits are made
   * durable first.
   */
  readVersions(request: ReadVersionsRequest): Changeset[] {
    if (this.#hasUnsyncedOwn) this.sync();
    const { actorId, need } = request;
    if (need.kind === "partial") return this.#readOne(request, need.version, need.seqs);
    const found: Changeset[] = [];
    const empty = new RangeSet();
    const end = Math.min(need.versions.end, this.#bookkeeping.head(actorId));
    for (let version = end; version >= Math.max(1, need.versions.start); version -= 1) {
      for (const changeset of this.#readOne(request, version, null)) {
        if (changeset.kind === "empty") empty.insert(changeset.versions);
        else found.push(changeset);
      }
    }
    for (const versions of empty) found.push(emptyOf(actorId, versions));
    return found;
  }

  /** Yields each write's changes only after those of the previous write have been merged. */
  *#changesOfWrites(writes: readonly ModelWrite[]): Iterable<Omit<ColumnChange, "seq">> {
    for (const write of writes) yield* this.#changesFor(write);
  }

  #changesFor(write: ModelWrite): Omit<ColumnChange, "seq">[] {
    const { table, pk, columns } = write;
    const present = this.rows.causalLength(table, pk);
    const isLive = present % 2 === 1;
    const base = { table, pk };
    if (columns === null) {
      if (!isLive) return [];
      const cl = present + 1;
      return [{ ...base, cid: SENTINEL, val: null, colVersion: cl, cl }];
    }
    if (!isLive && write.isUpdate === true) return [];
    const cl = isLive ? present : Math.max(present, this.#collection.insertFloor) + 1;
    const changes: Omit<ColumnChange, "seq">[] = [];
    if (!isLive) {
      changes.push({ ...base, cid: SENTINEL, val: null, colVersion: cl, cl });
    }
    for (const [cid, val] of Object.entries(columns)) {
      // As with cr-sqlite's triggers, writing the same value is not a change.
      if (isLive && this.rows.columnValue({ ...base, cid }) === val) continue;
      const known = isLive ? this.rows.columnVersion({ ...base, cid }) : 0;
      changes.push({ ...base, cid, val, colVersion: known + 1, cl });
    }
    return changes;
  }

  #applyOne(changeset: Changeset, isSynced: boolean): ApplyOutcome {
    const classification = this.#bookkeeping.classify(changeset);
    if (classification === "invalid") return { kind: "refused", changeset, reason: "invalid" };
    if (classification === "known") return { kind: "known", changeset };
    const { actorId } = changeset;
    if (actorId === this.actorId && !this.#mayTakeOwn(changeset)) {
      return { kind: "refused", changeset, reason: "our own" };
    }
    if (changeset.kind === "empty") {
      const change = this.#bookkeeping.recordEmpty(actorId, changeset.versions);
      for (const { version } of change.partials) this.#buffers.delete(versionKey(actorId, version));
      return { kind: "applied", changeset, rowsChanged: 0 };
    }
    const mergeFilter = this.#collector?.mergeFilter;
    if (!isSynced && mergeFilter?.admits(changeset.changes) === false) {
      return { kind: "refused", changeset, reason: NEEDS_SYNC };
    }
    const { version } = changeset;
    const key = versionKey(actorId, version);
    const buffered = this.#buffers.get(key) ?? [];
    if (classification === "partial") {
      this.#buffers.set(key, [...buffered, ...newIn(changeset, buffered)]);
      this.#bookkeeping.recordPartial(changeset);
      return { kind: "buffered", changeset };
    }
    const changes = isComplete(changeset)
      ? changeset.changes
      : [...buffered, ...newIn(changeset, buffered)].sort((one, other) => one.seq - other.seq);
    let rowsChanged = 0;
    for (const change of mergeFilter?.prepare(changeset, changes) ?? changes) {
      if (this.rows.merge(change, { actorId, version })) rowsChanged += 1;
    }
    this.rows.endVersion({ actorId, version });
    this.#buffers.delete(key);
    this.#tsByVersion.set(key, changeset.ts);
    this.#bookkeeping.recordComplete(actorId, { start: version, end: version });
    return { kind: "applied", changeset, rowsChanged };
  }

  #startRecovery(): void {
    this.#journal.push((store) => store.#startRecovery());
    this.#isRecovering = true;
    this.#hasLostPower = true;
  }

  /**
   * As in the database, this actor's own versions are accepted only during recovery or to fill a
   * gap.
   */
  #mayTakeOwn(changeset: Changeset): boolean {
    const last = changeset.kind === "full" ? changeset.version : changeset.versions.end;
    return this.#isRecovering || last <= this.#bookkeeping.head(this.actorId);
  }

  #readOne(
    request: ReadVersionsRequest,
    version: number,
    asked: readonly SeqRange[] | null,
  ): Changeset[] {
    const { actorId, chunkBytes } = request;
    const partial = this.#bookkeeping.partial(actorId, version);
    const key = versionKey(actorId, version);
    if (partial !== undefined) return this.#readBuffer({ request, version, asked, partial });
    const versions = { start: version, end: version };
    if (!this.#bookkeeping.contains(actorId, versions)) return [];
    const changes = this.rows.changesOf({ actorId, version });
    const lastSeq = changes.at(-1)?.seq;
    if (lastSeq === undefined) return [emptyOf(actorId, versions)];
    const ts = this.#tsByVersion.get(key) ?? 0n;
    const base = { actorId, version, lastSeq, ts, chunkBytesMax: chunkBytes };
    const ranges = asked ?? [{ start: 0, end: lastSeq }];
    return ranges.flatMap((seqs) =>
      chunkVersion({ ...base, seqs, changes: within(changes, seqs) }),
    );
  }

  #readBuffer(of: {
    request: ReadVersionsRequest;
    version: number;
    asked: readonly SeqRange[] | null;
    partial: PartialVersion;
  }): FullChangeset[] {
    const { request, version, partial } = of;
    const { actorId, chunkBytes } = request;
    const buffered = this.#buffers.get(versionKey(actorId, version)) ?? [];
    const changes = buffered.toSorted((one, other) => one.seq - other.seq);
    const { lastSeq, ts } = partial;
    const base = { actorId, version, lastSeq, ts, chunkBytesMax: chunkBytes };
    const held = RangeSet.from(partial.seqs);
    const ranges = of.asked === null ? held : held.intersect(RangeSet.from(of.asked));
    return [...ranges].flatMap((seqs) =>
      chunkVersion({ ...base, seqs, changes: within(changes, seqs) }),
    );
  }
}

/** Replays a transaction on another store. */
type Transaction = (store: ModelStore) => void;

/** Returns the changes of a chunk whose seqs are not buffered yet. The first copy of a seq wins. */
function newIn(chunk: FullChangeset, buffered: readonly ColumnChange[]): ColumnChange[] {
  const known = new Set(buffered.map((change) => change.seq));
  return chunk.changes.filter((change) => !known.has(change.seq));
}

function within(changes: readonly ColumnChange[], seqs: SeqRange): ColumnChange[] {
  return changes.filter((change) => change.seq >= seqs.start && change.seq <= seqs.end);
}

function emptyOf(actorId: ActorId, versions: VersionRange): Changeset {
  return { kind: "empty", actorId, versions, ts: null };
}

function versionKey(actorId: ActorId, version: number): string {
  return `${actorId} ${version}`;
}
