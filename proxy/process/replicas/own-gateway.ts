/**
 * Maintains the rows in the global cluster that advertise where this edge accepts requests from
 * other regions (its gateway).
 *
 * A stopping edge marks its gateway as `behind` (possibly out of date) and keeps the row. If it
 * deleted the row, then after a restart of all edges no region could reach another until the global
 * cluster had formed again and synced. Instead, a ready edge of the same region deletes the rows of
 * edges that stay down.
 */
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import type { ReplicaIdentityConfig } from "#replica/config.ts";
import type { ActorId, Statement } from "#replica/types.ts";
import type { GlobalConfig } from "../../config/global-section.ts";
import type { ReplicaThreadEvent } from "../threads/messages.ts";

export interface OwnGatewayOptions {
  readonly gateway: Pick<GlobalConfig["gateway"], "addr" | "external_addr">;
  readonly replica: Pick<ReplicaIdentityConfig, "node" | "region" | "latitude" | "longitude">;
  readonly publish: (statements: readonly Statement[]) => void;
  /** Called when writes to the global database were lost and can now be retried. */
  readonly onWritable: () => void;
}

export class OwnGateway {
  readonly #options: OwnGatewayOptions;
  /** Null until the global cluster's replica has started. */
  #address: string | null = null;
  /** Whether the routing table is up to date with the regional cluster. */
  #isCurrent = false;
  #isLeaving = false;
  #hasStoreFault = false;
  /**
   * `#up` holds the global cluster's members that are up, and `#seen` those that have been up since
   * the last cleanup of stopped edges' rows.
   */
  readonly #up = new Set<ActorId>();
  #seen = new Set<ActorId>();
  #sweeping: NodeJS.Timeout | undefined;
  #isRetryDue = false;

  constructor(options: OwnGatewayOptions) {
    this.#options = options;
  }

  /** Forgets the state of the previous replica thread. */
  replicaOpened(): void {
    clearInterval(this.#sweeping);
    this.#up.clear();
    this.#hasStoreFault = false;
  }

  /** Handles an event of the global cluster's replica. */
  handleEvent(event: ReplicaThreadEvent): void {
    if (event.kind === "started") this.#started(event.gossip);
    // If a predecessor's row already had the new state, the first sync restores this edge's earlier state.
    else if (event.kind === "synced") this.#publishGateway();
    else if (event.kind === "storeFault") this.#hasStoreFault = event.reason !== null;
    else if (event.kind === "notPublished") this.#retryLater();
    else if (event.kind === "host" && event.isDown) this.#up.delete(event.actorId);
    else if (event.kind === "host") {
      this.#up.add(event.actorId);
      this.#seen.add(event.actorId);
    }
  }

  setCurrent(isCurrent: boolean): void {
    if (isCurrent === this.#isCurrent) return;
    this.#isCurrent = isCurrent;
    this.#publishGateway();
  }

  /**
   * Marks this edge's gateway as `behind`, which other regions avoid, for the rest of the process's
   * life.
   */
  leave(): void {
    this.#isLeaving = true;
    this.#publishGateway();
  }

  get #isReady(): boolean {
    return this.#isCurrent && !this.#isLeaving;
  }

  /** `gossip` is the address at which peers reach this edge's global replica. */
  #started(gossip: string): void {
    const { gateway } = this.#options;
    const { port } = splitHostPort(gateway.addr);
    this.#address = gateway.external_addr ?? joinHostPort(splitHostPort(gossip).host, port);
    this.#publishAll();
    this.#sweeping = setInterval(() => this.#sweep(), SWEEP_MS).unref();
  }

  #retryLater(): void {
    if (this.#isRetryDue) return;
    this.#isRetryDue = true;
    setTimeout(() => {
      this.#isRetryDue = false;
      if (this.#hasStoreFault) return this.#retryLater();
      this.#publishAll();
      this.#options.onWritable();
    }, RETRY_MS).unref();
  }

  #sweep(): void {
    const seen = JSON.stringify([...this.#seen]);
    this.#seen = new Set(this.#up);
    // During a partition, another edge may have deleted this edge's row.
    this.#publishGateway();
    if (!this.#isReady) return;
    const { publish, replica } = this.#options;
    publish([{ sql: SWEEP, params: { region: replica.region, seen } }]);
  }

  #publishAll(): void {
    const { region, latitude = null, longitude = null } = this.#options.replica;
    this.#options.publish([{ sql: REGION, params: { region, latitude, longitude } }]);
    this.#publishGateway();
  }

  #publishGateway(): void {
    if (this.#address === null) return;
    const { publish, replica } = this.#options;
    const state = this.#isReady ? "ready" : "behind";
    const { node, region } = replica;
    publish([{ sql: GATEWAY, params: { node, region, state, address: this.#address } }]);
  }
}

/** The row of a stopped edge is deleted after one to two of these periods. */
const SWEEP_MS = 300_000;
/** Longer than the store takes to report a lasting fault, so that a full disk is not retried in a loop. */
const RETRY_MS = 5_000;
const SWEEP = `DELETE FROM patina_gateways WHERE region = :region AND state = 'behind'
  AND node_id NOT IN (SELECT id FROM patina_nodes WHERE actor_id IN (SELECT value FROM json_each(:seen)))`;
const GATEWAY = `INSERT INTO patina_gateways (node_id, region, address, state)
  VALUES (:node, :region, :address, :state)
  ON CONFLICT (node_id) DO UPDATE
    SET region = excluded.region, address = excluded.address, state = excluded.state
    WHERE (region, address, state) IS NOT (excluded.region, excluded.address, excluded.state)`;
/**
 * Upserts the region without touching its state, so that a region that an operator took out of
 * service stays out.
 */
const REGION = `INSERT INTO patina_regions (region, latitude, longitude)
  VALUES (:region, :latitude, :longitude)
  ON CONFLICT (region) DO UPDATE SET latitude = excluded.latitude, longitude = excluded.longitude
    WHERE excluded.latitude IS NOT NULL
      AND (latitude, longitude) IS NOT (excluded.latitude, excluded.longitude)`;
