/** The storage of tombstone collection for the simulator's model of a store. */
import type { Bookkeeping } from "../core/bookkeeping/bookkeeping.ts";
import type { RowRange } from "../core/collection/audit-messages.ts";
import { isLive } from "../core/collection/causal-length.ts";
import type { VersionTime } from "../core/collection/messages.ts";
import { REPUBLISHED_TS_MARK } from "../core/collection/repair-rules.ts";
import type {
  CollectionStorage,
  PurgeRule,
  RowHashes,
  RowName,
  RowRewrite,
  RowState,
  ScanCursor,
  StoredRow,
  StoredWrite,
} from "../core/collection/storage.ts";
import type { VersionName } from "../core/quarantine.ts";
import { SENTINEL, type ActorId, type ColumnChange } from "../types.ts";
import { type ModelRows, type ScannedRow } from "./model-rows.ts";
import type { StoredBookkeeping } from "./stored-bookkeeping.ts";

/** The parts of a `ModelStore` that collection works on. */
interface ModelParts {
  readonly actorId: () => ActorId;
  readonly rows: ModelRows;
  readonly bookkeeping: Bookkeeping;
  readonly stored: StoredBookkeeping;
  readonly tsOf: (version: VersionName) => bigint;
  readonly discardBuffer: (version: VersionName) => void;
}

interface SavedState {
  readonly values: ReadonlyMap<string, string>;
  readonly formerWrites: ReadonlyMap<string, readonly StoredWrite[]>;
}

export class ModelCollection implements CollectionStorage {
  insertFloor = 0;
  readonly #parts: ModelParts;
  #values = new Map<string, string>();
  /** The writes of each row and causal length from before they were republished under a new actor ID. */
  #formerWrites: SavedState["formerWrites"] = new Map();

  constructor(parts: ModelParts) {
    this.#parts = parts;
  }

  get actorId(): ActorId {
    return this.#parts.actorId();
  }

  get bookkeeping(): Bookkeeping {
    return this.#parts.bookkeeping;
  }

  get position(): number {
    return this.#parts.rows.position;
  }

