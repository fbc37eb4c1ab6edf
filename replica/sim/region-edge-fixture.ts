/**
 * An edge with simulated replicas. It uses the production routing table for both clusters, the
 * production router, and the summary that publishes its region to the global cluster. The work that
 * `RouteBuilder` and `RegionWriter` do with threads and timers runs here in virtual time.
 */
import { TableRouter } from "#proxy/upstream/table-router.ts";
import { tableRowsOf } from "#routing/regions/global-rows.ts";
import { RegionSummary } from "#routing/regions/region-summary.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { allocateSharedTable } from "#routing/table/shared-table.ts";
import type { StreamNumber } from "#routing/types.ts";
import { StreamPublisher } from "../core/change-stream/stream-publisher.ts";
import type { SwimEvent } from "../core/swim/events.ts";
import type { SyncClientEvent } from "../core/sync/client-types.ts";
import type { ChangeStreamEvent, Watermark } from "../types.ts";
import type { EventQueue } from "./event-queue.ts";
import {
  gatewayTransaction,
  readChange,
  readGlobalPage,
  regionTransaction,
  summaryTransactions,
} from "./region-rows-fixture.ts";
import type { SimReplica } from "./sim-replica.ts";

export interface RegionEdgeOptions {
  readonly name: string;
  readonly region: string;
  /** The gateway address, to which other regions send requests. */
  readonly address: string;
  readonly queue: EventQueue;
  /** The edge's replicas in the regional and the global cluster. */
  readonly replicas: readonly [SimReplica, SimReplica];
}

/** One run of an edge process. */
export class RegionEdge {
  readonly table: RoutingTable;
  readonly router: TableRouter;
  readonly #options: RegionEdgeOptions;
  readonly #summary: RegionSummary;
  readonly #streams: (StreamFollower | null)[] = [null, null];
  readonly #watermarks: (Watermark | null)[] = [null, null];
  #isEnded = false;
  #isWriting = false;
  /** The regional replica's position when it first caught up, or null until then. */
  #syncedAt: number | null = null;
  #isCurrent = false;

  constructor(options: RegionEdgeOptions) {
    const { name, region, queue } = options;
    this.#options = options;
    this.table = new RoutingTable({
      standpoint: { region },
      shared: allocateSharedTable(SIZE),
      onApp: (app, hasLocal) => {
        this.#summary.appChanged(app, hasLocal);
        this.#writeSoon();
      },
      onRow: (change, _previous, stream) => this.#summary.rowChanged(change, stream),
    });
    this.#summary = new RegionSummary({ region, node: name, table: this.table });
    this.router = new TableRouter({
      table: this.table.reader,
      nowMs: () => queue.nowMs,
      onHostMoved: (id) => this.table.hostMoved(id),
    });
    this.router.isReady = true;
    this.#scheduleTick();
  }

