/** Holds the state that the cache filters of all apps share on one data-plane thread. */
import type { FilterThread } from "../../exchange/filter.ts";
import { CacheStore, POPULAR_SHARE } from "./cache-store.ts";
import { UncacheableKeys } from "./pending-response.ts";
import { PurgeInbox, PurgeOutbox } from "./purge-channel.ts";
import type { Purge } from "./purges.ts";

/** The number of data-plane threads, and the `[cache]` section. */
export interface CacheConfig {
  readonly threads: number;
  readonly cache: {
    readonly bytes_max: number;
    readonly app_share: number;
    readonly response_bytes_max: number;
  };
}

export class ThreadCache {
  readonly clock: { readonly nowMs: number };
  readonly store: CacheStore;
  readonly inbox: PurgeInbox;
  readonly uncacheable = new UncacheableKeys();
  readonly bodyBytesMax: number;
  /** Null if the process has no other data-plane thread. */
  readonly #outbox: PurgeOutbox | null;

  constructor(thread: FilterThread<CacheConfig>) {
    const { cache, threads } = thread.config;
    const bytesMax = Math.floor(cache.bytes_max / threads);
    const appBytesMax = Math.floor(bytesMax * cache.app_share);
    this.clock = thread;
    this.store = new CacheStore({ bytesMax, appBytesMax }, thread);
    this.inbox = new PurgeInbox(this.store);
    this.bodyBytesMax = Math.min(cache.response_bytes_max, appBytesMax * (1 - POPULAR_SHARE));
    this.#outbox = threads > 1 ? new PurgeOutbox() : null;
  }

  /** Purges URLs on all threads of this process, before any of them looks up another request. */
  invalidate(app: string, urls: readonly string[]): void {
    const purges = urls.map((value): Purge => ({ app, kind: "url", value }));
    if (this.#outbox !== null) this.#outbox.send({ kind: "purges", purges });
    else for (const purge of purges) this.store.purge(purge);
  }
}

/** The cache as it applies to one app. */
export interface AppCache {
  readonly thread: ThreadCache;
  /** Identifies the app's current settings. */
  readonly revision: string;
  /** The name of the app's sticky cookie, or "". */
  readonly stickyCookie: string;
}
