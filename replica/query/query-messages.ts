/**
 * Messages between a query thread and its owner. The owner opens a query and receives its columns,
 * then requests one page of rows at a time. The thread sends nothing unrequested except failures.
 */
import type { SqlValue, Statement } from "../types.ts";
import type { MaybeSerialized } from "../driver/serialized-value.ts";
import type { ErrorRecord } from "../store/errors.ts";

export interface QueryWorkerOptions {
  readonly databasePath: string;
  readonly extensionPath: string;
  readonly deadlinePath: string;
  /** A query is aborted if its next page is not requested within this time. */
  readonly idleMs: number;
  /**
   * ID of the query that SQLite is executing, or 0. It identifies the cause if the thread hangs.
   */
  readonly stepping: Int32Array<SharedArrayBuffer>;
}

/** One page of result rows. */
export type QueryPage = readonly (readonly SqlValue[])[];

/** A message to the query thread. */
export type QueryRequest =
  /** The response is `columns` or `failed`. The timeout starts when this message is handled. */
  | {
      readonly kind: "open";
      readonly id: number;
      readonly statement: MaybeSerialized<Statement>;
      readonly timeoutMs: number;
      /** Whether pages contain HTTP API lines (`{"row":[1,[...]]}`) instead of row values. */
      readonly isPrinted: boolean;
    }
  /** The response is `page` or `failed`. Send it only after the previous response has arrived. */
  | { readonly kind: "page"; readonly id: number }
  /** Closes the query and releases its database snapshot. There is no response. */
  | { readonly kind: "close"; readonly id: number };

/** A message from the query thread. */
export type QueryEvent =
  /** Sent once, after the database was opened. */
  | { readonly kind: "ready" }
  /** Sent instead of `ready` if the database could not be opened. */
  | { readonly kind: "broken"; readonly error: ErrorRecord }
  | { readonly kind: "columns"; readonly id: number; readonly columns: readonly string[] }
  | {
      readonly kind: "page";
      readonly id: number;
      /** The rows, or UTF-8 lines if the query was opened with `isPrinted`. */
      readonly page: QueryPage | Uint8Array;
      /** Whether this is the last page, after which the query is closed. */
      readonly isLast: boolean;
    }
  /** The query failed and has been closed. */
  | { readonly kind: "failed"; readonly id: number; readonly error: ErrorRecord };

/** Returns the query ID that follows `id`. IDs are never 0, and fit the 32-bit word `stepping`. */
export function nextQueryId(id: number): number {
  return (id % (2 ** 31 - 1)) + 1;
}