  /** Called when one of the edge's replicas has started. */
  started(stream: StreamNumber): void {
    const { queue, replicas, region } = this.#options;
    const from = this.#watermarks[stream] ?? null;
    this.#streams[stream] = new StreamFollower({
      queue,
      store: replicas[stream].store,
      from,
      take: (event) => this.#take(event, stream),
    });
    if (stream === 0) return;
    replicas[1].write(regionTransaction(region));
    this.#writeGateway();
    this.#summary.compareAgain();
    this.#tick();
  }

  /** Called when one of the edge's replicas has stopped. The edge keeps running. */
  stopped(stream: StreamNumber): void {
    this.#streams[stream]?.end();
    this.#streams[stream] = null;
  }

  committed(stream: StreamNumber): void {
    this.#streams[stream]?.committed();
  }

  end(): void {
    this.#isEnded = true;
    this.stopped(0);
    this.stopped(1);
  }

  /** Marks hosts as up or down, as `replica/replica.ts` does. */
  onSwimEvent(event: SwimEvent): void {
    if (event.kind === "memberUp") this.table.setHostDown(event.actor.id, false);
    if (event.kind === "memberDown") this.table.setHostDown(event.actor.id, true);
  }

  /**
   * Tracks whether the regional replica has caught up, as `replica/driver/sync/sync-log.ts` does.
   */
  onSyncEvent(event: SyncClientEvent): void {
    if (event.kind !== "roundFinished") return;
    if (event.hasCaughtUp) this.#syncedAt ??= this.#options.replicas[0].store.rows.position;
    this.#checkCurrent();
  }

  #take(event: ChangeStreamEvent, stream: StreamNumber): void {
    const { region } = this.#options;
    if (event.kind !== "rows") this.table.apply(event, stream);
    else {
      const rows = event.rows.map(readChange).flatMap((change) => {
        if (stream === 0) return change;
        this.#summary.rowChanged(change, stream);
        return tableRowsOf(change, region);
      });
      this.table.apply({ ...event, rows }, stream);
    }
    // After a reset, the stream cannot be resumed until the first `caughtUp`.
    if (event.kind === "reset") this.#watermarks[stream] = null;
    else if (event.kind === "caughtUp" || this.#watermarks[stream] !== null) {
      this.#watermarks[stream] = event.watermark;
    }
    this.#writeSoon();
    this.#checkCurrent();
  }

  #checkCurrent(): void {
    const position = this.#watermarks[0]?.dbVersion ?? -1;
    if (this.#isCurrent || this.#syncedAt === null || position < this.#syncedAt) return;
    this.#isCurrent = true;
    this.#writeGateway();
    this.#summary.setCurrent(true);
    this.#tick();
  }

  #writeGateway(): void {
    const { name: node, region, address, replicas } = this.#options;
    const state = this.#isCurrent ? "ready" : "behind";
    replicas[1].write(gatewayTransaction({ node, region, address, state }));
  }

  #scheduleTick(): void {
    this.#options.queue.after(TICK_MS, () => {
      if (this.#isEnded) return;
      this.#tick();
      this.#scheduleTick();
    });
  }

  #tick(): void {
    this.#summary.tick(this.#options.queue.nowMs);
    this.#write();
  }

  #writeSoon(): void {
    if (this.#isWriting || !(this.#summary.hasUpdates || this.#query !== null)) return;
    this.#isWriting = true;
    this.#options.queue.after(COALESCE_MS, () => {
      this.#isWriting = false;
      if (!this.#isEnded) this.#write();
    });
  }

  get #query(): RegionSummary["query"] {
    return this.#streams[1] === null ? null : this.#summary.query;
  }

  #write(): void {
    const { region, replicas } = this.#options;
    const query = this.#query;
    if (query) this.#summary.pageRead(query, readGlobalPage(replicas[1].store, region, query));
    for (const output of this.#summary.next()) {
      for (const transaction of summaryTransactions(region, output)) replicas[1].write(transaction);
    }
    this.#writeSoon();
  }
}

interface StreamFollowerOptions {
  readonly queue: EventQueue;
  readonly store: SimReplica["store"];
  readonly from: Watermark | null;
  readonly take: (event: ChangeStreamEvent) => void;
}

/** Follows a replica's change stream until that replica stops. */
class StreamFollower {
  readonly #options: StreamFollowerOptions;
  readonly #publisher: StreamPublisher<number>;
  readonly #reader: ReturnType<StreamPublisher<number>["add"]>;
  #isEnded = false;

  constructor(options: StreamFollowerOptions) {
    const { rows, databaseId } = options.store;
    this.#options = options;
    const source = { databaseId, position: () => rows.position, retainedFrom: () => 0, rows };
    this.#publisher = new StreamPublisher(source);
    const start = { from: options.from, tables: null, credit: CREDIT };
    this.#reader = this.#publisher.add(start, (event) => this.#take(event));
    this.#drive();
  }

  committed(): void {
    this.#publisher.committed();
  }

  end(): void {
    this.#isEnded = true;
    this.#reader.end();
  }

  /** Delivers the event asynchronously, as if to another thread. */
  #take(event: ChangeStreamEvent): void {
    this.#options.queue.after(0, () => {
      if (this.#isEnded) return;
      this.#options.take(event);
      if (event.kind === "rows") this.#reader.grant(1);
      this.#drive();
    });
  }

  #drive(): void {
    this.#options.queue.after(0, () => {
      if (this.#isEnded || !this.#publisher.hasWork()) return;
      this.#publisher.step();
      this.#drive();
    });
  }
}

/** The same periods as in `proxy/table-builder/regions/region-writer.ts`. */
const TICK_MS = 1_000;
const COALESCE_MS = 10;
/** Change stream credit, as in production. */
const CREDIT = 4;
/** Several times the space that a simulation's rows need. */
const SIZE = {
  bytesMax: 2 ** 18,
  servicesMax: 512,
  hostsMax: 64,
  readers: 1,
  salt: [1, 2],
} as const;
