/** The usage totals that the API reports, and the interface through which its routes read them. */

export interface UsageTotals {
  readonly requests: number;
  readonly received_bytes: number;
  readonly sent_bytes: number;
  readonly tcp_connections: number;
}

export interface UsageQuery {
  /** The apps to list, or null for all of them. */
  readonly apps: readonly string[] | null;
  readonly after: string;
  readonly limit: number;
}

export interface UsagePage {
  /** When counting began, in Unix milliseconds. */
  readonly since: number;
  /** The apps that have received traffic, ordered by ID. */
  readonly usage: readonly (UsageTotals & { readonly app: string })[];
  readonly next: string | null;
  /** Traffic that was counted while the memory for apps was full. Absent if apps were selected. */
  readonly unattributed?: UsageTotals;
}

export interface UsageBackend {
  /** Returns the parts of the metrics page for some apps or, given null, for the busiest ones. */
  metrics(apps: readonly string[] | null): Promise<Iterable<string>>;
  list(query: UsageQuery): Promise<UsagePage>;
}
