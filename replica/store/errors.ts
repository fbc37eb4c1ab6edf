/**
 * Declares the store's error codes and maps SQLite errors to them.
 *
 * Each code is declared once, with its meaning, its effect on stored data, whether a retry can
 * succeed, and the HTTP status that API clients receive.
 */
import { errorCode, type ErrorKind, errorText, PatinaError } from "#base/errors.ts";

/** Description of a store error code, including the HTTP status that API clients receive. */
export interface StoreErrorKind extends ErrorKind {
  readonly httpStatus: number;
}

type StoreErrorCode = keyof typeof STORE_ERRORS;

/** Every code that the store throws or rejects with. */
export const STORE_ERRORS = {
  STORE_LOCKED: {
    meaning: "another process, or another replica in this process, has locked the database",
    effect: "the database was not opened",
    retryable: true,
    httpStatus: 503,
  },
  STORE_SQL: {
    meaning: "a SQL statement is invalid, is not allowed, or violates a constraint",
    effect: "the transaction was rolled back",
    retryable: false,
    httpStatus: 400,
  },
  STORE_STATEMENT: {
    meaning: "a SQL statement changes the schema or settings, which cannot be replicated",
    effect: "the transaction was rolled back",
    retryable: false,
    httpStatus: 400,
  },
  STORE_BUSY: {
    meaning:
      "the write queue is full, lost local commits are being recovered from peers, or another" +
      " process holds SQLite's write lock",
    effect: "nothing changed",
    retryable: true,
    httpStatus: 503,
  },
  STORE_INCOMPLETE: {
    meaning: "the result depends on rows that this host may lack, because it has not caught up",
    effect: "nothing changed",
    retryable: true,
    httpStatus: 503,
  },
  STORE_OWNER: {
    meaning: "the row is owned by another host, so this host may not change it",
    effect: "nothing changed",
    retryable: false,
    httpStatus: 409,
  },
  STORE_COPY: {
    meaning: "this host is a clone or a superseded copy of another, which owns its name",
    effect: "nothing changed",
    retryable: false,
    httpStatus: 409,
  },
  STORE_CHANGED: {
    meaning:
      "another request changed the app, hostname or machine while this request was being" +
      " authorized, or the write would weaken an access rule of an app that hosts have changed concurrently",
    effect: "nothing changed",
    retryable: true,
    httpStatus: 409,
  },
  STORE_OBJECT: {
    meaning: "the JSON document is not a valid app, hostname, machine or node",
    effect: "nothing changed",
    retryable: false,
    httpStatus: 422,
  },
  STORE_CORRUPT: {
    meaning: "the file is not a SQLite database or is corrupt",
    effect: "the transaction was rolled back; the database must be restored",
    retryable: false,
    httpStatus: 500,
  },
  STORE_FULL: {
    meaning: "the disk is full, or the file cannot be written",
    effect: "the transaction was rolled back; all acknowledged writes are preserved",
    retryable: true,
    httpStatus: 507,
  },
  STORE_FSYNC: {
    meaning: "the disk has failed to store a write after its commit",
    effect: "the write has taken effect, but a power failure can lose it",
    retryable: false,
    httpStatus: 507,
  },
  STORE_EXTENSION: {
    meaning: "the cr-sqlite extension is missing or cannot be loaded",
    effect: "the database was not opened",
    retryable: false,
    httpStatus: 500,
  },
  STORE_SCHEMA: {
    meaning: "a schema file is invalid or conflicts with the existing database",
    effect: "the schema is unchanged",
    retryable: false,
    httpStatus: 400,
  },
  STORE_IDENTITY: {
    meaning:
      "the configured actor ID (the replica's identity) or cluster ID differs from the one" +
      " stored in the database",
    effect: "the database was not opened",
    retryable: false,
    httpStatus: 500,
  },
  STORE_HORIZON: {
    meaning:
      "the list of deleted rows to purge was not created by `patina collect draw`, or was" +
      " created for a different cluster ID",
    effect: "the database is unchanged",
    retryable: false,
    httpStatus: 500,
  },
  STORE_RENEWED: {
    meaning:
      "this replica's database is an old copy or a clone, or it may have lost commits and no peer" +
      " is available to recover them from",
    effect: "the next startup assigns a new actor ID and republishes this replica's rows",
    retryable: true,
    httpStatus: 503,
  },
  STORE_TIMEOUT: {
    meaning: "a query or transaction exceeded its time limit",
    effect: "nothing changed; the query was aborted or the transaction was rolled back",
    retryable: true,
    // Matches the status that Corrosion returns.
    httpStatus: 500,
  },
  STORE_CLOSED: {
    meaning: "the database was closed, or the thread that runs it exited",
    effect: "a call that was still pending may or may not have been applied",
    retryable: false,
    httpStatus: 503,
  },
} as const satisfies Record<string, StoreErrorKind>;

