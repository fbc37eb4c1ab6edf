/** Defines the records of the cache: an app's partition, its URLs, and the entries of each URL. */
import type { PendingResponse } from "./pending-response.ts";
import { type Purgeable, PurgeLog } from "./purge-log.ts";
import type { StoredResponse } from "./stored-response.ts";
import type { VaryRule } from "./variants.ts";

/** One stored response. */
export interface Entry extends Purgeable {
  readonly resource: Resource;
  /** The part of the cache key that follows the app and the URL. */
  readonly key: string;
  readonly response: StoredResponse;
  readonly varyGroup: VaryGroup;
  readonly bytes: number;
  purgeSerial: number;
  usedAtMs: number;
  /** No background refresh starts before this time. */
  refreshAtMs: number;
  /** Null once the entry has been removed. */
  list: EntryList | null;
  older: Entry | null;
  newer: Entry | null;
}

/** The entries of one URL that have the same `Vary`. */
export interface VaryGroup {
  readonly rule: VaryRule;
  size: number;
}

/** The entries and fetches of one URL. It exists while it has either. */
export class Resource {
  readonly partition: Partition;
  readonly url: string;
  readonly entries = new Map<string, Entry>();
  /** Newest first. Only the first group can be empty, because a rule's memory is charged to its entries. */
  varyGroups: readonly VaryGroup[] = [];
  /** The fetches that other requests can wait for. Created on first use. */
  pending: Map<string, PendingResponse> | null = null;
  /** The copies from other threads that are in progress, by key. Created on first use. */
  copies: Map<string, Promise<VaryRule | null>> | null = null;
  fetchCount = 0;
  /** The partition's generation, or -1 once the URL has been purged. */
  generation: number;

  constructor(partition: Partition, url: string) {
    this.partition = partition;
    this.url = url;
    this.generation = partition.generation;
  }

  get isPurged(): boolean {
    return this.generation !== this.partition.generation;
  }

  joinVaryGroup(rule: VaryRule): VaryGroup {
    const group = this.varyGroups.find((one) => one.rule.id === rule.id) ?? { rule, size: 0 };
    const others = this.varyGroups.filter((one) => one !== group && one.size > 0);
    this.varyGroups = [group, ...others].slice(0, VARY_GROUPS_MAX);
    group.size += 1;
    return group;
  }

  /** Keeps the last group, so that the fetches in progress keep their keys. */
  leaveVaryGroup(group: VaryGroup): void {
    group.size -= 1;
    if (group.size === 0 && this.varyGroups.length > 1)
      this.varyGroups = this.varyGroups.filter((one) => one !== group);
  }
}

/** The part of a thread's cache that belongs to one app. It exists while it uses memory or fetches. */
export class Partition {
  readonly app: string;
  /** Identifies the app settings under which the entries were stored. */
  revision = "";
  /** Increases when all entries are purged. */
  generation = 0;
  resources = new Map<string, Resource>();
  readonly purges = new PurgeLog();
  /** Entries that have not had a hit yet. */
  probation: EntryList;
  popular: EntryList;
  /** Memory of the bodies that are being received. */
  incomingBytes = 0;
  /** Size of the bodies that slow clients are receiving, whether or not they still have an entry. */
  outgoingBytes = 0;
  /** Memory of the purge log, and of removed bodies that slow clients are still receiving. */
  pinnedBytes = 0;
  /** Number of fetches, and of bodies that slow clients are receiving. */
  users = 0;
  backgroundFetches = 0;
  /** The position in the store's list of partitions. */
  index = -1;

  constructor(app: string, totals: { readonly probation: Total; readonly popular: Total }) {
    this.app = app;
    this.probation = new EntryList(totals.probation);
    this.popular = new EntryList(totals.popular);
  }

  get bytes(): number {
    return this.probation.bytes + this.popular.bytes + this.incomingBytes + this.pinnedBytes;
  }
}

/** The sum of several lists. */
export interface Total {
  bytes: number;
}

/** A doubly linked list of entries in the order of their last use. */
export class EntryList {
  bytes = 0;
  oldest: Entry | null = null;
  #newest: Entry | null = null;
  #total: Total;

  constructor(total: Total) {
    this.#total = total;
  }

  add(entry: Entry): void {
    entry.list = this;
    entry.older = this.#newest;
    if (this.#newest === null) this.oldest = entry;
    else this.#newest.newer = entry;
    this.#newest = entry;
    this.bytes += entry.bytes;
    this.#total.bytes += entry.bytes;
  }

  remove(entry: Entry): void {
    const { older, newer } = entry;
    if (older === null) this.oldest = newer;
    else older.newer = newer;
    if (newer === null) this.#newest = older;
    else newer.older = older;
    entry.list = entry.older = entry.newer = null;
    this.bytes -= entry.bytes;
    this.#total.bytes -= entry.bytes;
  }

  /** Counts the list towards another total from now on. */
  moveTo(total: Total): void {
    this.#total.bytes -= this.bytes;
    total.bytes += this.bytes;
    this.#total = total;
  }
}

/** Each group costs a lookup on a miss. Most URLs have one. */
const VARY_GROUPS_MAX = 4;
