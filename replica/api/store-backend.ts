/**
 * The production `ApiBackend`. It sends transactions to the store and queries to the query threads.
 * Each commit is reported to the replica in the same event-loop iteration in which the store responds.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import type { OwnHistoryDriver } from "../driver/own-history-driver.ts";
import type { ActorId, LocalCommit } from "../types.ts";
import type { QueryThread } from "../query/query-thread.ts";
import { isStoreClosed, storeError } from "../store/errors.ts";
import type { StoreClient } from "../store/thread/store-client.ts";
import type { SubscriptionThread } from "../subscriptions/subscription-thread.ts";
import type { ApiBackend, Health } from "./api-types.ts";

export interface StoreBackendOptions {
  readonly store: Pick<StoreClient, "actorId" | "transactPacked" | "fsync">;
  readonly queries: Pick<QueryThread, "query" | "queryLines">;
  readonly streams: Pick<SubscriptionThread, "open">;
  readonly versions: ApiBackend["versions"];
  readonly health: () => Health;
  /** If omitted, the replica is complete. */
  readonly completeness?: Pick<OwnHistoryDriver, "state" | "isComplete" | "awaitComplete">;
  /** Called for each commit, in version order. Must not throw. */
  readonly onCommit: (commit: LocalCommit) => void;
  /** Called after each successful transaction, even if it created no version. */
  readonly onTransaction?: (commit: LocalCommit | null) => void;
  /** Returns a new NTP64 timestamp from the replica's hybrid logical clock. */
  readonly stamp: () => bigint;
  /** Returns the JSON-serializable body of `GET /v1/status`. */
  readonly status: () => unknown;
}

export function createStoreBackend(options: StoreBackendOptions): ApiBackend {
  const { store, queries, stamp, completeness } = options;
  /** Runs a transaction. If it depends on missing rows, waits for them and runs it again. */
  const transact: ApiBackend["transact"] = async (statements, timeoutMs) => {
    if (completeness !== undefined && !completeness.isComplete) {
      // Serialized statements are transferred to the store thread.
      const copy = statements instanceof Uint8Array ? new Uint8Array(statements) : statements;
      try {
        return await store.transactPacked(copy, stamp(), timeoutMs, completeness.state);
      } catch (error) {
        if (!(error instanceof PatinaError) || error.code !== "STORE_INCOMPLETE") throw error;
      }
      await completeness.awaitComplete();
    }
    return await store.transactPacked(statements, stamp(), timeoutMs);
  };
  const actorId: ActorId = store.actorId;
  return {
    actorId,
    versions: options.versions,
    transact: async (statements, timeoutMs) => {
      const answer = await transact(statements, timeoutMs);
      // nextTick runs after the promises that request the fsync for the response, but before any other
      // I/O is handled.
      process.nextTick(() => {
        if (answer.commit !== null) options.onCommit(answer.commit);
        options.onTransaction?.(answer.commit);
      });
      return answer;
    },
    fsync: () => store.fsync().catch(throwFsyncError),
    query: (statement, timeoutMs) => queries.query(statement, timeoutMs),
    queryLines: (statement, timeoutMs) => queries.queryLines(statement, timeoutMs),
    stream: (target) => options.streams.open(target),
    health: options.health,
    isIncomplete: () => completeness?.state === "incomplete",
    status: () => options.status(),
  };
}

/** The store's own code, `STORE_FULL`, would report that the write was rolled back. */
function throwFsyncError(cause: unknown): never {
  if (isStoreClosed(cause)) throw cause;
  const effect = "the write has taken effect, but a power failure can lose it";
  throw storeError("STORE_FSYNC", `${errorText(cause)}; ${effect}`, { cause });
}
