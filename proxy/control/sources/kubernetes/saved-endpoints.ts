/**
 * Checks a starting edge's saved endpoints against the pods. Kubernetes reuses addresses quickly, so
 * after a downtime they may lead to another namespace. Only the holder of the Lease removes such endpoints.
 */
import { pause } from "#base/time-limit.ts";
import { type ApiClient, hasStatus } from "./api-client.ts";
import { isPermitted } from "./core/backends.ts";
import { createModel, type TranslatorSettings } from "./core/model.ts";
import { keyOf, type Pod } from "./core/resources.ts";
import { Tracker } from "./core/tables.ts";
import { listKind } from "./list-watch.ts";
import type { ObjectStore } from "./object-store.ts";

interface CheckOptions {
  readonly client: Pick<ApiClient, "call" | "stream">;
  readonly store: Pick<ObjectStore, "list">;
  readonly settings: TranslatorSettings;
  readonly pollMs?: number;
}

interface SavedEndpoint {
  readonly id: string;
  readonly ip: string;
  readonly namespace: string;
}

/** Resolves when no outdated endpoint is stored. Rejects if that cannot be established in time. */
export async function awaitValidEndpoints(options: CheckOptions): Promise<void> {
  const { store, pollMs = POLL_MS } = options;
  const signal = AbortSignal.timeout(REMOVAL_TIMEOUT_MS);
  // The pods are listed last, so that they include those of all endpoints.
  const saved = await readEndpoints(store);
  if (saved.length === 0) return;
  const model = createModel(new Tracker(), options.settings);
  const pods = await listPods(options);
  model.inputs.Pod.replaceAll(new Map(pods.map((pod) => [keyOf(pod.metadata), pod])));
  let outdated = saved.filter(({ ip, namespace }) => !isPermitted(model, namespace, ip));
  while (outdated.length > 0) {
    if (signal.aborted) throw new Error(`the endpoint ${outdated[0]?.ip} has not been removed`);
    const stored = new Set((await readEndpoints(store)).map(({ id }) => id));
    outdated = outdated.filter(({ id }) => stored.has(id));
    // The last pause lets the routing table apply the removals.
    await pause(pollMs, signal);
  }
}

/** An API server that has just started responds with 429 until its caches are filled. */
async function listPods({ client, pollMs = POLL_MS }: CheckOptions): Promise<Pod[]> {
  const signal = AbortSignal.timeout(LIST_TIMEOUT_MS);
  for (;;) {
    try {
      return (await listKind({ client, kind: "Pod", signal })).objects;
    } catch (error) {
      if (!hasStatus(error, 429) || signal.aborted) throw error;
    }
    await pause(pollMs, signal);
  }
}

async function readEndpoints(store: CheckOptions["store"]): Promise<SavedEndpoint[]> {
  const endpoints: SavedEndpoint[] = [];
  for (let after: string | null = ""; after !== null;) {
    const { objects, next } = await store.list("machines", after);
    for (const { id, appId = "" } of objects) {
      const ip = /^k8s:([\da-f.:]+):[\da-f]+$/.exec(id)?.[1];
      const namespace = /^k8s:service:([\w-]+)\./.exec(appId)?.[1];
      if (ip !== undefined && namespace !== undefined) endpoints.push({ id, ip, namespace });
    }
    after = next;
  }
  return endpoints;
}

const POLL_MS = 1_000;
const LIST_TIMEOUT_MS = 20_000;
/** An edge without peers needs 30 seconds to acquire the Lease, and must then list the cluster. */
const REMOVAL_TIMEOUT_MS = 80_000;
