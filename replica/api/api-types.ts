/** The interface between the HTTP API and the replica that it serves. */
import type { ActorId, SqlValue, Statement } from "../types.ts";
import type { MaybeSerialized } from "../driver/serialized-value.ts";
import type { PackedOutcome, PackedStatements } from "../store/thread/store-messages.ts";
import type { StreamTarget } from "../subscriptions/subscription-messages.ts";
import type { LineStream } from "../subscriptions/subscription-worker-handle.ts";
import type { VersionWaiters } from "./routes/version-waiters.ts";

/**
 * Result of a query: the column names and an iterator that fetches pages of rows on demand.
 *
 * Iterating may throw a store error or a query error. To stop early, call `return` on the iterator,
 * as leaving a `for await` loop does. That also settles a pending `next`.
 */
export interface PagedQueryResult<Page> {
  readonly columns: readonly string[];
  readonly pages: AsyncIterableIterator<Page>;
}

/** Header of every response of a replica that lacks the cluster's data. */
export const INCOMPLETE_HEADER = "patina-incomplete";

/** Replica health as reported by `GET /v1/health`. */
export interface Health {
  /** Number of versions that are known to exist but have not been received. */
  readonly gaps: number;
  /** Number of other replicas that are alive. */
  readonly members: number;
  /**
   * 99th percentile of the time from a remote commit until it is applied locally. Null if no change
   * has been received yet.
   */
  readonly p99LagSeconds: number | null;
  /** Number of changesets waiting to be applied. */
  readonly queueSize: number;
}

/** Replica operations that the API uses. Any of them may reject with a store `PatinaError`. */
export interface ApiBackend {
  readonly actorId: ActorId;
  readonly versions: Pick<VersionWaiters, "head" | "wait">;
  /**
   * Runs the statements in one transaction. Fails with `STORE_TIMEOUT` after `timeoutMs`, where 0
   * means no limit.
   */
  transact(
    statements: MaybeSerialized<PackedStatements>,
    timeoutMs: number,
  ): Promise<PackedOutcome>;
  /** Resolves once all finished writes are on the disk, however long that takes. May reject with `STORE_FSYNC`. */
  fsync(): Promise<void>;
  /**
   * Runs a read-only query. Fails with `STORE_TIMEOUT` after `timeoutMs`, where 0 means no limit.
   */
  query(
    statement: Statement,
    timeoutMs: number,
  ): Promise<PagedQueryResult<readonly (readonly SqlValue[])[]>>;
  /** Like `query`, but returns rows as UTF-8 lines of the form `{"row":[1,[...]]}`. */
  queryLines(
    statement: MaybeSerialized<Statement>,
    timeoutMs: number,
  ): Promise<PagedQueryResult<Uint8Array>>;
  /**
   * Opens a subscription or update stream (see `SubscriptionThread.open`). May also reject with a
   * subscription error.
   */
  stream(target: StreamTarget): Promise<LineStream>;
  health(): Health;
  /** Returns whether reads may lack the cluster's rows. If omitted, the replica is complete. */
  isIncomplete?(): boolean;
  /**
   * Returns the members, each actor's highest version and the missing versions for `GET
   * /v1/status`, as a JSON-serializable value.
   */
  status(): unknown;
}
