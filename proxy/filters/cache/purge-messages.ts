/** The data about cache purges that the threads of an edge's two replicas exchange. */

/** Identifies one purge request. */
export interface PurgeId {
  readonly app: string;
  readonly writer: string;
  /** Counts the writer's purges of this app, from 1. */
  readonly seq: number;
}

/** A row of `patina_cache_purges`. */
export interface PurgeRow {
  readonly app: string;
  readonly writer: string;
  readonly slot: number;
  /** Null if the row has been deleted. */
  readonly record: string | null;
}

/** `start` is followed by all existing rows, then by `caughtUp`, and then by rows as they change. */
export type PurgeRowEvent =
  | { readonly kind: "start" }
  | { readonly kind: "rows"; readonly rows: readonly PurgeRow[] }
  | { readonly kind: "caughtUp" };

export interface EdgeConfirmation {
  readonly node: string;
  /** A `down` edge is not a live member of the cluster. It applies the purge when it returns. */
  readonly state: "confirmed" | "pending" | "down";
}

/** An app's machines, as the JSON text that `parseMachines` reads. It is equal for equal machines. */
export type AppMachines = readonly [app: string, machines: string];
