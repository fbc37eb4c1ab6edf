/**
 * Builds the routing table that all proxy threads of the process read. It starts from the last
 * known rows and then follows the change stream (feed of row changes) of each source, that is, the
 * regional and the global replica.
 */
import { fileURLToPath } from "node:url";
import { raiseCondition } from "#model/conditions/conditions.ts";
import { PortConflicts } from "#model/conditions/port-conflicts.ts";
import { assert } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { joinHostPort } from "#base/net/host-port.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { sourceHash } from "#base/source-hash.ts";
import { isStoreClosed } from "#replica/store/errors.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { Statement, TableOmissions } from "#replica/types.ts";
import { gatewayOf, globalNodeOf } from "#routing/regions/global-rows.ts";
import type { QuarantineState } from "#routing/quarantine/quarantine.ts";
import type { SharedTablePlan } from "#routing/table/shared-table.ts";
import { parseAddress } from "#routing/table/table-rows.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import type { ImageRow, RowChange, StreamNumber } from "#routing/types.ts";
import type { LoopBeat } from "#watchdog/core/loop-beat.ts";
import { noteBatch, noteRow } from "../threads/breadcrumbs.ts";
import type { PatinaConfig } from "../config/config.ts";
import { standpointOf } from "../config/host-role.ts";
import { rowFault } from "../data-plane/fault.ts";
import { PurgeOutbox } from "../filters/cache/purge-channel.ts";
import { OwnAddressWatch } from "./own-address-watch.ts";
import { DistanceProber } from "./distance-prober.ts";
import { machineHostTest } from "./routing-guards.ts";
import { ChangeRecorder } from "./history/change-recorder.ts";
import { reportLostClaim } from "./lost-claims.ts";
import { LostRules } from "./lost-rules.ts";
import { RefusalLog } from "./refusal-log.ts";
import { RegionWriter } from "./regions/region-writer.ts";
import { StreamFollower } from "./stream/stream-follower.ts";
import { TableFeed } from "./stream/table-feed.ts";
import type { TableUpdate } from "../data-plane/updates.ts";

/** A replica that supplies rows to the routing table. */
export interface TableSource {
  readonly name: string;
  readonly databasePath: string;
  /** SQL tables to follow, with their key columns. Defaults to the routing tables of a region. */
  readonly tables?: Readonly<Record<string, readonly string[]>>;
  /** Translates a source row into routing table rows. By default, rows are used unchanged. */
  readonly rowsOf?: (change: RowChange) => readonly RowChange[];
}

interface NumberedSource extends TableSource {
  readonly stream: StreamNumber;
}

export interface RouteBuilderOptions {
  readonly config: PatinaConfig;
  readonly metrics: MetricWriter;
  readonly beat: LoopBeat;
  readonly log: Logger;
  /** The shared memory in which the routing table is built. */
  readonly table: SharedTablePlan;
  /** The changes and origins (writing replicas) to withhold from the routing table. */
  readonly quarantine: QuarantineState;
  readonly events: RouteBuilderEvents;
  /** The state directory, which has the removed hosts. Without it, no host counts as removed. */
  readonly stateFolder?: string;
  /**
   * One or two sources. Defaults to the process's own replica. The order decides which row wins if
   * both have it: see `routing/table/stream-choice.ts`.
   */
  readonly sources?: readonly TableSource[];
  /** Called before the routing table applies a row from a database. */
  readonly onRow?: (change: RowChange, previous: ImageRow | null) => void;
}

interface FollowOptions {
  /** Name of the source. Defaults to the first one. */
  readonly source?: string;
}

interface CatchUpOptions extends FollowOptions {
  readonly orHeld?: boolean;
  /** Aborts the wait, which then resolves with false. */
  readonly signal?: AbortSignal;
}

/** Callbacks through which a `RouteBuilder` reports to its owner. */
interface RouteBuilderEvents {
  /** Publishes this region's apps, hostnames and capacity to the global cluster. */
  publishGlobal?(statements: readonly Statement[]): void;
  /** Called when newer versions of these quarantined rows have been applied. */
  superseded(ids: readonly string[]): void;
  /** Called when a batch that was blamed for a stall has been applied row by row. */
  cautionEnded(): void;
}

