/** The options, callbacks and counters of a `RoutingTable`. */
import type { Watermark } from "#replica/types.ts";
import type { SharedTablePlan } from "./table/shared-table.ts";
import type { EdgeLocation, OwnListener, RowChange, StreamNumber, TableRow } from "./types.ts";

export interface RoutingTableOptions {
  readonly standpoint: EdgeLocation;
  /** The node ID of this edge's host. */
  readonly ownNodeId?: string;
  /**
   * Identifies this build of Patina. If the memory holds a table from another build, its rows are
   * reused and its candidate lists are rebuilt.
   */
  readonly build?: string;
  /**
   * Shared memory that other threads read. If omitted, a small private table is allocated. If the
   * memory already holds a table (see `ImageLoad`), that table is reused.
   */
  readonly shared?: SharedTablePlan;
  /**
   * Whether each region has its own cluster. The table then lacks the other regions' machines, so it cannot
   * conclude that a service with a private name is its app's only one.
   */
  readonly isRegional?: boolean;
  /** Whether to maintain the indexes that the DNS server reads. See `directory/`. */
  readonly hasDirectory?: boolean;
  /**
   * Returns whether a machine may use an IP address. A table that is already in the shared memory
   * must have been built with the same filter.
   */
  readonly isMachineHost?: ((host: string) => boolean) | undefined;
  /** Called for each incoming row that the network or ownership check excludes from routing. */
  readonly onRefused?: (change: RowChange, guard: "network" | "owner", reason: string) => void;
  /**
   * Called before each row is applied, with the row's previous value, so that the watchdog can
   * record which row is being applied.
   */
  readonly onRow?: (
    change: RowChange,
    previous: TableRow["row"] | null,
    stream: StreamNumber,
  ) => void;
  /**
   * Called after a batch of rows is applied and before the affected apps' upstream lists are
   * rebuilt.
   */
  readonly onRebuild?: (rows: readonly RowChange[], watermark: Watermark) => void;
  /**
   * Called after an app's candidate upstreams are rebuilt. `hasLocal` is true if they include a
   * machine in this region.
   */
  readonly onApp?: (appId: string, hasLocal: boolean) => void;
  /**
   * Called after a hostname or wildcard has been removed or moved, or may have been removed and added again. A table
   * that replaces the previous one reports `*`, because it has not seen the removals before its start.
   */
  readonly onHostnameLeft?: (hostname: string) => void;
  /** Called after every thousand rows or apps, so that a long load is not mistaken for a stall. */
  readonly onProgress?: () => void;
  /**
   * Called on every rebuild of an app's upstream list with the key of each service that is skipped
   * because its address is one of this edge's listeners.
   */
  readonly onSelf?: (key: string, listener: OwnListener) => void;
  /**
   * Called after a change stream event that did not fit in `bytesMax`, with the number of dropped
   * rows. The event's other rows, including those that take something out of service, were applied.
   */
  readonly onFull?: (full: { readonly bytesMax: number; readonly rows: number }) => void;
}

export interface RoutingTableStats {
  rowsApplied: number;
  resets: number;
  /**
   * Number of times that a rebuild of an app's upstream list skipped a service because of an
   * invalid address.
   */
  badAddresses: number;
  /** Number of times that an app's candidate upstreams were rebuilt. */
  rebuilds: number;
  /**
   * Number of candidates without a shared counter for in-flight requests. Their concurrency limits
   * are not enforced.
   */
  uncounted: number;
  /** Number of rows dropped because the routing table was full. */
  rowsLeftOut: number;
}
