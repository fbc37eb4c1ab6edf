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
import { describeEntries } from "./cache-probe.ts";
import { bypassingHeaderOf } from "./cache-request.ts";
import { PurgeInbox } from "./purge-channel.ts";
import { type CacheConfig, ThreadCache } from "./thread-cache.ts";

export const cache = defineFilter({
  name: "cache",
  settings: { cache: flag },
  onInvalid: "ignore",
  compile(settings, thread: FilterThread<CacheConfig>, source) {
    // This first runs when the thread starts, for the apps without settings.
    thread.once(createInbox);
    if (settings.cache !== true || thread.config.cache.bytes_max === 0) return null;
    const { sticky_cookie: stickyCookie = "" } = settings as AppSettings;
    const shared = thread.once(createThreadCache);
    // The serial changes when an app is deleted and recreated, but starts over in a rebuilt routing table.
    const revision = hash("sha256", `${source?.serial} ${source?.column}`, "base64");
    shared.revisions.set(settings, revision);
    return new CacheFilter({ thread: shared, revision, stickyCookie: stickyCookie as string });
  },
  explain: ({ cache: isOn }) => (isOn === true ? "stores responses with explicit freshness" : null),
  async inspect(app, request, config) {
    const { method, host, target } = request;
    if (config.cache.bytes_max === 0) return "off, because cache.bytes_max is 0";
    if (method !== "GET" && method !== "HEAD") return `does not apply to ${method} requests`;
    const bypassing = bypassingHeaderOf(request);
    if (bypassing !== null) return `bypassed because of the header ${bypassing}`;
    return await describeEntries({ app, url: host + target }, config.threads);
  },
});

function createThreadCache(thread: FilterThread<CacheConfig>): ThreadCache {
  return new ThreadCache(thread, thread.once(createInbox));
}

function createInbox(): PurgeInbox {
  return new PurgeInbox();
}
