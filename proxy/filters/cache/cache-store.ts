/**
 * Holds the cached responses of one data-plane thread, within a memory limit and a share for each app.
 *
 * Each app has a segmented LRU. A new entry is on probation, and becomes popular with its first hit. Popular
 * entries are evicted only while they use more than `POPULAR_SHARE` of the memory, so a scan of new URLs
 * displaces little more than itself. When the thread's memory is full, the app that uses the most loses an
 * entry.
 *
 * Two kinds of memory cannot be evicted. Bodies that are being received may use the part that popular entries
 * leave. Pinned memory, which is purge logs and removed bodies that clients are still receiving, shrinks the
 * cache. In both cases, an app can add only up to its share of what the other apps leave. The same
 * applies to all bodies that have slow clients, because one purge can pin them.
 */
import { type Entry, EntryList, Partition, Resource, type Total } from "./entries.ts";
import type { PurgeableStore } from "./purge-channel.ts";
import type { Purgeable } from "./purge-log.ts";
import type { Purge } from "./purges.ts";
import { detached, type StoredBody, type StoredResponse } from "./stored-response.ts";
import type { VaryRule } from "./variants.ts";

export interface StoreLimits {
  readonly bytesMax: number;
  readonly appBytesMax: number;
}

export interface NewEntry extends Purgeable {
  readonly key: string;
  readonly varyRule: VaryRule;
  readonly response: StoredResponse;
}

type Segment = "probation" | "popular";

export class CacheStore implements PurgeableStore {
  readonly #limits: StoreLimits;
  readonly #clock: { readonly nowMs: number };
  readonly #partitionByApp = new Map<string, Partition>();
  readonly #partitions: Partition[] = [];
  readonly #totals = { probation: { bytes: 0 }, popular: { bytes: 0 } };
  #incomingBytes = 0;
  #pinnedBytes = 0;
  #outgoingBytes = 0;
  /** The lists of apps that have been purged completely. They are freed in batches. */
  readonly #garbage: EntryList[] = [];
  readonly #garbageTotal: Total = { bytes: 0 };
  #isCollecting = false;
  /** The largest known partitions. Sampling keeps them up to date, so that an eviction needs no search. */
  readonly #largest: Record<Segment, Partition | null> = { probation: null, popular: null };
  #cursor = 0;

  constructor(limits: StoreLimits, clock: { readonly nowMs: number }) {
    this.#limits = limits;
    this.#clock = clock;
  }

  get bytes(): number {
    const { probation, popular } = this.#totals;
    const entryBytes = probation.bytes + popular.bytes + this.#garbageTotal.bytes;
    return entryBytes + this.#incomingBytes + this.#pinnedBytes + this.#overheadBytes;
  }

