/** Arguments of the table thread's views. */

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
  /** Inclusive. */
  readonly sinceMs: number;
  /** Exclusive. */
  readonly beforeMs: number;
  /** Only entries with a lower ID are returned. */
  readonly cursor: number;
  readonly limit: number;
}
