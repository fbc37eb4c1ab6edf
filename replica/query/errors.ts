/**
 * Error codes of read-only queries. Queries also use the store's `STORE_SQL`, `STORE_TIMEOUT` and
 * `STORE_CLOSED`, with the same meanings. Queries never modify data, so no error affects stored
 * state.
 */
import { PatinaError } from "#base/errors.ts";
import type { StoreErrorKind } from "../store/errors.ts";
import { timeoutError } from "../store/sql/sql-deadline.ts";

type QueryErrorCode = keyof typeof QUERY_ERRORS;

/** Error codes that are specific to queries. */
export const QUERY_ERRORS = {
  QUERY_PARAMETERS: {
    meaning: "the supplied parameters do not match the statement's placeholders",
    effect: "none",
    retryable: false,
    // Clients rely on this status, which comes from Corrosion's versions before commit `3899c6b8`.
    httpStatus: 500,
  },
  QUERY_EMPTY: {
    meaning: "the SQL contains no statement",
    effect: "none",
    retryable: false,
    httpStatus: 400,
  },
  QUERY_BUSY: {
    meaning: "too many queries are running or unresponsive",
    effect: "none",
    retryable: true,
    httpStatus: 503,
  },
  QUERY_SLOW_CLIENT: {
    meaning:
      "the query was aborted because the client did not read its rows in time; an open query" +
      " would keep SQLite's WAL growing",
    effect: "none; the query was aborted",
    retryable: true,
    httpStatus: 408,
  },
  QUERY_LOST: {
    meaning: "the query thread exited, or was restarted because another query was stuck",
    effect: "none; the query was aborted",
    retryable: true,
    httpStatus: 503,
  },
} as const satisfies Record<string, StoreErrorKind>;

/** Creates the error for a query that exceeded its timeout. */
export function queryTimeout(timeoutMs: number): PatinaError {
  return timeoutError("the query", timeoutMs);
}

export function queryError(code: QueryErrorCode, message: string): PatinaError {
  return new PatinaError(code, message);
}
