/**
 * Copies a response from the data-plane thread that has fetched it. An edge would otherwise fetch each
 * response once per thread.
 *
 * A copy is registered like a fetch, so purges and memory limits apply to it in the same way. The waiting
 * request then repeats its lookup, and so passes the same checks as any other hit.
 */
import { BroadcastChannel } from "node:worker_threads";
import { type CacheStore, ENTRY_OVERHEAD_BYTES, type NewEntry } from "./cache-store.ts";
import { copyOf, type EntryCopy, restoreCopy } from "./entry-copy.ts";
import { EntryDirectory, type EntryLocation, type EntryName } from "./entry-directory.ts";
import { sendToChannel } from "./named-channel.ts";
import type { PurgeInbox } from "./purge-channel.ts";
import { type CacheMemory, COUNTER } from "./shared-memory.ts";
import { type VaryRule, varyRuleOf } from "./variants.ts";

export interface WantedEntry extends EntryName {
  readonly revision: string;
  /** The requesting thread already has a stale entry, so another one is of no use. */
  readonly mustBeFresh: boolean;
}

export interface LocalCache {
  readonly clock: { readonly nowMs: number };
  readonly store: CacheStore;
  readonly inbox: PurgeInbox;
}

interface CopyRequest extends WantedEntry {
  readonly id: number;
  readonly from: number;
  readonly bytesMax: number;
}

interface CopyReply {
  readonly id: number;
  readonly copy?: EntryCopy;
  /** Set if the thread has only other variants of the URL. */
  readonly varyId?: string;
}

/** There is one instance per data-plane thread. */
export class SiblingCaches {
  readonly #local: LocalCache;
  readonly #directory: EntryDirectory;
  readonly #thread: number;
  readonly #prefix: string;
  readonly #handlerById = new Map<number, (reply: CopyReply) => void>();
  readonly #retryAtMsByThread = new Map<number, number>();
  #lastId = 0;

  constructor(local: LocalCache, memory: CacheMemory) {
    this.#local = local;
    this.#directory = new EntryDirectory(memory.directory);
    this.#thread = Atomics.add(memory.counters, COUNTER.threads, 1) + 1;
    this.#prefix = memory.channelPrefix;
    const channel = new BroadcastChannel(this.#prefix + this.#thread);
    channel.addEventListener("message", (event) => {
      const message = (event as MessageEvent).data as CopyRequest | CopyReply;
      if ("from" in message) sendToChannel(this.#prefix + message.from, this.#replyTo(message));
      else this.#handlerById.get(message.id)?.(message);
    });
    channel.unref();
  }

  /** Announces a fetched response. `context` is its key without the headers in `Vary`. */
  offer(app: string, context: string, { url, key, response }: NewEntry): void {
    const thread = this.#thread;
    this.#directory.set({ app, url, key }, { thread, bytes: response.bytes });
    if (key !== context) this.#directory.set({ app, url, key: context }, { thread, bytes: 0 });
  }

  /** Stops all threads from copying a response that the machine has superseded. */
  withdraw(name: EntryName): void {
    this.#directory.delete(name);
  }

  /**
   * Copies an entry into the local store, or returns null if no other thread can provide it. If the other
   * thread has only other variants, the promise resolves to their rule, with which the caller can retry.
   */
  copy(wanted: WantedEntry): Promise<VaryRule | null> | null {
    const { clock, inbox, store } = this.#local;
    const location = this.#directory.get(wanted);
    if (location === null || location.thread === this.#thread) return null;
    if (clock.nowMs < (this.#retryAtMsByThread.get(location.thread) ?? 0)) return null;
    // The other thread might not have received a purge that this thread has already applied.
    if (inbox.isPurgeInTransit) return null;
    const resource = store.find(wanted.app, wanted.revision, wanted.url);
    return resource?.copies?.get(wanted.key) ?? this.#startCopy(wanted, location);
  }

  #startCopy(wanted: WantedEntry, location: EntryLocation): Promise<VaryRule | null> {
    const { clock, store } = this.#local;
    const { app, key } = wanted;
    const resource = store.beginFetch(app, wanted.revision, wanted.url);
    const { partition, url } = resource;
    const reservedBytes = location.bytes + url.length + key.length + ENTRY_OVERHEAD_BYTES;
    if (!store.reserve(partition, reservedBytes)) {
      store.endFetch(resource);
      // The attempt may have evicted the caller's stale entry, so the lookup must be repeated.
      return Promise.resolve(null);
    }
    const [purgeSerial, requestedAtMs] = [partition.purges.serial, clock.nowMs];
    const before = resource.entries.get(key);
    const result = this.#request(wanted, location).then(({ copy, varyId }) => {
      store.release(partition, reservedBytes);
      // A fetch that has finished in the meantime has stored a newer response.
      if (copy !== undefined && resource.entries.get(key) === before) {
        const restored = restoreCopy(copy, store, { app, requestedAtMs });
        store.add(resource, { ...restored, url, key, purgeSerial });
      }
      resource.copies?.delete(key);
      if (resource.copies?.size === 0) resource.copies = null;
      store.endFetch(resource);
      return varyId === undefined ? null : varyRuleOf(varyId);
    });
    (resource.copies ??= new Map()).set(key, result);
    return result;
  }

  /** Resolves to an empty reply if the other thread has stalled or has been replaced. */
  #request(wanted: WantedEntry, { thread, bytes }: EntryLocation): Promise<CopyReply> {
    const id = (this.#lastId += 1);
    const { promise, resolve } = Promise.withResolvers<CopyReply>();
    const finish = (reply: CopyReply): void => {
      clearTimeout(timer);
      this.#handlerById.delete(id);
      resolve(reply);
    };
    const timer = setTimeout(() => {
      this.#retryAtMsByThread.set(thread, this.#local.clock.nowMs + RETRY_MS);
      this.withdraw(wanted);
      finish({ id });
    }, COPY_MS_MAX).unref();
    this.#handlerById.set(id, finish);
    const request: CopyRequest = { ...wanted, id, from: this.#thread, bytesMax: bytes };
    sendToChannel(this.#prefix + thread, request);
    return promise;
  }

  #replyTo(request: CopyRequest): CopyReply {
    const { clock, inbox, store } = this.#local;
    const { id } = request;
    inbox.poll();
    const resource = store.peek(request.app, request.revision, request.url);
    const entry = resource?.entries.get(request.key);
    if (entry === undefined || !store.isValid(entry)) {
      const varyId = resource?.varyGroups[0]?.rule.id ?? "";
      if (varyId !== "") return { id, varyId };
      this.withdraw(request);
      return { id };
    }
    const { response } = entry;
    if (response.bytes > request.bytesMax) return { id };
    if (request.mustBeFresh && !response.isUsableAt(clock.nowMs, 0)) return { id };
    store.touch(entry);
    return { id, copy: copyOf(entry, clock.nowMs) };
  }
}

/** Time after which a request goes to the machine instead. It is similar to a distant round trip. */
export const COPY_MS_MAX = 240;
/** Time for which a thread that has not replied is not asked for copies. */
const RETRY_MS = 10_000;
