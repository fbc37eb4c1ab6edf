/**
 * Serves an app's responses from memory, as a shared cache of RFC 9111.
 *
 * Only the edge that the client is connected to stores and serves responses. If a gateway did too, an edge
 * that has applied a purge could refill itself from a gateway that has not.
 *
 * An entry belongs to the app whose machine has produced it, also if another app's rule has routed the
 * request there. It holds the response after that app's filters, so a change of its settings purges the app.
 */
import { hash } from "node:crypto";
import { flag } from "#base/setting-values.ts";
import type { AppSettings } from "#base/settings-schema.ts";
import { defineFilter, type FilterThread } from "../../exchange/filter.ts";
import { CacheFilter } from "./cache-filter.ts";
import { type CacheConfig, ThreadCache } from "./thread-cache.ts";

export const cache = defineFilter({
  name: "cache",
  settings: { cache: flag },
  onInvalid: "ignore",
  compile(settings, thread: FilterThread<CacheConfig>, source) {
    if (settings.cache !== true || thread.config.cache.bytes_max === 0) return null;
    const { sticky_cookie: stickyCookie = "" } = settings as AppSettings;
    return new CacheFilter({
      thread: thread.once(createThreadCache),
      // The serial changes when an app is deleted and recreated, but starts over in a rebuilt routing table.
      revision: hash("sha256", `${source?.serial} ${source?.column}`, "base64"),
      stickyCookie: stickyCookie as string,
    });
  },
  explain({ cache: isOn }, request) {
    if (isOn !== true) return null;
    const { method, host, target } = request;
    if (method !== "GET" && method !== "HEAD") return `forwards ${method} requests`;
    const hasCredentials = request.headerValues("authorization").length > 0;
    const condition = hasCredentials ? "is marked public or s-maxage" : "has explicit freshness";
    // The query is omitted, because it may contain a secret.
    return `a hit if a response for ${host}${target.split("?", 1)[0]} is stored; after a miss, stores a response that ${condition}`;
  },
});

function createThreadCache(thread: FilterThread<CacheConfig>): ThreadCache {
  return new ThreadCache(thread);
}
