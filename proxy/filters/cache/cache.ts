/**
 * Serves an app's responses from memory, as a shared cache of RFC 9111.
 *
 * Only the edge that the client is connected to stores and serves responses. If a gateway did too, an edge
 * that has applied a purge could refill itself from a gateway that has not.
 *
 * An entry belongs to the app whose machine has produced it, also if another app's rule has routed the
 * request there. It holds the response after that app's filters, so a change of its settings purges the app.
 */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { namePrefix } from "#model/settings/setting-syntax.ts";
import { matchedPath, plainName } from "#model/settings/foreign-syntax.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { defineFilter, type FilterThread } from "../../exchange/filter.ts";
import { type CompressionSetting, offeredBy } from "../../http/content-codings.ts";
import { CacheFilter } from "./cache-filter.ts";
import { CacheRules } from "./cache-rules.ts";
import { type CacheOptions, cacheSetting } from "./cache-setting.ts";
import { digestOf, SettingsDigests } from "./provenance.ts";
import { type AppCache, type CacheConfig, ThreadCache } from "./thread-cache.ts";

export const cache = defineFilter({
  name: "cache",
  settings: {
    cache: defineSetting(cacheSetting, {
      writers: ["token", "namespace"],
      label: "owned",
      syntax: {
        default_lifetimes: { paths: matchedPath, extensions: plainName },
        bypass_paths: matchedPath,
        bypass_cookies: namePrefix,
        ignore_query: namePrefix,
      },
    }),
  },
  onInvalid: "ignore",
  compile(settings, thread: FilterThread<CacheConfig>, source) {
    const digests = thread.once(createDigests);
    digests.add(settings, source?.column ?? "");
    if (!settings.cache) return null;
    const { compression = false, sticky_cookie: stickyCookie = "" } = settings as AppSettings;
    const shared = thread.once(createThreadCache);
    const digest = digestOf(source?.column ?? "");
    // The serial changes when an app is deleted and recreated, but starts over in a rebuilt routing table.
    const revision = `${source?.serial} ${digest}`;
    const app: AppCache = {
      thread: shared,
      rules: rulesOf(settings.cache),
      offered: offeredBy(compression as CompressionSetting),
      digests,
      generations: shared.generations,
      digest,
      revision,
      stickyCookie: stickyCookie as string,
    };
    return new CacheFilter(app);
  },
  describe(_settings, { cacheResult, method }) {
    if (cacheResult !== "") return null;
    const isRead = method === "GET" || method === "HEAD";
    return isRead ? "off, because cache.bytes_max is 0" : `does not apply to ${method} requests`;
  },
});

function rulesOf(setting: CacheOptions | boolean): CacheRules {
  return new CacheRules(typeof setting === "object" ? setting : {});
}

function createThreadCache(thread: FilterThread<CacheConfig>): ThreadCache {
  return new ThreadCache(thread);
}

function createDigests(thread: FilterThread): SettingsDigests {
  return new SettingsDigests(thread);
}