  get #overheadBytes(): number {
    return this.#partitions.length * PARTITION_OVERHEAD_BYTES;
  }

  /** Returns null if the URL has no entry and no fetch. A new `revision` purges the app. */
  find(app: string, revision: string, url: string): Resource | null {
    const partition = this.#partitionByApp.get(app);
    if (partition === undefined) return null;
    if (partition.revision === revision) return partition.resources.get(url) ?? null;
    partition.revision = revision;
    this.#clear(partition);
    return null;
  }

  /** Like `find`, but never purges, because another thread's revision can be the older one. */
  peek(app: string, revision: string, url: string): Resource | null {
    const partition = this.#partitionByApp.get(app);
    return partition?.revision === revision ? (partition.resources.get(url) ?? null) : null;
  }

  /** Registers a fetch, so that purges of its URL are noticed. `endFetch` must follow. */
  beginFetch(app: string, revision: string, url: string): Resource {
    let resource = this.find(app, revision, url);
    if (resource === null) {
      const partition = this.#partitionOf(app);
      partition.revision = revision;
      resource = new Resource(partition, detached(url));
      partition.resources.set(resource.url, resource);
    }
    resource.fetchCount += 1;
    resource.partition.users += 1;
    return resource;
  }

  endFetch(resource: Resource): void {
    resource.fetchCount -= 1;
    resource.partition.users -= 1;
    this.#dropIfUnused(resource);
  }

  /** Returns whether an entry may still be served, and removes it if a purge covers it. */
  isValid(entry: Entry): boolean {
    const { resource } = entry;
    const { purges } = resource.partition;
    if (resource.isPurged || purges.covers(entry)) {
      this.remove(entry);
      return false;
    }
    entry.purgeSerial = purges.serial;
    return true;
  }

  /** Returns false if a slow client of this entry would hold more memory than its app may. */
  canSend({ resource: { partition }, response: { body } }: Entry): boolean {
    if (body.chunks.length <= 1 || body.readers > 0) return true;
    const othersBytes = this.#outgoingBytes - partition.outgoingBytes;
    const limit = this.#shareOf(this.#limits.bytesMax * POPULAR_SHARE - othersBytes);
    return partition.outgoingBytes + body.length <= limit;
  }

  /** Records a hit. */
  touch(entry: Entry): void {
    const { partition } = entry.resource;
    entry.usedAtMs = this.#clock.nowMs;
    if (entry.list === null || (entry.list === partition.popular && entry.newer === null)) return;
    entry.list.remove(entry);
    partition.popular.add(entry);
    this.#compare(partition, "popular");
  }

  /** Stores the response of a fetch. Returns false if it has been purged since, or if it does not fit. */
  add(resource: Resource, added: NewEntry): boolean {
    const { partition } = resource;
    if (resource.isPurged || partition.purges.covers(added)) return false;
    const { response, tags, varyRule } = added;
    const replaced = resource.entries.get(added.key);
    const segment = replaced?.list === partition.popular ? "popular" : "probation";
    if (replaced !== undefined) this.remove(replaced);
    const keyBytes = resource.url.length + added.key.length + varyRule.id.length * 8;
    const bytes = ENTRY_OVERHEAD_BYTES + keyBytes + tags.length * 8 + response.bytes;
    if (!this.#makeSpace(partition, bytes)) return false;
    const entry: Entry = {
      resource,
      url: resource.url,
      key: detached(added.key),
      response,
      varyGroup: resource.joinVaryGroup(varyRule),
      tags,
      bytes,
      purgeSerial: partition.purges.serial,
      usedAtMs: this.#clock.nowMs,
      refreshAtMs: 0,
      list: null,
      older: null,
      newer: null,
    };
    resource.entries.set(entry.key, entry);
    this.#countUse(partition.app, response.body, "entries", 1);
    partition[segment].add(entry);
    this.#compare(partition, segment);
    return true;
  }

  remove(entry: Entry): void {
    if (entry.list === null) return;
    entry.list.remove(entry);
    const { resource } = entry;
    resource.entries.delete(entry.key);
    resource.leaveVaryGroup(entry.varyGroup);
    this.#countUse(resource.partition.app, entry.response.body, "entries", -1);
    this.#dropIfUnused(resource);
  }

  /** Acquires memory for a body that a fetch is receiving. Returns false if there is none. */
  reserve(partition: Partition, bytes: number): boolean {
    const othersBytes = this.#incomingBytes - partition.incomingBytes;
    const totalBytes = (this.#limits.bytesMax - this.#pinnedBytes) * (1 - POPULAR_SHARE);
    const limit = this.#shareOf(totalBytes - othersBytes);
    if (partition.incomingBytes + bytes > limit || !this.#makeSpace(partition, bytes)) return false;
    partition.incomingBytes += bytes;
    this.#incomingBytes += bytes;
    return true;
  }

  release(partition: Partition, bytes: number): void {
    partition.incomingBytes -= bytes;
    this.#incomingBytes -= bytes;
  }

  /** Removing a body that slow clients are receiving frees nothing, so it is pinned until they finish. */
  createBody(app: string, chunks: readonly Buffer[], length: number): StoredBody {
    const retain = (): (() => void) => {
      const partition = this.#partitionOf(app);
      partition.users += 1;
      if (body.readers === 0) this.#countOutgoing(partition, length);
      this.#countUse(app, body, "readers", 1);
      return () => {
        this.#countUse(app, body, "readers", -1);
        if (body.readers === 0) this.#countOutgoing(partition, -length);
        partition.users -= 1;
        this.#dropIfEmpty(partition);
      };
    };
    const body: StoredBody = { chunks, length, retain, entries: 0, readers: 0 };
    return body;
  }

  purge({ app, kind, value }: Purge): void {
    const partition = this.#partitionByApp.get(app);
    if (partition === undefined) return;
    if (kind === "all") return this.#clear(partition);
    if (kind === "url" && !value.startsWith("/")) return this.#purgeUrl(partition, value);
    const { purges } = partition;
    const bytesBefore = purges.bytes;
    if (kind === "url") purges.addTarget(value);
    else if (kind === "tag") purges.addTag(value);
    else purges.addPrefix(value);
    this.#pin(partition, purges.bytes - bytesBefore);
    this.#makeSpace(partition, 0);
  }

  purgeEverything(): void {
    for (const partition of this.#partitions.toReversed()) this.#clear(partition);
  }

  #purgeUrl(partition: Partition, url: string): void {
    const resource = partition.resources.get(url);
    if (resource === undefined) return;
    partition.resources.delete(url);
    resource.generation = -1;
    // Further variants are unreachable now, and are evicted like any unused entry.
    for (const entry of resource.entries.values().take(BATCH_ENTRIES)) this.remove(entry);
  }

  #clear(partition: Partition): void {
    partition.generation += 1;
    partition.resources = new Map();
    for (const segment of SEGMENTS) {
      if (partition[segment].oldest === null) continue;
      partition[segment].moveTo(this.#garbageTotal);
      this.#garbage.push(partition[segment]);
      partition[segment] = new EntryList(this.#totals[segment]);
    }
    this.#dropIfEmpty(partition);
    this.#collectLater();
  }

  #collectLater(): void {
    if (this.#isCollecting || this.#garbage.length === 0) return;
    this.#isCollecting = true;
    setImmediate(() => {
      this.#isCollecting = false;
      for (let left = BATCH_ENTRIES; left > 0 && this.#garbage.length > 0; left -= 1)
        this.#collectOne();
      this.#collectLater();
    });
  }

  #collectOne(): void {
    const { oldest } = this.#garbage.at(-1) as EntryList;
    if (oldest === null) this.#garbage.pop();
    else this.remove(oldest);
  }

  #makeSpace(partition: Partition, bytes: number): boolean {
    const { bytesMax } = this.#limits;
    const appBytesMax = this.#shareOf(bytesMax - this.#pinnedBytes + partition.pinnedBytes);
    while (partition.bytes + bytes > appBytesMax) {
      const isPopularFull =
        partition.popular.bytes > (appBytesMax - partition.pinnedBytes) * POPULAR_SHARE;
      const { oldest } = isPopularFull ? partition.popular : partition.probation;
      if (oldest === null) return false;
      this.remove(oldest);
    }
    while (this.bytes + bytes > bytesMax) {
      if (this.#garbage.length > 0) this.#collectOne();
      else if (!this.#evictFromAnyApp(partition)) return false;
    }
    return true;
  }

  #evictFromAnyApp(requester: Partition): boolean {
    const usableBytes = this.#limits.bytesMax - this.#pinnedBytes - this.#overheadBytes;
    const isPopularFull = this.#totals.popular.bytes > usableBytes * POPULAR_SHARE;
    const segment = isPopularFull ? "popular" : "probation";
    const partitions = this.#partitions;
    let victim: Entry | null = null;
    for (let left = Math.min(SAMPLES, partitions.length); left > 0 && victim === null; left -= 1) {
      this.#cursor = (this.#cursor + 1) % partitions.length;
      const sampled = partitions[this.#cursor] as Partition;
      this.#compare(sampled, segment);
      // Without this rule, many small apps without traffic would keep their memory forever.
      victim = this.#ifIdle(sampled.probation.oldest) ?? this.#ifIdle(sampled.popular.oldest);
    }
    this.#compare(requester, segment);
    victim ??= this.#largest[segment]?.[segment].oldest ?? null;
    if (victim !== null) this.remove(victim);
    return victim !== null;
  }

  #ifIdle(entry: Entry | null): Entry | null {
    return entry !== null && this.#clock.nowMs - entry.usedAtMs > IDLE_MS ? entry : null;
  }

  #compare(partition: Partition, segment: Segment): void {
    const largest = this.#largest[segment];
    if (largest === null || partition[segment].bytes > largest[segment].bytes)
      this.#largest[segment] = partition;
  }

  #shareOf(bytes: number): number {
    return (bytes * this.#limits.appBytesMax) / this.#limits.bytesMax;
  }

  #countUse(app: string, body: StoredBody, use: "entries" | "readers", change: 1 | -1): void {
    const before = pinnedBytesOf(body);
    body[use] += change;
    const after = pinnedBytesOf(body);
    if (after !== before) this.#pin(this.#partitionOf(app), after - before);
  }

  #countOutgoing(partition: Partition, bytes: number): void {
    partition.outgoingBytes += bytes;
    this.#outgoingBytes += bytes;
  }

  #pin(partition: Partition, bytes: number): void {
    partition.pinnedBytes += bytes;
    this.#pinnedBytes += bytes;
  }

  #partitionOf(app: string): Partition {
    return this.#partitionByApp.getOrInsertComputed(app, () => {
      const partition = new Partition(app, this.#totals);
      partition.index = this.#partitions.push(partition) - 1;
      return partition;
    });
  }

  #dropIfUnused(resource: Resource): void {
    if (resource.entries.size > 0 || resource.fetchCount > 0) return;
    if (!resource.isPurged) resource.partition.resources.delete(resource.url);
    this.#dropIfEmpty(resource.partition);
  }

  #dropIfEmpty(partition: Partition): void {
    const { index, popular, probation, users } = partition;
    if (index < 0 || users > 0 || popular.oldest !== null || probation.oldest !== null) return;
    const last = this.#partitions.pop() as Partition;
    if (last !== partition) this.#partitions[(last.index = index)] = last;
    partition.index = -1;
    this.#partitionByApp.delete(partition.app);
    this.#pin(partition, -partition.pinnedBytes);
  }
}

function pinnedBytesOf({ entries, length, readers }: StoredBody): number {
  return entries === 0 && readers > 0 ? length : 0;
}

/** The fraction of a limit that is safe from a scan. The rest is for new entries and transfers. */
export const POPULAR_SHARE = 0.75;
/** Memory of an entry's objects, maps and buffer headers. */
export const ENTRY_OVERHEAD_BYTES = 2_048;
const PARTITION_OVERHEAD_BYTES = 1_024;
const SEGMENTS = ["probation", "popular"] as const;
/** Number of partitions that an eviction compares. */
const SAMPLES = 8;
/** An entry that has had no hit for this long is evicted first. */
const IDLE_MS = 3_600_000;
/** Removing this many entries takes about 0.1 ms. */
const BATCH_ENTRIES = 512;
