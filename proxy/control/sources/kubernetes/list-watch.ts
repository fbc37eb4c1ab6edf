/**
 * Follows one kind of object: lists it, and then watches it from the list's version. A list is delivered only
 * when all of its pages have arrived, so a failure can never look like a deletion.
 */
import { backoffMs } from "#base/backoff.ts";
import { errorText } from "#base/errors.ts";
import { pause } from "#base/time-limit.ts";
import { type ApiClient, ApiError, hasStatus } from "./api-client.ts";
import { listPath, reduceObject } from "./api-paths.ts";
import type { Kind, KubeObject } from "./core/resources.ts";

export interface ObjectSink {
  replace(objects: readonly KubeObject[]): void;
  put(object: KubeObject): void;
  delete(object: KubeObject): void;
  /** Receives the reason and the error if the kind cannot be read, and null when it can be read again. */
  setProblem(problem: string | null, error?: unknown): void;
}

interface FollowOptions {
  readonly client: Pick<ApiClient, "call" | "stream">;
  readonly kind: Kind;
  readonly sink: ObjectSink;
  readonly signal: AbortSignal;
  /** Minimum time between the starts of two attempts. It doubles after each failure. */
  readonly retryMs?: number;
}

interface Page {
  readonly metadata?: { readonly resourceVersion?: string; readonly continue?: string };
  readonly items?: readonly KubeObject[] | null;
}

interface WatchEvent {
  readonly type: "ADDED" | "MODIFIED" | "DELETED" | "BOOKMARK" | "ERROR";
  readonly object: KubeObject & { readonly code?: number; readonly message?: string };
}

/** Resolves when `signal` aborts, and never rejects. */
export async function followKind(options: FollowOptions): Promise<void> {
  const { client, kind, sink, signal, retryMs = RETRY_MS } = options;
  let version: string | null = null;
  let failures = 0;
  while (!signal.aborted) {
    const startedMs = performance.now();
    let isErrorEvent = false;
    // A watch that the server accepts may stay idle, so its success shows only in the absence of an error.
    const confirm = (): void => {
      failures = 0;
      sink.setProblem(null);
    };
    let confirmation: NodeJS.Timeout | undefined;
    try {
      version ??= await list(options);
      confirmation = setTimeout(confirm, retryMs);
      const query = {
        watch: "true",
        allowWatchBookmarks: "true",
        timeoutSeconds: String(WATCH_SECONDS),
      };
      const path = listPath(kind, { ...query, resourceVersion: version });
      for await (const { type, object } of client.stream<WatchEvent>(path, signal, IDLE_MS)) {
        isErrorEvent = type === "ERROR";
        if (type === "ERROR") throw new ApiError(object.code ?? 500, object.message);
        if (type === "DELETED") sink.delete(object);
        else if (type !== "BOOKMARK") sink.put(reduceObject(kind, object));
        version = object.metadata.resourceVersion ?? null;
      }
    } catch (error) {
      // 410 means that the version has expired, and 504 that the server does not know it, as after a restore.
      if (isErrorEvent || hasStatus(error, 410, 504)) version = null;
      failures += 1;
      const isRoutine =
        failures === 1 && !signal.aborted && (version !== null || hasStatus(error, 410));
      if (!isRoutine && !signal.aborted) sink.setProblem(errorText(error), error);
    }
    clearTimeout(confirmation);
    const delayMs = backoffMs(failures - 1, {
      firstMs: retryMs,
      maxMs: RETRY_FACTOR_MAX * retryMs,
    });
    await pause(startedMs + delayMs - performance.now(), signal);
  }
}

/** Delivers a complete list, and returns its version. */
async function list(options: FollowOptions): Promise<string> {
  const { objects, version } = await listKind(options);
  options.sink.replace(objects);
  return version;
}

/** Returns all objects of a kind. Rejects if any page fails. */
export async function listKind({
  client,
  kind,
  signal,
}: Pick<FollowOptions, "client" | "kind" | "signal">) {
  const objects: KubeObject[] = [];
  let next = "";
  for (;;) {
    const path = listPath(kind, { limit: String(PAGE_SIZE), continue: next });
    const { metadata, items } = await client.call<Page>(path, { signal });
    if (!metadata?.resourceVersion || items === undefined)
      throw new Error("the response is not a list");
    for (const item of items ?? []) objects.push(reduceObject(kind, item));
    next = metadata.continue ?? "";
    if (next === "") return { objects, version: metadata.resourceVersion };
  }
}

const PAGE_SIZE = 500;
const RETRY_MS = 500;
const RETRY_FACTOR_MAX = 16;
/** The server ends each watch after this time, so a longer silence means that the connection is dead. */
const WATCH_SECONDS = 50;
const IDLE_MS = 60_000;
