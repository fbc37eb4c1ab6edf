/** Holds the state that the cache filters of all apps share on one data-plane thread. */
import type { AppSettings } from "#base/settings-schema.ts";
import type { FilterThread } from "../../exchange/filter.ts";
import { type Probe, serveProbes } from "./cache-probe.ts";
import type { KeySources } from "./cache-request.ts";
import { CacheStore, POPULAR_SHARE } from "./cache-store.ts";
import { type PurgeInbox, PurgeOutbox } from "./purge-channel.ts";
import type { Purge } from "./purges.ts";
import { cacheMemory } from "./shared-memory.ts";
import { SiblingCaches } from "./sibling-caches.ts";
import { UNCACHEABLE_WORDS, UncacheableKeys } from "./uncacheable-keys.ts";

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
  readonly uncacheable: UncacheableKeys;
  /** False if the edge stores nothing. As a gateway, it still lets other edges store its responses. */
  readonly isOn: boolean;
  readonly bodyBytesMax: number;
  /** The cache of each compiled version of an app's settings. */
  readonly apps = new WeakMap<AppSettings, AppCache>();
  /** These two are null if the process has no other data-plane thread. */
  readonly siblings: SiblingCaches | null;
  readonly #outbox: PurgeOutbox | null;

  constructor(thread: FilterThread<CacheConfig>, inbox: PurgeInbox) {
    const { cache, threads } = thread.config;
    const bytesMax = Math.floor(cache.bytes_max / threads);
    const appBytesMax = Math.floor(bytesMax * cache.app_share);
    this.clock = thread;
    this.isOn = cache.bytes_max > 0;
    this.store = new CacheStore({ bytesMax, appBytesMax }, thread);
    this.inbox = inbox;
    inbox.store = this.store;
    this.bodyBytesMax = Math.min(cache.response_bytes_max, appBytesMax * (1 - POPULAR_SHARE));
    this.#outbox = threads > 1 ? new PurgeOutbox() : null;
    const memory = cacheMemory();
    this.uncacheable = new UncacheableKeys(
      memory?.uncacheable ?? new Int32Array(UNCACHEABLE_WORDS),
      () => thread.sharedNowMs(),
    );
    this.siblings = threads > 1 && memory !== undefined ? new SiblingCaches(this, memory) : null;
    serveProbes((probe) => this.#lifetimesOf(probe, thread.settingsOf(probe.app)));
  }

  /** Purges URLs on all threads of this process, before any of them looks up another request. */
  invalidate(app: string, urls: readonly string[]): void {
    const purges = urls.map((value): Purge => ({ app, kind: "url", value }));
    if (this.#outbox !== null) this.#outbox.send({ kind: "purges", purges });
    else for (const purge of purges) this.store.purge(purge);
  }

  #lifetimesOf({ app, url }: Probe, settings: AppSettings): number[] {
    const cache = this.apps.get(settings);
    if (cache === undefined) return [];
    this.inbox.poll();
    const entries =
      this.store
        .find(app, cache.revision, cache.rules.withoutIgnored(url))
        ?.entries.values()
        .take(PROBED_MAX) ?? [];
    return [...entries]
      .filter((entry) => this.store.isValid(entry))
      .map(
        ({ response }) =>
          response.freshness.lifetimeSeconds - Math.floor(response.ageAt(this.clock.nowMs)),
      );
  }
}

/** The cache as it applies to one app. */
export interface AppCache extends KeySources {
  readonly thread: ThreadCache;
  /** Like `digest`, but also changes if this edge receives the same settings again. */
  readonly revision: string;
  /** The name of the app's sticky cookie, or "". */
  readonly stickyCookie: string;
}

/** Maximum number of a URL's variants that a probe reports. */
const PROBED_MAX = 64;