  /** Returns the state for a copy of the store that has a new actor ID. */
  afterRenewal(): SavedState {
    const { rows } = this.#parts.rows.scan(0, Number.POSITIVE_INFINITY);
    const formerWrites = new Map(rows.map((row) => [`${row.id} ${row.cl}`, this.#writesOf(row)]));
    return { values: new Map(this.#values), formerWrites };
  }

  inherit({ values, formerWrites }: SavedState): void {
    this.#values = new Map(values);
    this.#formerWrites = formerWrites;
  }

  transaction<Result>(work: () => Result): Result {
    const { bookkeeping, stored } = this.#parts;
    bookkeeping.begin();
    const result = work();
    for (const change of bookkeeping.commit()) stored.store(change);
    return result;
  }

  load(name: string): string | null {
    return this.#values.get(name) ?? null;
  }

  save(name: string, value: string): void {
    this.#values.set(name, value);
  }

  setInsertFloor(cl: number): void {
    this.insertFloor = cl;
  }

  /** The model has no schema, so it never defers or truncates a change. */
  truncatedVersions(): VersionName[] {
    return [];
  }

  discardDeferred(): VersionName[] {
    return [];
  }

  reopen(version: VersionName): void {
    this.bookkeeping.reopen(version);
    this.#parts.discardBuffer(version);
  }

  stateOf(name: RowName): RowState {
    const row = this.#parts.rows.find(name);
    return { actorId: "", version: 0, ...row?.sentinel?.writer, cl: row?.cl ?? 0 };
  }

  liveRows(
    cursor: ScanCursor | null,
    clMax: number,
  ): { rows: StoredRow[]; next: ScanCursor | null } {
    const page = this.#parts.rows.scan(cursor?.key ?? 0, PAGE_ROWS);
    const rows = page.rows
      .filter(({ cl }) => isLive(cl) && cl < clMax)
      .map((row) => ({ table: row.table, pk: row.pk, cl: row.cl, writes: this.#writesOf(row) }));
    return { rows, next: page.next === null ? null : { table: "", key: page.next } };
  }

  writesOf(name: RowName): StoredWrite[] {
    const row = this.#parts.rows.find(name);
    return row === undefined ? [] : this.#writesOf(row);
  }

  checksumOf(name: RowName): number {
    const columns = this.#parts.rows.find(name)?.columns.values() ?? [];
    const texts = Array.from(
      columns,
      ({ cid, colVersion, val }) => `${cid} ${colVersion} ${String(val)}`,
    );
    return hashOf(texts.toSorted().join());
  }

  /** The model has one table, which has every column. */
  tableAfter(name: string | null): string | null {
    return name === null ? "t" : null;
  }

  columnsOf(): string[] {
    return [];
  }

  hashRows({ after, last }: RowRange, limit: number): RowHashes {
    const start = after?.toHex() ?? "";
    const end = last?.toHex() ?? "g";
    const all = this.#parts.rows
      .scan(0, Number.POSITIVE_INFINITY)
      .rows.flatMap((row) => (isLive(row.cl) ? [{ row, key: row.pk.toHex() }] : []))
      .filter(({ key }) => key > start && key <= end)
      .toSorted((one, other) => (one.key < other.key ? -1 : 1));
    const rows = all.slice(0, limit).map(({ row }) => row);
    return {
      hashes: rows.map((row) => hashOf(`${row.id} ${valuesOf(row)}`)),
      isComplete: all.length <= limit,
      keysFrom: (at) => rows.slice(at).map(({ pk }) => pk),
    };
  }

  hashValues(name: RowName): number {
    const row = this.#parts.rows.find(name);
    return row !== undefined && isLive(row.cl) ? Math.max(1, hashOf(valuesOf(row))) : 0;
  }

  hasDeferred(): boolean {
    return false;
  }

  drop(dropped: readonly RowRewrite[]): void {
    const { rows } = this.#parts;
    // The empty actor ID loses a tie against any replicated tombstone.
    const writer = { actorId: "", version: 0 };
    for (const row of dropped) {
      if (row.cl === 0) rows.remove(row);
      else rows.merge({ ...tombstoneOf(row), seq: 0 }, writer);
    }
    rows.endVersion({ ...writer, actorId: this.actorId });
  }

  eraseTombstone(row: RowName): void {
    this.#parts.rows.remove(row);
  }

  /** The simulator does not compare timestamps, because its replicas are never old copies. */
  timesOf(): VersionTime[] {
    return [];
  }

  purge(cursor: ScanCursor | null, rule: PurgeRule): { purged: number; next: ScanCursor | null } {
    const page = this.#parts.rows.scan(cursor?.key ?? 0, PAGE_ROWS);
    const old = page.rows.filter((row) => {
      return row.cl > 0 && !isLive(row.cl) && rule.isCollectible(this.stateOf(row));
    });
    for (const row of old) this.#parts.rows.remove(row);
    return { purged: old.length, next: page.next === null ? null : { table: "", key: page.next } };
  }

  formerActors(): ActorId[] {
    return [...new Set([...this.#formerWrites.values()].flat().map(({ actorId }) => actorId))];
  }

  hasWritesOf(actorId: ActorId): boolean {
    return this.#parts.rows.hasEntriesOf(actorId);
  }

  forgetActor(actorId: ActorId): void {
    this.bookkeeping.forget(actorId);
    this.#parts.stored.forget(actorId);
  }

  #writesOf({ id, cl, sentinel, columns }: ScannedRow): StoredWrite[] {
    const entries = [...(sentinel === null ? [] : [sentinel]), ...columns.values()];
    const writes = entries.map(({ cid, writer }): StoredWrite => {
      const isRepublished = BigInt.asUintN(32, this.#parts.tsOf(writer)) === REPUBLISHED_TS_MARK;
      if (isRepublished) return { ...writer, kind: "republished" };
      return { ...writer, kind: cid === SENTINEL ? "insert" : "other" };
    });
    return [...writes, ...(this.#formerWrites.get(`${id} ${cl}`) ?? [])];
  }
}

function valuesOf({ columns }: ScannedRow): string {
  return Array.from(columns.values(), ({ cid, val }) => `${cid} ${String(val)}`)
    .toSorted()
    .join();
}

function hashOf(text: string): number {
  let hash = 0;
  for (const letter of text) hash = (hash * 31 + letter.charCodeAt(0)) >>> 0;
  return hash;
}

function tombstoneOf({ table, pk, cl }: RowRewrite): Omit<ColumnChange, "seq"> {
  return { table, pk, cid: SENTINEL, val: null, colVersion: cl, cl };
}

/** Small, so that faults happen between the pages of a scan. */
const PAGE_ROWS = 8;
