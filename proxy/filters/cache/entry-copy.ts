/** Converts a cache entry to and from the form in which it passes between threads. */
import type { Header } from "../../exchange/filter.ts";
import type { CacheStore, NewEntry } from "./cache-store.ts";
import type { Entry } from "./entries.ts";
import type { Freshness } from "./freshness.ts";
import { StoredResponse } from "./stored-response.ts";
import { varyRuleOf } from "./variants.ts";

export interface EntryCopy {
  readonly status: number;
  readonly headers: readonly Header[];
  readonly freshness: Freshness;
  /** Time since the response arrived. Each thread has a separate clock. */
  readonly residentMs: number;
  readonly chunks: readonly Uint8Array[];
  readonly varyId: string;
  readonly tags: readonly number[];
}

export function copyOf({ response, tags, varyGroup }: Entry, nowMs: number): EntryCopy {
  const { status, headers, freshness, receivedAtMs, body } = response;
  const [residentMs, varyId] = [nowMs - receivedAtMs, varyGroup.rule.id];
  return { status, headers, freshness, residentMs, chunks: body.chunks, varyId, tags };
}

/** The age counts from `requestedAtMs`, so the time in transit cannot extend the lifetime. */
export function restoreCopy(
  { status, headers, freshness, residentMs, chunks, varyId, tags }: EntryCopy,
  store: CacheStore,
  { app, requestedAtMs }: { readonly app: string; readonly requestedAtMs: number },
): Pick<NewEntry, "response" | "tags" | "varyRule"> {
  const buffers = chunks.map((one) => Buffer.from(one.buffer, one.byteOffset, one.length));
  const length = buffers.reduce((sum, one) => sum + one.length, 0);
  const parts = { status, headers, freshness, receivedAtMs: requestedAtMs - residentMs };
  const response = new StoredResponse(parts, store.createBody(app, buffers, length));
  return { response, tags, varyRule: varyRuleOf(varyId) };
}