export class RouteBuilder {
  readonly table: RoutingTable;
  /** Applies change events and tracks the routing table's position in each change stream. */
  readonly feed: TableFeed;
  readonly sources: readonly NumberedSource[];
  readonly history: ChangeRecorder;
  readonly #own: OwnAddressWatch;
  readonly #prober: DistanceProber;
  readonly #stopping = new AbortController();
  /** One change stream follower per source replica. */
  readonly #followers: readonly StreamFollower[];
  /** Callbacks to run after the next change stream event. */
  readonly #waiting = new Set<() => void>();
  /**
   * While the routing table is frozen for a snapshot, a promise that resolves when it may change
   * again. Otherwise null.
   */
  #frozen: Promise<void> | null = null;
  #isStopped = false;
  /** True during `applyCopied`, whose rows the active process has already logged. */
  #isCopying = false;
  /**
   * Whether rows were dropped because the routing table was full. They are not reapplied when space
   * becomes available.
   */
  #wasFull = false;
  /** Null if no global cluster is configured. */
  #region: RegionWriter | null = null;

  constructor(options: RouteBuilderOptions) {
    const { config, beat, log } = options;
    const fault = rowFault(config);
    const { node, region } = config.replica;
    const write = (statements: readonly Statement[]): void => {
      options.events.publishGlobal?.(statements);
    };
    this.#own = new OwnAddressWatch({
      config,
      log,
      onChange: (places) => this.#whenUnfrozen(() => this.table.setOwn(places)),
    });
    const refusals = new RefusalLog(options);
    const lostRules = new LostRules(log);
    const cache = new PurgeOutbox();
    const ports = new PortConflicts(log);
    this.table = new RoutingTable({
      standpoint: standpointOf(config.replica),
      ownNodeId: node,
      build: readBuildId(),
      shared: options.table,
      hasDirectory: config.dns !== undefined,
      isRegional: config.global !== undefined,
      isMachineHost: machineHostTest(config.routing),
      onProgress: () => (beat.phase === "load" ? beat.advanceStartup() : beat.beat()),
      onHostnameLeft: (hostname) => cache.dropHostname(hostname),
      onRefused: (...refusal) => refusals.report(...refusal),
      ...(config.global !== undefined && {
        onApp: (appId: string, hasLocal: boolean) => this.#region?.appChanged(appId, hasLocal),
      }),
      onRow: (change, previous, stream) => {
        this.#region?.rowChanged(change, stream);
        if (this.#isCopying) return;
        options.onRow?.(change, previous);
        reportLostClaim(ports, change, previous);
        noteRow(beat, change, previous, stream);
        fault?.(change, "apply");
        this.history.rowChanged(change, previous);
      },
      onRebuild: (rows, watermark) => {
        noteBatch(beat, rows, watermark);
        this.history.batchApplied();
        if (fault) for (const row of rows) fault(row, "rebuild");
      },
      onFull: ({ bytesMax, rows }) => {
        this.#wasFull = true;
        const text =
          `the routing table is full and cannot store ${rows} changed rows: raise` +
          " proxy.table_bytes_max";
        raiseCondition(log, "table-full", text, { bytesMax, rows });
      },
      onSelf: (service, listener) => {
        // The global cluster also lists this edge's own gateway, which is expected.
        if (!service.startsWith(`${gatewayOf(node)}/`))
          this.#own.listeners.warnOnce(service, listener);
      },
    });
    this.#prober = this.#createProber(config);
    this.history = new ChangeRecorder(this.table, {
      isMirror: config.replica.engine === "corrosion",
      nowMs: Date.now,
      defaults: config.proxy.app_defaults,
      onRuleChange: (change) => lostRules.ruleChanged(change),
    });
    if (config.global !== undefined) {
      this.#region = new RegionWriter({ region, node, write, table: this.table, log });
    }
    this.table.setOwn(this.#own.places);
    const { sources = [{ name: "replica", databasePath: config.db.path }] } = options;
    this.sources = sources.map((source, at) => ({ ...source, stream: streamOf(at) }));
    const streams = this.sources.map(({ stream }) => stream);
    const defaults = config.proxy.app_defaults;
    this.feed = new TableFeed({ ...options, table: this.table, streams, defaults });
    this.#followers = this.sources.map((source) => {
      return new StreamFollower({
        ...this.#withRegionWriter(source),
        hasOwnerRule: config.routing.owner_writes_only && source.stream === 0,
        table: this.table,
        feed: this.feed,
        log,
        cautiousUntil: options.quarantine.cautiousUntil,
        held: () => this.#frozen,
        whenFree: (change) => this.#whenUnfrozen(change),
        onTaken: () => this.#wakeWaiting(),
        onCautionEnded: () => {
          // Wait for all change streams, because the batch that was blamed for a stall could be
          // from either database.
          if (!this.#followers.some((one) => one.isCautious)) options.events.cautionEnded();
        },
      });
    });
    this.#own.follow(this.#stopping.signal);
  }

  /**
   * Resolves with true once the routing table contains everything that the store has committed so
   * far. Before that, a "no such app" response could be wrong. `follow` must be running. Resolves
   * with false if the builder is stopped first. With `orHeld`, it also resolves with true while a
   * replica rebuild keeps the old routing table in use.
   */
  async caughtUp(
    store: StoreClient,
    { orHeld = false, source, signal }: CatchUpOptions = {},
  ): Promise<boolean> {
    const follower = this.#followerOf(source);
    const { dbVersion: target } = await store.stats();
    signal?.addEventListener("abort", () => this.#wakeWaiting());
    while (!this.#isStopped && signal?.aborted !== true) {
      const moved = new Promise<void>((resolve) => this.#waiting.add(resolve));
      if (orHeld && follower.isHeld) return true;
      // A replacement builder's table is not in use until the other source has caught up too.
      if (this.table.isInUse && (await follower.isAt(store, target))) return true;
      await moved;
    }
    return false;
  }

  /**
   * Waits until the routing table has caught up with the first source (the regional replica), then
   * returns which of its changes the table omits. Returns null if `signal` aborts first or the
   * store is being replaced. The caller can then retry.
   */
  async omissions(signal: AbortSignal): Promise<TableOmissions | null> {
    const follower = this.#followerOf(undefined);
    const { store } = follower;
    try {
      if (store === null || !(await this.caughtUp(store, { signal }))) return null;
    } catch (error) {
      if (isStoreClosed(error)) return null;
      throw error;
    }
    return follower.isRefeeding ? null : { ...this.feed.held(), isFull: this.#wasFull };
  }

  /** Whether the routing table follows a database. */
  get hasStore(): boolean {
    return this.#followers.some(({ store }) => store !== null);
  }

  /** See `TableFeed.applyCopied`. Does nothing once a database, which has newer rows, is being followed. */
  applyCopied(rows: readonly RowChange[], stream: StreamNumber): void {
    this.#whenUnfrozen(() => {
      if (rows.length === 0 || this.hasStore) return;
      this.#isCopying = true;
      this.feed.applyCopied(rows, stream);
      this.#isCopying = false;
    });
  }

  /** Updates the quarantine state. If `isRefeed` is true, all rows are read again. */
  setQuarantine(state: QuarantineState, isRefeed: boolean): void {
    this.feed.setQuarantine(state);
    for (const follower of this.#followers) {
      follower.setCaution(state.cautiousUntil);
      if (isRefeed) follower.refeed();
    }
  }

  /**
   * Follows a source's change stream from the routing table's current position, until the store
   * closes or `pause` or `stop` is called.
   */
  async follow(store: StoreClient, { source }: FollowOptions = {}): Promise<void> {
    const follower = this.#followerOf(source);
    if (follower === this.#followers[1]) this.#region?.opened(store);
    await follower.follow(store);
  }

  /** Stops following a source's change stream. Events that were already read are still applied. */
  async pause({ source }: FollowOptions = {}): Promise<void> {
    await this.#followerOf(source).pause();
  }

  /**
   * Freezes the routing table's memory while `work` runs. Changes are queued, except that anything
   * going out of service stops receiving requests immediately.
   */
  async whileFrozen<Result>(work: () => Promise<Result>): Promise<Result> {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#frozen = promise;
    try {
      await Promise.all(this.#followers.map((one) => one.taking));
      return await work();
    } finally {
      this.#frozen = null;
      resolve();
    }
  }

  /**
   * Applies an update from another thread as soon as the routing table is not frozen for a
   * snapshot.
   */
  handleUpdate(update: TableUpdate): void {
    this.#whenUnfrozen(() => this.#applyUpdate(update));
  }

  /** Stops or resumes the traffic to the machines and gateways of these node names. */
  setRemovedHosts(isRemovedByName: ReadonlyMap<string, boolean>): void {
    const gateways = [...isRemovedByName].map(([name, is]) => [globalNodeOf(name), is] as const);
    this.#whenUnfrozen(() =>
      this.table.setRemovedHosts(new Map([...isRemovedByName, ...gateways])),
    );
  }

  #applyUpdate(update: TableUpdate): void {
    switch (update.kind) {
      case "rtt": {
        const ip = parseAddress(update.address ?? "")?.host;
        if (ip !== undefined) this.table.survey.setHostAddress(update.actorId, ip);
        return this.table.sampleRtt({ actorId: update.actorId }, update.rttMs);
      }
      case "appUsed":
        return this.table.survey.appUsed(update, performance.now());
      case "host":
        return this.table.setHostDown(update.actorId, update.isDown);
      case "hostAddresses":
        return this.table.setHostAddresses(update);
      case "hostMoved":
        return this.table.hostMoved(update.nodeId);
      case "bound":
        return this.#own.listeners.bound(update);
      case "quarantine":
        return this.setQuarantine(update.state, update.isRefeed);
      case "globalOpen":
        return this.#region?.compareAgain();
      case "current":
        return this.#region?.setCurrent(update.isCurrent);
      case "reload":
        return;
    }
  }

  /**
   * Stops following all change streams permanently. Pending `caughtUp` calls resolve with false.
   */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#stopping.abort();
    this.#prober.stop();
    this.#region?.stop();
    const pausing = Promise.all(this.#followers.map((one) => one.pause()));
    this.#wakeWaiting();
    await pausing;
  }

  /**
   * Wraps the global source so that the region writer sees all of its rows, including those that
   * the routing table ignores in favour of a regional row.
   */
  #withRegionWriter(source: NumberedSource): NumberedSource {
    const region = this.#region;
    const { stream, rowsOf = (change) => [change] } = source;
    if (region === null || stream === 0) return source;
    return {
      ...source,
      rowsOf: (change) => {
        region.rowChanged(change, stream);
        return rowsOf(change);
      },
    };
  }

  #createProber({ fault }: PatinaConfig): DistanceProber {
    const rttByAddress = fault.enabled ? fault.tcp_rtt_ms : {};
    return new DistanceProber({
      survey: this.table.survey,
      whenFree: (change) => this.#whenUnfrozen(change),
      emulatedRttMs: ({ host, port }) => rttByAddress[joinHostPort(host, port)] ?? 0,
    });
  }

  #followerOf(source: string | undefined): StreamFollower {
    const at = source === undefined ? 0 : this.sources.findIndex(({ name }) => name === source);
    const follower = this.#followers[at];
    assert(follower !== undefined, `the routing table has no source named ${source}`);
    return follower;
  }

  /**
   * Runs `change` immediately, or when the routing table is unfrozen. Changes run in the order of
   * the calls.
   */
  #whenUnfrozen(change: () => void): void {
    if (this.#frozen === null) change();
    else void this.#frozen.then(change);
  }

  #wakeWaiting(): void {
    for (const wake of this.#waiting) wake();
    this.#waiting.clear();
  }
}

/** Returns the stream number for the source at this index. */
function streamOf(at: number): StreamNumber {
  assert(at === 0 || at === 1, "a routing table must have one or two sources");
  return at;
}

/**
 * Returns a hash of the source files in `routing/`. Two processes with the same ID derive the same
 * upstream lists from the same rows. Reads about 200 KB.
 */
function readBuildId(): string {
  const folder = fileURLToPath(new URL("../../routing/", import.meta.url));
  return sourceHash(folder).slice(0, 16);
}
