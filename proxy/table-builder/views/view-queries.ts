/** Arguments of the table thread's views. */
import type { History } from "./view-schemas.ts";

export interface MachinesQuery {
  readonly app: string;
  readonly after: string;
  readonly limit: number;
}

/** The parts of a request to explain, apart from its URL. Each header has the form `Name: value`. */
export interface TypedRequest {
  readonly request?: string;
  readonly header?: readonly string[];
  readonly client?: string;
  readonly localAddress?: string;
}

export interface HistoryQuery {
  readonly app: string | null;
  /** Whether a query for one app also returns the `bulk` entries that may stand for any app. */
  readonly includesBulk: boolean;
  /** Whether to omit the entries of earlier apps with the same ID. */
  readonly omitsDeleted?: boolean;
  /** If it is set, only the entries of these transactions are returned. */
  readonly writes?: readonly string[];
  /** Inclusive. */
  readonly sinceMs: number;
  /** Exclusive. */
  readonly beforeMs: number;
  /**
   * With a number, only entries with a lower ID are returned. With a string, the result is a `HistoryPart`, whose
   * entries precede that position in the order of all edges. The empty string selects the first page.
   */
  readonly cursor: number | string;
  readonly limit: number;
}

/** One edge's contribution to a page of the history of all edges. */
export interface HistoryPart extends History {
  /** The `changeKeyOf` of each entry that is older than the page, even if it is older than `sinceMs`. */
  readonly earlier?: readonly string[];
}
