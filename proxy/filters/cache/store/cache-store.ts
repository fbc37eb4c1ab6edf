/**
 * Gives one data-plane thread access to the responses that all threads share.
 *
 * A lookup takes no lock. It pins the entry that it finds, verifies that the entry is live, and compares the
 * complete key, so nothing depends on a hash being unique. The body stays valid until the current call stack
 * has returned, or for as long as it is retained. Each thread keeps the parsed metadata of its recent hits.
 */
import { STORED_WRITE_BYTES_MAX } from "../../../exchange/filter.ts";
import { type StoredHead, StoredResponse } from "../stored-response.ts";
import { NO_VARY, VaryRule } from "../variants.ts";
import { EntryWriter, type WriterParts } from "./entry-writer.ts";
import { BLOCK_BYTES, type CacheMemory, RECORD, RECORD_WORDS, TICK_MS } from "./layout.ts";
import { Pins } from "./pins.ts";
import type { Purgeable } from "./purge-log.ts";
import { RecentValues } from "./recent-values.ts";
import { type FetchTicket, SharedStore } from "./shared-store.ts";
import type { NameHash } from "./store-index.ts";

interface EntryName {
  readonly app: string;
  /** Identifies the app settings under which the entry was stored. */
  readonly revision: string;
  /** The hostname, path and query. */
  readonly url: string;
}

/** Everything that is stored about a response, other than its head and body. */
export interface EntryIdentity extends EntryName, Purgeable {
  /** The part of the cache key that follows the app and the URL. */
  readonly key: string;
  readonly varyId: string;
}

export interface Entry extends EntryIdentity {
  readonly id: number;
  readonly version: number;
  readonly response: StoredResponse;
}

interface StoreClock {
  readonly nowMs: number;
  /** Converts `nowMs` to a time that is the same on all threads. */
  readonly offsetMs: number;
}

export class CacheStore {
  readonly shared: SharedStore;
  readonly #clock: StoreClock;
  readonly #parts: WriterParts;
  readonly #entries = new RecentValues<Entry>(PARSED_BYTES_MAX);
  readonly #rules = new RecentValues<VaryRule>(PARSED_BYTES_MAX / 8);

  constructor(memory: CacheMemory, clock: StoreClock) {
    this.shared = new SharedStore(memory, () => this.#nowTick());
    this.#clock = clock;
    this.#parts = {
      shared: this.shared,
      pins: new Pins(memory),
      bytes: Buffer.from(memory.blocks),
    };
  }

  /** Calls `keyOf` with each Vary rule of the URL, newest first, until there is an entry for that key. */
  find(name: EntryName, keyOf: (rule: VaryRule) => string): Entry | null {
    const { index, table } = this.shared;
    if (!index.isBuilt) return null;
    const url = index.hashOf(name.app, name.url);
    const tried: number[] = [];
    let id = index.byUrl.first(url.low);
    for (let left = SCANNED_MAX; id !== 0 && left > 0; left -= 1, id = index.byUrl.next(id)) {
      const varyHash = table.get(id, RECORD.varyHash);
      if (!index.hasUrl(id, url) || tried.includes(varyHash)) continue;
      const rule = this.#ruleOf(id, varyHash);
      const entry = rule && this.#findVariant(name, url, keyOf(rule));
      if (entry !== null || tried.push(varyHash) === VARY_RULES_MAX) return entry;
    }
    return null;
  }

  /** Returns whether an entry may still be served, in which case its body can be read for now. */
  isValid(entry: Entry): boolean {
    const { id, version } = entry;
    const { index, log, table } = this.shared;
    this.#parts.pins.lease(id);
    if (table.versionOf(id) !== version) return false;
    const partition = table.get(id, RECORD.partition);
    const since = table.get(id, RECORD.purgeSerial);
    const until = log.serialOf(partition);
    if (since !== until) {
      if (log.covers(partition, entry, { since, until })) {
        this.shared.remove(id, version, false);
        return false;
      }
      table.set(id, RECORD.purgeSerial, until);
    }
    // Emptying the cache frees the partition, even if the entry is pinned.
    return index.isBuilt && table.versionOf(id) === version;
  }

  /** Returns false if a slow client of this valid entry would hold more memory than its app may. */
  canSend({ id, version, response }: Entry): boolean {
    return (
      response.body.length <= STORED_WRITE_BYTES_MAX || this.shared.holdForSending(id, version)
    );
  }

  /** Records a hit on a valid entry. It rarely writes, because other processors read the same record. */
  touch({ id }: Entry): void {
    const { table } = this.shared;
    const nowTick = this.#nowTick();
    if (table.get(id, RECORD.isUsed) === 0) table.set(id, RECORD.isUsed, 1);
    if (table.get(id, RECORD.usedAtTick) !== nowTick) table.set(id, RECORD.usedAtTick, nowTick);
  }

  /** Returns true for at most one thread per interval. */
  claimRefresh({ id }: Entry, intervalMs: number): boolean {
    const { records } = this.shared.table.memory;
    const at = id * RECORD_WORDS + RECORD.refreshedAtTick;
    const nowTick = this.#nowTick();
    const last = Atomics.load(records, at);
    if (last !== 0 && ((nowTick - last) | 0) * TICK_MS < intervalMs) return false;
    return Atomics.compareExchange(records, at, last, nowTick) === last;
  }