export function storeError(
  code: StoreErrorCode,
  message: string,
  options: { cause?: unknown; details?: Readonly<Record<string, unknown>> } = {},
): PatinaError {
  return new PatinaError(code, message, options);
}

/**
 * Converts a thrown value to a store error. Full-disk, corruption and lock errors from SQLite
 * always map to their own codes. Anything else gets the code `fallback`.
 */
export function toStoreError(thrown: unknown, fallback: StoreErrorCode): PatinaError {
  if (thrown instanceof PatinaError) return thrown;
  const text = errorText(thrown);
  const code = sqliteCode(thrown);
  const details = code === "" ? {} : { sqliteCode: code };
  return storeError(codeOf(code, fallback), text, { cause: thrown, details });
}

/** Converts an error from opening a file to a store error whose message includes the path. */
export function toFileError(thrown: unknown, path: string, fallback: StoreErrorCode): PatinaError {
  if (thrown instanceof PatinaError) return thrown;
  const { code, message, details } = toStoreError(thrown, fallback);
  return storeError(code as StoreErrorCode, `${path} cannot be opened: ${message}`, {
    cause: thrown,
    details,
  });
}

/**
 * Returns the SQLite error code of a thrown value, such as `SQLITE_FULL`, or an empty string if it
 * is not a SQLite error.
 */
export function sqliteCode(thrown: unknown): string {
  const code = errorCode(thrown);
  return code.startsWith("SQLITE_") ? code : "";
}

/**
 * Returns true if the error was caused by the disk or the database file, not by the data being
 * written.
 */
export function isStorageFailure(error: PatinaError): boolean {
  return (
    error.code === "STORE_FULL" || error.code === "STORE_CORRUPT" || error.code === "STORE_BUSY"
  );
}

/** Returns true if a call or stream failed because the store was closed. */
export function isStoreClosed(error: unknown): boolean {
  return error instanceof PatinaError && error.code === "STORE_CLOSED";
}

/** An error in a form that can be posted to another thread. */
export interface ErrorRecord {
  readonly code: string;
  readonly message: string;
  readonly details: Readonly<Record<string, unknown>>;
}

/**
 * Serializes an error for posting to another thread. The `cause` object is dropped, but its text
 * remains in the message.
 */
export function errorToRecord(thrown: unknown): ErrorRecord {
  const error = toStoreError(thrown, "STORE_SQL");
  return { code: error.code, message: error.message, details: error.details };
}

/** Rebuilds an error that was posted by another thread. */
export function recordToError(record: ErrorRecord): PatinaError {
  return new PatinaError(record.code, record.message, { details: record.details });
}

function codeOf(sqlite: string, fallback: StoreErrorCode): StoreErrorCode {
  if (sqlite.startsWith("SQLITE_FULL") || sqlite.startsWith("SQLITE_READONLY")) return "STORE_FULL";
  if (sqlite.startsWith("SQLITE_IOERR") || sqlite === "SQLITE_CANTOPEN") return "STORE_FULL";
  if (sqlite.startsWith("SQLITE_CORRUPT") || sqlite === "SQLITE_NOTADB") return "STORE_CORRUPT";
  if (sqlite.startsWith("SQLITE_BUSY") || sqlite.startsWith("SQLITE_LOCKED")) return "STORE_BUSY";
  return fallback;
}

export function incompleteError(): PatinaError {
  return storeError(
    "STORE_INCOMPLETE",
    "this host has not caught up with the cluster, and the result depends on rows that it may lack;" +
      " retry, use another host, or see patina status",
  );
}
