/** Makes every change to the shared store, under its lock. Each thread has its own instance. */
import type { Purge } from "../purges.ts";
import { Eviction } from "./eviction.ts";
import { BLOCK_BYTES, type CacheMemory, RECORD, SEGMENT, STATE } from "./layout.ts";
import type { Pins } from "./pins.ts";
import { PurgeLog } from "./purge-log.ts";
import { RecordTable } from "./record-table.ts";
import { type NameHash, StoreIndex } from "./store-index.ts";
import { StoreLock } from "./store-lock.ts";

/** The state of the purges when a fetch began. A response that a later purge covers is not stored. */
export interface FetchTicket {
  readonly app: NameHash;
  readonly url: NameHash;
  readonly epoch: number;
  readonly appPurges: number;
  readonly urlPurges: number;
  readonly purgeSerial: number;
}

export class SharedStore {
  readonly table: RecordTable;
  readonly index: StoreIndex;
  readonly log: PurgeLog;
  readonly #eviction: Eviction;
  readonly #lock: StoreLock;
  readonly #state: Int32Array;

  constructor(memory: CacheMemory, nowTick: (() => number) | null = null) {
    this.table = new RecordTable(memory);
    this.index = new StoreIndex(this.table);
    this.#eviction = new Eviction(this.index, nowTick);
    this.log = new PurgeLog(this.table, this.#eviction);
    this.#lock = new StoreLock(memory);
    this.#state = memory.state;
  }

  /** The process no longer receives purges, as during an upgrade, so it must not use its cache. */
  get isSuspended(): boolean {
    return Atomics.load(this.#state, STATE.isSuspended) === 1;
  }

  set isSuspended(isSuspended: boolean) {
    Atomics.store(this.#state, STATE.isSuspended, Number(isSuspended));
  }

  /** Frees the entries that threads have finished with, and returns the memory that remains in use. */
  measureBytes(): number {
    this.#change(PURGE_WAIT_MS, () => this.#eviction.sweep(Infinity));
    return this.table.blocksOf(0) * BLOCK_BYTES;
  }

  /** Waits for the change in progress, if there is one. Returns false if that takes too long. */
  awaitChange(): boolean {
    return this.#change(STORE_WAIT_MS, () => true) === true;
  }

  /** Needs no lock. A partition that is removed during the call changes the app's count of purges. */
  ticketFor(appId: string, urlText: string): FetchTicket {
    const { index } = this;
    const [app, url] = [index.hashOf(appId), index.hashOf(appId, urlText)];
    const epoch = Atomics.load(this.#state, STATE.epoch);
    const [appPurges, urlPurges] = [index.purgeCountOf(app.low), index.purgeCountOf(url.low)];
    const partition = index.isBuilt ? index.find(app.low, app.high) : 0;
    const purgeSerial = partition === 0 ? 0 : this.log.serialOf(partition);
    return { app, url, epoch, appPurges, urlPurges, purgeSerial };
  }

  /** Returns false after a purge of the ticket's URL, or one that is not in the app's log. */
  isValid({ app, url, epoch, appPurges, urlPurges }: FetchTicket): boolean {
    return (
      epoch === Atomics.load(this.#state, STATE.epoch) &&
      appPurges === this.index.purgeCountOf(app.low) &&
      urlPurges === this.index.purgeCountOf(url.low)
    );
  }

  /** Allocates and pins an entry that is being received. Returns 0 if there is no memory for it. */
  create({ app }: FetchTicket, blocks: number, pins: Pins): number {
    const id = this.#change(STORE_WAIT_MS, () => {
      let partition = this.index.find(app.low, app.high);
      if (partition === 0 && this.#eviction.makeSpace(0, 1))
        partition = this.index.addPartition(app);
      if (partition === 0 || !this.#reserve(partition, blocks)) return 0;
      const created = this.table.create(partition, SEGMENT.incoming);
      pins.pin(created);
      this.table.grow(created, blocks - 1);
      return created;
    });
    return id ?? 0;
  }

  grow(id: number, blocks: number): boolean {
    const hasGrown = this.#change(STORE_WAIT_MS, () => {
      if (!this.#isIncoming(id) || !this.#reserve(this.table.get(id, RECORD.partition), blocks))
        return false;
      this.table.grow(id, blocks);
      return true;
    });
    return hasGrown === true;
  }

  /** Makes a received entry live, instead of the one with the same key. */
  publish(id: number, ticket: FetchTicket, keyHash: number): boolean {
    const { index, table } = this;
    const isPublished = this.#change(STORE_WAIT_MS, () => {
      if (!this.#isIncoming(id)) return false;
      const replaced = index.find(keyHash, ticket.url.high);
      // A purge of a URL counts itself and then reads the bucket, so this must do the opposite.
      index.addEntry(id, ticket.url, keyHash);
      if (!this.isValid(ticket)) {
        index.removeEntry(id);
        return false;
      }
      const isPopular = replaced !== 0 && this.#isPopular(replaced);
      this.#eviction.place(id, isPopular ? SEGMENT.popular : SEGMENT.probation);
      table.advanceVersion(id);
      if (replaced !== 0) index.removeEntry(replaced);
      return true;
    });
    return isPublished === true;
  }

  /** Removes an entry unless it has changed. Returns false if the lock was not available. */
  remove(id: number, version: number, isRequired: boolean): boolean {
    if (this.table.versionOf(id) !== version) return true;
    const isDone = this.#change(isRequired ? PURGE_WAIT_MS : STORE_WAIT_MS, () => {
      if (this.table.versionOf(id) === version) this.index.removeEntry(id);
      return true;
    });
    return isDone === true;
  }

  /** Charges a pinned entry to its app's allowance for slow clients. Returns false if that is used up. */
  holdForSending(id: number, version: number): boolean {
    const { table } = this;
    const isHeld = (): boolean => table.get(id, RECORD.segment) === SEGMENT.outgoing;
    if (isHeld()) return true;
    const isAllowed = this.#change(STORE_WAIT_MS, () => {
      if (table.versionOf(id) !== version || isHeld()) return true;
      const [partition, blocks] = [
        table.get(id, RECORD.partition),
        table.get(id, RECORD.blockCount),
      ];
      if (!this.#eviction.mayPin(partition, SEGMENT.outgoing, blocks)) return false;
      table.move(id, SEGMENT.outgoing);
      return true;
    });
    // Without the lock, the entry is charged when an eviction finds it pinned.
    return isAllowed ?? true;
  }

