/** Stores and reads entries whose bodies can be verified. Worker threads use it too. */
import type { StoredBody } from "../stored-response.ts";
import type { CacheStore, Entry } from "./cache-store.ts";
import type { EntryWriter } from "./entry-writer.ts";
import { tagHashesOf } from "./purge-log.ts";

interface Fetch {
  readonly app: string;
  readonly url: string;
  readonly tag?: string;
  readonly key?: string;
  /** Returns the text that the body repeats, which is also the `ETag`. It runs once the fetch has begun. */
  readonly text?: () => string;
}

/** Begins a fetch. The returned function starts its response, or returns null if there is no memory. */
export function beginFetch(store: CacheStore, fetch: Fetch): (bytes: number) => EntryWriter | null {
  const { app, url, tag = "", key = "" } = fetch;
  const ticket = store.shared.ticketFor(app, url);
  const text = fetch.text?.() ?? url;
  const tags = tagHashesOf([tag]) ?? [];
  const upstreamTarget = url.slice(url.indexOf("/"));
  const identity = { app, revision: "", url, upstreamTarget, key, varyId: "", tags };
  const head = { status: 200, lines: `etag: ${text}\r\n`, freshness: FRESHNESS, receivedAtMs: 0 };
  return (bytes) => {
    const writer = store.open(ticket, { identity, head }, 0);
    if (writer?.write(Buffer.alloc(bytes, text), 0, bytes) === true) return writer;
    writer?.close();
    return null;
  };
}

export function put(store: CacheStore, fetch: Fetch, bytes: number): boolean {
  return beginFetch(store, fetch)(bytes)?.commit() === true;
}

export function find(store: CacheStore, { app, url, key = "" }: Fetch): Entry | null {
  return store.find({ app, revision: "", url }, () => key);
}

export function isIntact({
  etag,
  body,
}: {
  readonly etag: string;
  readonly body: StoredBody;
}): boolean {
  const copy = Buffer.allocUnsafe(body.length);
  body.chunks.reduce((at, chunk) => at + chunk.copy(copy, at), 0);
  return copy.equals(Buffer.alloc(body.length, etag));
}

const FRESHNESS = {
  ageSeconds: 0,
  lifetimeSeconds: 60,
  whileRevalidateSeconds: 0,
  ifErrorSeconds: 0,
  isPublic: false,
};
