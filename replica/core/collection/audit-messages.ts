/** The messages of an audit. `../wire/audit-messages.ts` encodes them, and `audit.ts` explains their use. */
import type { VersionName } from "../quarantine.ts";

/** The rows of a table with a key above `after` and up to `last`. A null key means no limit. */
export interface RowRange {
  readonly table: string;
  /** The client's columns outside the key. The server may have more. */
  readonly columns: readonly string[];
  readonly after: Uint8Array | null;
  readonly last: Uint8Array | null;
}

export interface HashedRow {
  readonly pk: Uint8Array;
  readonly hash: number;
}

/** The server's state of a row. */
export interface AuditedRow {
  /** See `CollectionStorage.hashValues`. */
  readonly checksum: number;
  /** The versions that have written the row, or the one that has deleted it. */
  readonly writes: readonly VersionName[];
  /** Whether the server has merged all versions that the client has listed for the row. */
  readonly hasWrites: boolean;
}

export type AuditRequest =
  | { readonly kind: "getRange"; readonly range: RowRange; readonly digest: number }
  | (Pick<RowRange, "table" | "columns"> & {
      readonly kind: "getRows";
      readonly rows: readonly {
        readonly pk: Uint8Array;
        readonly writes: readonly VersionName[];
      }[];
    });

export type AuditResponse =
  | { readonly kind: "sameRange" }
  /** The server lacks the table or one of the columns. */
  | { readonly kind: "otherSchema" }
  /** The rows of a range whose digest differs, or the first of them. */
  | { readonly kind: "hashes"; readonly rows: readonly HashedRow[]; readonly isComplete: boolean }
  /** `horizon` is the server's `AuditContext.digest`. */
  | {
      readonly kind: "rows";
      readonly rows: readonly AuditedRow[];
      readonly horizon: bigint | null;
    };

/** Maximum number of hashes in a response. It leaves space for the rows that the client lacks. */
export const LISTED_MAX = 4_000;
/** Maximum number of rows whose versions one request compares. */
export const ROWS_MAX = 100;
