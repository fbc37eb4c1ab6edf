/**
 * Keeps the old rows in the routing table after the cluster moves to a new generation (a new
 * cluster ID), until all worker hosts have republished their rows in the new generation.
 *
 * Each host reports the number of rows it has published in its `nodes` row. If some hosts report no
 * count, this wait ("hold") ends once all hosts are present and there are as many machines and
 * hostnames as before. The totals alone are not enough, because unrelated rows could make up for
 * missing ones. A restricted host reports no count, and must have as many machines as before. An
 * operator can end the wait if a host will not return.
 */
import type { ChangeStreamEvent, RowChange, Watermark } from "#replica/types.ts";

export interface WorkerHosts {
  /** Node IDs of the worker hosts that are members. */
  readonly workers: ReadonlySet<string>;
  /** Number of machines of each restricted host, by node ID. */
  readonly restricted: ReadonlyMap<string, number>;
}

/**
 * Size of the active routing table, which the data under a new cluster ID ("generation") is
 * compared with.
 */
export interface TableInUse extends WorkerHosts {
  readonly machines: number;
  readonly hostnames: number;
}

/**
 * Delays a change stream's `caughtUp` event, and with it the removal of old rows, until all rows
 * have been republished under the new cluster ID ("generation").
 */
export class GenerationHold {
  /**
   * Maps the ID of each row received in the new generation to the ID of the node that published it.
   */
  readonly #gathered = {
    machines: new Map<unknown, unknown>(),
    hostnames: new Map<unknown, unknown>(),
  };
  /** Number of machine and hostname rows received from each node. */
  readonly #rowsOf = new Map<unknown, number>();
  /**
   * Total row count that each host in the new generation reports, or Infinity if it reports none.
   */
  readonly #reportedRows = new Map<unknown, number>();
  /** Node IDs of the edges in the new generation. Edges can publish rows too. */
  readonly #edges = new Set<unknown>();
  /** Number of machines in the new generation when the routing table switched to it. */
  machines = 0;
  /** Size of the table being preserved, or null if no new cluster generation is awaited. */
  #inUse: TableInUse | null = null;
  /** Latest change stream position, or null until the stream has delivered its initial rows. */
  #caughtUp: Watermark | null = null;

  /** Whether rows of the previous cluster ID ("generation") are still being kept. */
  get isOn(): boolean {
    return this.#inUse !== null;
  }

  /** Whether the change stream has delivered its initial rows. */
  get hasCaughtUp(): boolean {
    return this.#caughtUp !== null;
  }

  /** Worker hosts that are not yet known to have published all of their rows. */
  get missingHosts(): readonly string[] {
    const { workers = [], restricted = [] } = this.#inUse ?? {};
    // A host's reported count may arrive before its last row does.
    const missing = [...workers].filter(
      (id) => (this.#rowsOf.get(id) ?? 0) < (this.#reportedRows.get(id) ?? Infinity),
    );
    for (const [id, machines] of restricted)
      if ((this.#rowsOf.get(id) ?? 0) < machines) missing.push(id);
    return missing;
  }

  /**
   * Starts keeping the old rows (a "hold") when the change stream is reset. Pass null if the reset
   * was not caused by a move to a new cluster generation. No hold starts if the table has no
   * machines.
   */
  begin(inUse: TableInUse | null): void {
    this.#clear();
    this.#inUse = (inUse?.machines ?? 0) > 0 ? inUse : null;
  }

  /** Filters one stream event and returns the events that the routing table can apply now. */
  filterEvent(event: ChangeStreamEvent): readonly ChangeStreamEvent[] {
    if (!this.isOn || event.kind === "reset") return [event];
    if (event.kind === "rows") {
      for (const change of event.rows) this.#gather(change);
      if (this.#caughtUp === null) return [event];
      this.#caughtUp = event.watermark;
      return this.#isComplete() ? [event, ...this.end()] : [event];
    }
    this.#caughtUp = event.watermark;
    return this.#isComplete() ? this.end() : [];
  }

  /**
   * Stops keeping the old rows and returns the delayed `caughtUp` event, which switches the table
   * to the rows received so far.
   */
  end(): readonly ChangeStreamEvent[] {
    const watermark = this.#caughtUp;
    this.#inUse = null;
    this.machines = this.#gathered.machines.size;
    this.#clear();
    return watermark === null ? [] : [{ kind: "caughtUp", watermark }];
  }

  #gather({ table, key, row }: RowChange): void {
    const [id] = key;
    if (table === "nodes") {
      if (row === null) this.#reportedRows.delete(id);
      else this.#reportedRows.set(id, Number(row["published_rows"] ?? Infinity));
      if (row?.["kind"] === "edge") this.#edges.add(id);
    }
    if (table !== "machines" && table !== "hostnames") return;
    const rows = this.#gathered[table];
    if (rows.has(id)) this.#count(rows.get(id), -1);
    rows.delete(id);
    if (row === null) return;
    rows.set(id, row["node_id"]);
    this.#count(row["node_id"], 1);
  }

  #count(nodeId: unknown, by: number): void {
    this.#rowsOf.set(nodeId, (this.#rowsOf.get(nodeId) ?? 0) + by);
  }

  #isComplete(): boolean {
    if (this.#inUse === null) return true;
    const { machines, hostnames, workers, restricted } = this.#inUse;
    const missing = this.missingHosts;
    if (workers.size > 0 && missing.length === 0) return true;
    if (missing.some((id) => restricted.has(id) || !this.#reportedRows.has(id))) return false;
    const gathered = this.#gathered;
    if (gathered.machines.size < machines || gathered.hostnames.size < hostnames) return false;
    return workers.size === 0 || this.#rowsOfKnownHosts(this.#inUse) >= machines + hostnames;
  }

  /**
   * Counts the rows from known hosts only. When clusters are merged, rows from the other cluster's
   * workers must not make up for missing ones.
   */
  #rowsOfKnownHosts({ workers, restricted }: WorkerHosts): number {
    let sum = 0;
    for (const [id, rows] of this.#rowsOf) {
      const isWorker = typeof id === "string" && (workers.has(id) || restricted.has(id));
      if (!id || isWorker || this.#edges.has(id)) sum += rows;
    }
    return sum;
  }

  #clear(): void {
    this.#caughtUp = null;
    this.#gathered.machines.clear();
    this.#gathered.hostnames.clear();
    this.#rowsOf.clear();
    this.#reportedRows.clear();
    this.#edges.clear();
  }
}
