/** Holds the state that the cache filters of all apps share on one data-plane thread. */
import type { FilterThread } from "../../exchange/filter.ts";
import type { KeySources } from "./cache-request.ts";
import type { PendingResponse } from "./pending-response.ts";
import { cacheMemory, type CacheSection, createCacheMemory } from "./shared-memory.ts";
import { CacheStore } from "./store/cache-store.ts";
import { POPULAR_SHARE } from "./store/eviction.ts";
import { HostGenerations } from "./store/host-generations.ts";
import { UncacheableKeys } from "./uncacheable-keys.ts";

export interface CacheConfig {
  readonly cache: CacheSection;
}

export class ThreadCache {
  readonly clock: { readonly nowMs: number };
  readonly store: CacheStore;
  readonly generations: HostGenerations;
  readonly uncacheable: UncacheableKeys;
  /** False if the edge stores nothing. As a gateway, it still lets other edges store its responses. */
  readonly isOn: boolean;
  readonly bodyBytesMax: number;
  /** The fetches that other requests can wait for, by `FetchPlan.pendingKey`. */
  readonly pending = new Map<string, PendingResponse>();
  readonly backgroundFetchesByApp = new Map<string, number>();

  constructor(thread: FilterThread<CacheConfig>) {
    const { cache } = thread.config;
    // An engine that runs outside an edge process, as in a test, has a private cache.
    const memory = cacheMemory() ?? createCacheMemory(cache);
    this.clock = thread;
    this.store = new CacheStore(memory, {
      get nowMs() {
        return thread.nowMs;
      },
      offsetMs: thread.sharedNowMs() - performance.now(),
    });
    this.generations = new HostGenerations(memory);
    this.uncacheable = new UncacheableKeys(memory.uncacheable, () => thread.sharedNowMs());
    this.isOn = memory.bytesMax > 0;
    const incomingBytesMax = memory.bytesMax * memory.appShare * (1 - POPULAR_SHARE);
    this.bodyBytesMax = Math.min(cache.response_bytes_max, incomingBytesMax);
  }
}

/** The cache as it applies to one app. */
export interface AppCache extends KeySources {
  readonly thread: ThreadCache;
  /** The name of the app's sticky cookie, or "". */
  readonly stickyCookie: string;
}
