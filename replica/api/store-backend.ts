/**
 * The production `ApiBackend`. It sends writes and object requests to the store and queries to the
 * query threads. Each commit is reported to the replica in the same event-loop iteration in which
 * the store responds.
 */
import { PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { ActorId, LocalCommit } from "../types.ts";
import type { QueryThread } from "../query/query-thread.ts";
import type { StoreClient } from "../store/thread/store-client.ts";
import type { SubscriptionThread } from "../subscriptions/subscription-thread.ts";
import type { ApiBackend, Health } from "./api-types.ts";
import type { SettingsSchema } from "#base/settings-schema.ts";
import { patchSettingsColumn } from "#base/settings-patch.ts";
import { storeError } from "../store/errors.ts";

export interface StoreBackendOptions {
  readonly store: Pick<
    StoreClient,
    | "actorId"
    | "transactPacked"
    | "putObject"
    | "patchApp"
    | "deleteObject"
    | "actOnObject"
    | "getObject"
    | "listObjects"
  >;
  /** Defines the settings that apps can have. */
  readonly settings: SettingsSchema;
  readonly queries: Pick<QueryThread, "query" | "queryLines">;
  readonly streams: Pick<SubscriptionThread, "open">;
  readonly versions: ApiBackend["versions"];
  readonly drain: ApiBackend["drain"];
  /** Returns whether this host must not take over the objects of the host with this actor ID. */
  readonly isProtectedOwner: (actorId: ActorId) => boolean;
  readonly health: () => Health;
  /** Receives an alert for each rejected claim to a port that another app has. */
  readonly log?: Logger;
  /** Called for each commit, in version order. Must not throw. */
  readonly onCommit: (commit: LocalCommit) => void;
  /** Called after a write that may have changed this host's machines or their checks. */
  readonly onMachines?: (() => void) | undefined;
  /** Returns a new NTP64 timestamp from the replica's hybrid logical clock. */
  readonly stamp: () => bigint;
  /** Returns the JSON-serializable body of `GET /v1/status`. */
  readonly status: () => unknown;
}

export function createStoreBackend(options: StoreBackendOptions): ApiBackend {
  const { store, queries, stamp } = options;
  const actorId: ActorId = store.actorId;
  const told = (commit: LocalCommit | null): number | null => {
    if (commit !== null) options.onCommit(commit);
    return commit?.version ?? null;
  };
  const checkTakeOver = async (owner: string): Promise<void> => {
    const node = await store.getObject("nodes", owner);
    if (node === null || !options.isProtectedOwner(node.actorId.toLowerCase())) return;
    const text =
      `node ${owner} is up, so routing.owner_writes_only protects its objects; send the request` +
      " to that node, stop it, or set routing.take_over_live_owners on this host";
    throw storeError("STORE_OWNER", text);
  };
  const reportPortConflict = (error: unknown): never => {
    if (error instanceof PatinaError && error.details["port"] !== undefined)
      options.log?.error("port-conflict", error.message, error.details);
    throw error;
  };
  return {
    actorId,
    drain: options.drain,
    act: async (action, conditions) => {
      if (conditions?.takeOverFrom !== undefined) await checkTakeOver(conditions.takeOverFrom);
      const { commit, existed } = await store.actOnObject(action, stamp(), conditions);
      return { version: told(commit), existed };
    },
    settings: options.settings,
    versions: options.versions,
    transact: async (statements, timeoutMs) => {
      const answer = await store.transactPacked(statements, stamp(), timeoutMs);
      // nextTick runs after the promises that write the response, so the client can already read
      // it, but before any other I/O is handled.
      process.nextTick(() => {
        told(answer.commit);
        options.onMachines?.();
      });
      return answer;
    },
    query: (statement, timeoutMs) => queries.query(statement, timeoutMs),
    queryLines: (statement, timeoutMs) => queries.queryLines(statement, timeoutMs),
    stream: (target) => options.streams.open(target),
    health: options.health,
    put: async (kind, document, conditions) => {
      if (conditions?.takeOverFrom !== undefined) await checkTakeOver(conditions.takeOverFrom);
      const putting = store.putObject(kind, document, stamp(), conditions);
      const version = told(
        await (kind === "hostnames" ? putting.catch(reportPortConflict) : putting),
      );
      // Check definitions can change without creating a version.
      if (kind === "machines") options.onMachines?.();
      return { version, existed: true };
    },
    patchApp: async (id, patch) => {
      // The store has no settings schema, so the patch is applied here. It is applied again if
      // another write changed the settings in the meantime.
      for (;;) {
        const before = (await store.getObject("apps", id))?.settings ?? null;
        const after = patchSettingsColumn(options.settings, before, patch);
        if (!after.ok) throw storeError("STORE_OBJECT", after.error);
        const { commit, result } = await store.patchApp(
          id,
          { before, after: after.value },
          stamp(),
        );
        if (result !== "stale") return { version: told(commit), existed: result === "written" };
      }
    },
    remove: async (kind, id, conditions) => {
      if (conditions?.takeOverFrom !== undefined) await checkTakeOver(conditions.takeOverFrom);
      const { commit, existed } = await store.deleteObject(kind, id, stamp(), conditions);
      const version = told(commit);
      if (kind === "machines") options.onMachines?.();
      return { version, existed };
    },
    get: (kind, id) => store.getObject(kind, id),
    list: (kind, request) => store.listObjects(kind, request),
    status: () => options.status(),
  };
}
