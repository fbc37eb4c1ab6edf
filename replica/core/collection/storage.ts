/**
 * The operations that tombstone collection needs from a store. SQLite and the simulator's model both
 * implement them, so that every decision is made by the same code (`collector.ts`).
 */
import type { ActorId, ColumnChange } from "../../types.ts";
import type { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import type { VersionName } from "../quarantine.ts";
import type { RowRange } from "./audit-messages.ts";
import type { VersionTime } from "./messages.ts";

export type RowName = Pick<ColumnChange, "table" | "pk">;

/** A row's causal length, and the version that wrote it if the row is deleted. */
export interface RowState extends VersionName {
  readonly cl: number;
}

export interface TimedVersion extends VersionName {
  readonly ts: bigint;
}

/** A live row, with the versions that wrote what is left of it. */
export interface StoredRow extends RowName {
  readonly cl: number;
  readonly writes: readonly StoredWrite[];
}

/** A live row and the causal length that it gets. */
export interface RowRewrite extends RowName {
  readonly cl: number;
}

export interface StoredWrite extends VersionName {
  /**
   * `insert` is the sentinel that the row's insert wrote, and `first` is a column's first value.
   * Neither applies to a write that was `republished` under a new actor ID.
   */
  readonly kind: "insert" | "first" | "republished" | "other";
}

/** The procedure that removes a row. */
export type RemovalCause = "repair" | "audit";

/** A position in a scan of all tables. */
export interface ScanCursor {
  readonly table: string;
  readonly key: number;
}

/** The first rows of a range, in key order. */
export interface RowHashes {
  /** A 32-bit hash of each row's key and values. */
  readonly hashes: readonly number[];
  /** Whether these are all rows of the range. */
  readonly isComplete: boolean;
  /** Returns the keys of the rows from an index on. Call it before any row changes. */
  readonly keysFrom: (start: number) => Uint8Array[];
}

export interface PurgeRule {
  /** Tombstones that were stored after this change stream position must be retained. */
  readonly position: number;
  readonly isCollectible: (tombstone: RowState) => boolean;
}

export interface CollectionStorage {
  readonly actorId: ActorId;
  readonly bookkeeping: Bookkeeping;
  /** The current position of the change stream. */
  readonly position: number;
  /** Runs `work` atomically. All writes except `setInsertFloor` happen inside it. */
  transaction<Result>(work: () => Result): Result;
  load(name: string): string | null;
  save(name: string, value: string): void;
  /** Makes local inserts use a causal length above `cl`. */
  setInsertFloor(cl: number): void;
  /** Returns the versions that are recorded as received, but of which changes were discarded. */
  truncatedVersions(): readonly VersionName[];
  /** Marks a version as missing, and discards its buffered chunks. */
  reopen(version: VersionName): void;
  /** Discards the deferred values of rows below `cl`, and returns their versions. */
  discardDeferred(cl: number): readonly VersionName[];
  /** Returns a row's state. Its causal length is 0 if there is neither a row nor a tombstone. */
  stateOf(row: RowName): RowState;
  /** Returns a page of the live rows that are below the causal length `cl`. */
  liveRows(cursor: ScanCursor | null, cl: number): { rows: StoredRow[]; next: ScanCursor | null };
  /** Returns the writes of a live row. */
  writesOf(row: RowName): readonly StoredWrite[];
  /** Returns a 32-bit hash of the names, column versions and values of a live row's written columns. */
  checksumOf(row: RowName): number;
  /** Returns the table that follows `name`, or the first table. Returns null after the last. */
  tableAfter(name: string | null): string | null;
  /** Returns a table's replicated columns outside the key, or null if it does not exist. */
  columnsOf(table: string): readonly string[] | null;
  /** Hashes at most `limit` rows, or fewer large ones. Returns null if a key does not fit the table. */
  hashRows(range: RowRange, limit: number): RowHashes | null;
  /** Returns a 32-bit hash of those of a row's `columns` that a version has written, or 0 without a row. */
  hashValues(row: RowName, columns: readonly string[]): number;
  /** Whether any changes are waiting for a schema update. */
  hasDeferred(): boolean;
  /**
   * Replaces live rows with tombstones of version 0, which are not replicated. Change stream readers
   * see a delete. The real tombstone replaces them, and the causal length 0 loses every merge.
   * SQLite saves a copy of each row.
   */
  drop(rows: readonly RowRewrite[], cause: RemovalCause): void;
  /** Removes the tombstone of a row that is about to be merged. */
  eraseTombstone(row: RowName): void;
  /** Called with the changes of another replica's version just before they are merged. */
  beforeMerge?(version: TimedVersion, changes: readonly RowName[]): void;
  /** Returns the timestamps of an actor's next versions that have stored rows, starting at `from`. */
  timesOf(actorId: ActorId, from: number): VersionTime[];
  /** Removes one slice of the collectible tombstones and of the records that `drop` has left. */
  purge(cursor: ScanCursor | null, rule: PurgeRule): { purged: number; next: ScanCursor | null };
  /** Whether any stored row or tombstone was written by the actor. */
  hasWritesOf(actorId: ActorId): boolean;
  /** Returns this replica's former actor IDs whose writes it has republished. */
  formerActors(): ActorId[];
  /** Removes all records of an actor that has no writes. */
  forgetActor(actorId: ActorId): void;
}
