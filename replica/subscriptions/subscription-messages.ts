/**
 * Messages between a subscription thread and its owner.
 *
 * Each stream of lines is a reader, identified by a number that the owner assigns. The thread
 * responds to `open` with `opened` or `refused`. It then sends `chunk` messages of complete lines
 * while the reader has credit, and finally `end`.
 */
import type { MaybeSerialized } from "../driver/serialized-value.ts";
import type { CommitWatch } from "../store/change-stream/commit-watchers.ts";
import type { ErrorRecord } from "../store/errors.ts";

export interface SubscriptionWorkerOptions {
  /** Path of the store's database file, which must exist. */
  readonly databasePath: string;
  /** Path of the SQLite extension that enforces SQL deadlines. */
  readonly deadlinePath: string;
  /** Directory in which subscriptions are stored. It is created if missing. */
  readonly folder: string;
  /**
   * Commit notifications from `StoreClient.watchCommits`. The port is transferred to the thread.
   */
  readonly commits: CommitWatch;
  readonly limits: SubscriptionLimits;
}

/** Limits for subscriptions. The defaults are in `DEFAULT_LIMITS`. */
export interface SubscriptionLimits {
  /** A subscription without readers is removed after this time. */
  readonly idleMs: number;
  /**
   * Time limit for one run of a query. If `firstMsMax` is Infinity, a full read may take longer,
   * and this limits the time between two rows instead.
   */
  readonly queryMsMax: number;
  /** Time limit for the initial run of a new, not restored, subscription. Infinity disables it. */
  readonly firstMsMax: number;
  /** Minimum number of recent changes stored for resuming. */
  readonly retainedChanges: number;
  /** Maximum number of characters queued for a reader before it is dropped. */
  readonly waitingMax: number;
  /** Maximum number of characters sent to a reader but not yet consumed. */
  readonly creditMax: number;
  readonly subscriptionsMax: number;
}

/** The stream that a reader requests. */
export type StreamTarget =
  /** Notifications about changed rows of one table. */
  { readonly kind: "updates"; readonly table: string } | QueryTarget;

/** The stream targets that the subscription threads serve. */
export type QueryTarget =
  /** A query's rows and changes, selected by its SQL with the parameters inlined. */
  | ({ readonly kind: "query"; readonly sql: MaybeSerialized<string> } & ResumePoint)
  /** A query's rows and changes, selected by subscription ID (a hyphenated UUID). */
  | ({ readonly kind: "id"; readonly queryId: string } & ResumePoint);

/** The point at which a subscription stream starts. */
export interface ResumePoint {
  /**
   * Whether the request looks like an automatic reconnect by Corrosion's client. Defaults to false.
   */
  readonly isReconnect?: boolean;
  /** Resume with the changes after this ID and skip the rows. With 0 or null, rows are sent. */
  readonly from: number | null;
  /** Whether to skip the current rows and send only future changes. */
  readonly skipRows: boolean;
}

/** Selects a subscription by hash or, if `hash` is null, by ID. If both are null, selects all. */
export interface SubscriptionFilter {
  readonly hash: string | null;
  readonly id: string | null;
}

/** Details of a subscription, for operators. */
export interface SubscriptionView {
  readonly id: string;
  readonly hash: string;
  readonly sql: string;
  /** Directory that holds the subscription's file. */
  readonly folder: string;
  /** ID of the latest change, or 0 if there is none. */
  readonly lastChangeId: number;
  readonly readers: number;
  /** Milliseconds per second spent on refreshes, averaged over about the last minute. */
  readonly msPerSecond: number;
  /** For each table, the SQL that re-reads the result rows affected by a changed row. */
  readonly statements: readonly { readonly table: string; readonly sql: string }[];
}

/** A message to the subscription thread. */
export type SubscriptionRequest =
  | { readonly kind: "open"; readonly readerId: number; readonly target: QueryTarget }
  /** Returns credit for `size` characters that the reader has consumed. */
  | { readonly kind: "credit"; readonly readerId: number; readonly size: number }
  /** The reader has disconnected, so nothing more is sent to it. */
  | { readonly kind: "leave"; readonly readerId: number }
  /** Requests subscription details. The response is `views` with the same `callId`. */
  | { readonly kind: "view"; readonly callId: number; readonly filter: SubscriptionFilter }
  /** Ends all readers, closes the files and stops the thread. */
  | { readonly kind: "close" };

/** A message from the subscription thread. */
export type SubscriptionEvent =
  /**
   * Sent once, after the database was opened. `kept` lists the SQL of the restored subscriptions.
   */
  | { readonly kind: "ready"; readonly kept: readonly string[] }
  /** Sent instead of `ready` if the database could not be opened. */
  | { readonly kind: "broken"; readonly error: ErrorRecord }
  | {
      readonly kind: "opened";
      readonly readerId: number;
      readonly queryId: string;
      /** Hash of the query as 16 hexadecimal digits. */
      readonly queryHash: string;
    }
  | { readonly kind: "refused"; readonly readerId: number; readonly error: ErrorRecord }
  /**
   * Complete lines with their line feeds. Long chunks are UTF-8 bytes. `size` counts characters.
   */
  | {
      readonly kind: "chunk";
      readonly readerId: number;
      readonly text: string | Uint8Array;
      readonly size: number;
    }
  | { readonly kind: "end"; readonly readerId: number }
  | {
      readonly kind: "views";
      readonly callId: number;
      readonly views: readonly SubscriptionView[];
    }
  /** A message for the operator's log, for example that a subscription was dropped. */
  | { readonly kind: "notice"; readonly text: string };

/** Default limits. They match Corrosion's where it has an equivalent. */
export const DEFAULT_LIMITS: SubscriptionLimits = {
  idleMs: 600_000,
  queryMsMax: 15_000,
  firstMsMax: Infinity,
  retainedChanges: 500,
  // A few seconds of a busy stream. A thousand such readers would still fit in memory.
  waitingMax: 4 * 1024 * 1024,
  creditMax: 256 * 1024,
  // Each subscription keeps a file open.
  subscriptionsMax: 512,
};