  /** Removes an entry that the machine has superseded. */
  remove({ id, version }: Entry): void {
    if (!this.shared.remove(id, version, true)) this.shared.purgeEverything();
  }

  /** Starts a new entry. Returns null if there is no memory for it. */
  open(
    ticket: FetchTicket,
    { identity, head }: { readonly identity: EntryIdentity; readonly head: StoredHead },
    expectedBytes: number,
  ): EntryWriter | null {
    const { index } = this.shared;
    const { key, tags, upstreamTarget, url, varyId } = identity;
    const stored = [identity, { ...head, receivedAtMs: head.receivedAtMs + this.#clock.offsetMs }];
    return EntryWriter.open(this.#parts, {
      ticket,
      metadata: Buffer.from(JSON.stringify(stored)),
      keyHash: index.keyHashOf(ticket.url, key),
      varyHash: varyId === "" ? 0 : index.hashOf(varyId).low | 1,
      nowTick: this.#nowTick(),
      expectedBytes,
      tags,
      upstreamTarget,
      url,
    });
  }

  #findVariant(name: EntryName, url: NameHash, key: string, mayRetry = true): Entry | null {
    const { index } = this.shared;
    const id = index.find(index.keyHashOf(url, key), url.high);
    if (id === 0) return null;
    const entry = this.#read(id);
    if (entry?.key === key && hasName(entry, name) && this.isValid(entry)) return entry;
    // Another thread may be replacing the entry, so that neither the old nor the new one was live.
    return mayRetry && this.shared.awaitChange() ? this.#findVariant(name, url, key, false) : null;
  }

  /** A wrong rule can only cause a miss, because each key contains the ID of its rule. */
  #ruleOf(id: number, varyHash: number): VaryRule | null {
    if (varyHash === 0) return NO_VARY;
    const known = this.#rules.get(varyHash);
    if (known !== undefined) return known;
    const entry = this.#read(id);
    if (entry === null || this.shared.table.get(id, RECORD.varyHash) !== varyHash) return null;
    const rule = new VaryRule(entry.varyId);
    this.#rules.set(varyHash, rule, OBJECT_BYTES + entry.varyId.length * 8);
    return rule;
  }

  /** Returns the live entry with this ID, or null. */
  #read(id: number): Entry | null {
    this.#parts.pins.lease(id);
    const version = this.shared.table.versionOf(id);
    if ((version & 1) === 0) return null;
    const known = this.#entries.get(id);
    return known?.version === version ? known : this.#parse(id, version);
  }

  #parse(id: number, version: number): Entry {
    const { table } = this.shared;
    const { pins } = this.#parts;
    const [metadataBytes, length] = [
      table.get(id, RECORD.metadataBytes),
      table.get(id, RECORD.bodyBytes),
    ];
    const metadata = Buffer.concat(this.#viewsOf(id, 0, metadataBytes)).toString();
    const [identity, head] = JSON.parse(metadata) as [EntryIdentity, StoredHead];
    const chunks = this.#viewsOf(id, metadataBytes, metadataBytes + length);
    const retain = (): (() => void) => {
      pins.pin(id);
      return () => pins.unpin(id);
    };
    const receivedAtMs = head.receivedAtMs - this.#clock.offsetMs;
    const response = new StoredResponse({ ...head, receivedAtMs }, { chunks, length, retain });
    const entry = { ...identity, id, version, response };
    this.#entries.set(id, entry, OBJECT_BYTES + metadataBytes + chunks.length * VIEW_BYTES);
    return entry;
  }

  /** Returns a range of a record's bytes, with one view for each run of adjacent blocks. */
  #viewsOf(id: number, start: number, end: number): Buffer[] {
    const { nextBlocks } = this.shared.table.memory;
    const views: Buffer[] = [];
    let from = 0;
    let to = 0;
    for (let block = id, at = 0; at < end; at += BLOCK_BYTES, block = nextBlocks[block] as number) {
      const first = block * BLOCK_BYTES + Math.max(0, start - at);
      const last = block * BLOCK_BYTES + Math.min(BLOCK_BYTES, end - at);
      if (first >= last) continue;
      if (first !== to || last - from > STORED_WRITE_BYTES_MAX) {
        if (to > from) views.push(this.#parts.bytes.subarray(from, to));
        from = first;
      }
      to = last;
    }
    if (to > from) views.push(this.#parts.bytes.subarray(from, to));
    return views;
  }

  #nowTick(): number {
    return ((this.#clock.nowMs + this.#clock.offsetMs) / TICK_MS) | 0;
  }
}

function hasName(entry: Entry, { app, revision, url }: EntryName): boolean {
  return entry.url === url && entry.app === app && entry.revision === revision;
}

/** Number of entries in a URL's bucket that a lookup examines for Vary rules. */
const SCANNED_MAX = 64;
/** Each rule costs a lookup on a miss. Most URLs have one. */
const VARY_RULES_MAX = 4;
/** Memory of one thread's parsed entries. */
const PARSED_BYTES_MAX = 4 * 2 ** 20;
/** Approximate memory of a parsed entry's objects, and of each view of its body. */
const OBJECT_BYTES = 1_024;
const VIEW_BYTES = 128;