  /** Applies to all threads before it returns. If the lock is not available, it empties the cache. */
  purge(purge: Purge): void {
    const { index } = this;
    const isUrl = purge.kind === "url" && !purge.value.startsWith("/");
    const name = index.hashOf(purge.app, isUrl ? purge.value : "");
    if (isUrl) {
      index.countPurge(name.low);
      // Every successful POST purges its URL, which rarely has an entry.
      if (index.byUrl.first(name.low) === 0) return;
    }
    const isDone = this.#change(PURGE_WAIT_MS, () => {
      if (isUrl) this.#removeUrl(name);
      else this.#logPurge(name, purge);
      return true;
    });
    if (isDone === null) this.purgeEverything();
  }

  /** Needs no lock. The next change frees the memory. */
  purgeEverything(): void {
    Atomics.add(this.#state, STATE.epoch, 1);
  }

  #removeUrl(url: NameHash): void {
    const { index } = this;
    for (let id = index.byUrl.first(url.low), next = 0; id !== 0; id = next) {
      next = index.byUrl.next(id);
      if (index.hasUrl(id, url)) index.removeEntry(id);
    }
  }

  #logPurge(app: NameHash, purge: Purge): void {
    const partition = this.index.find(app.low, app.high);
    if (partition === 0) this.index.countPurge(app.low);
    // Serials are compared by size, so they must not wrap around. Emptying the cache restarts them at 0.
    else if (this.log.serialOf(partition) === PURGE_SERIAL_MAX) this.purgeEverything();
    else this.log.add(partition, purge);
  }

  #reserve(partition: number, blocks: number): boolean {
    const eviction = this.#eviction;
    return (
      eviction.mayPin(partition, SEGMENT.incoming, blocks) && eviction.makeSpace(partition, blocks)
    );
  }

  /** Returns false if the cache has been emptied since the entry was created. */
  #isIncoming(id: number): boolean {
    return this.table.get(id, RECORD.segment) === SEGMENT.incoming;
  }

  #isPopular(id: number): boolean {
    const { table } = this;
    return (
      table.get(id, RECORD.segment) !== SEGMENT.probation || table.get(id, RECORD.isUsed) === 1
    );
  }

  /** Returns null if the lock is not available. */
  #change<Result>(waitMs: number, change: () => Result): Result | null {
    if (!this.#lock.acquire(waitMs)) return null;
    try {
      if (!this.index.isBuilt) this.index.rebuild();
      return change();
    } catch (error) {
      this.purgeEverything();
      throw error;
    } finally {
      this.#lock.release();
    }
  }
}

/** A response is rather not stored than allowed to delay a thread's other requests. */
const STORE_WAIT_MS = 20;
/** Long enough for an owner that has lost its processor, and short enough not to look like a stall. */
const PURGE_WAIT_MS = 250;
const PURGE_SERIAL_MAX = 2 ** 31 - 1;
