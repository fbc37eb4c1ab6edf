/**
 * Tracks whether the process is ready and whether its routing table is current, and publishes both
 * to `/readyz`, the proxy threads, and the regional and global clusters.
 *
 * A restarted edge serves as soon as it has loaded its last known routing table, which it reports as
 * stale. `/readyz` and the requests that reach no machine wait for its first sync, for a bounded time. A new
 * edge has no such table. It listens and becomes ready when it has caught up with a peer, or has found that
 * there is no peer. A returning edge (one that has been off for long) listens after a short wait for its
 * first sync.
 */
import { setCondition } from "#model/conditions/conditions.ts";
import { PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { isStoreClosed } from "#replica/store/errors.ts";
import { DiskState } from "#watchdog/disk-state.ts";
import type { Watchdog } from "#watchdog/watchdog.ts";
import type { DataPlane } from "../data-plane/data-plane.ts";
import type { FirstTable } from "../table-builder/saved-table/first-table.ts";
import type { TableReplacement } from "./table/table-replacement.ts";
import type { RelayProcessHandle } from "./relay/relay-process-handle.ts";
import type { DnsThreadHandle } from "./dns-thread-handle.ts";
import type { EffectiveConfig } from "./effective-config.ts";
import { FirstSync } from "./first-sync.ts";
import type { GlobalReplica } from "./replicas/global-replica.ts";
import { Readiness, staleDetails } from "./readiness.ts";
import type { RegionalReplica } from "./replicas/regional-replica.ts";
import type { DataPlaneThreads } from "./threads/data-plane-threads.ts";
import type { ReplicaThreadEvent } from "./threads/messages.ts";

/** An event in which the regional replica reports its own state. */
export type ReplicaStatusEvent = Extract<
  ReplicaThreadEvent,
  {
    kind:
      | "started"
      | "synced"
      | "syncable"
      | "storeFault"
      | "isolation"
      | "staleness"
      | "removed"
      | "impaired"
      | "endpointsChecked"
      | "failed";
  }
>;

/** The components that depend on the status. They are looked up again for each change. */
interface StatusSubscribers {
  readonly watchdog: Pick<Watchdog, "setReady">;
  readonly plane: Pick<DataPlane, "setReady" | "setStale" | "handleUpdate" | "address"> | null;
  readonly planes: Pick<DataPlaneThreads, "send">;
  readonly table: Pick<TableReplacement, "send" | "caughtUp" | "saveNow"> | null;
  readonly dns?: Pick<DnsThreadHandle, "setReady"> | null;
  readonly relay?: Pick<RelayProcessHandle, "started"> | null;
  readonly replica: Pick<RegionalReplica, "send" | "threads">;
  readonly global: Pick<GlobalReplica, "setCurrent" | "known" | "firstSync" | "draining"> | null;
}

interface ServingStatusOptions {
  readonly mode: EffectiveConfig["mode"];
  /** Whether the rows come from a Corrosion agent instead of peers. */
  readonly usesCorrosion?: boolean;
  /** Whether `/readyz` fails until the Kubernetes source has checked the saved endpoints. */
  readonly awaitsEndpoints: boolean;
  /** Whether `/readyz` waits for the first sync although there is a last known routing table. */
  readonly awaitsSync?: boolean;
  readonly log: Logger;
  readonly isStopping: () => boolean;
  /** Called after a failure that the process cannot survive. */
  readonly onFailure: (error: unknown) => void;
}

export class ServingStatus {
  readonly #firstCatchUp = Promise.withResolvers<void>();
  /** Resolves when the routing table first has the cluster's data. */
  readonly caughtUp = this.#firstCatchUp.promise;
  readonly #subscribers: StatusSubscribers;
  readonly #options: ServingStatusOptions;
  readonly #readiness: Readiness;
  readonly #firstSync = new FirstSync();
  readonly #startupFinished = Promise.withResolvers<void>();
  /** Resolves when the routing table has the rows of the regional replica's first sync. */
  readonly #synced = Promise.withResolvers<void>();
  /** The wait for the global cluster's data, if a new edge has made it before it listens. */
  #globalKnown: Promise<void> | undefined;
  /** Whether the routing table has caught up since the replica was last opened. */
  #hasCaughtUp = false;

  constructor(subscribers: StatusSubscribers, options: ServingStatusOptions) {
    this.#subscribers = subscribers;
    this.#options = options;
    const { mode, awaitsEndpoints } = options;
    this.#readiness = new Readiness(
      (state, isAvailable) => {
        subscribers.watchdog.setReady(state);
        subscribers.replica.send({ kind: "available", isAvailable });
      },
      { isEdge: mode === "edge", needsPeers: mode === "agent", awaitsEndpoints },
    );
    if (awaitsEndpoints)
      setTimeout(() => this.#readiness.endpointsChecked(), ENDPOINTS_WAIT_MAX_MS).unref();
  }

  /** Allows the routing table to be reported as current, which must not happen before HTTP is up. */
  startupFinished(): void {
    this.#startupFinished.resolve();
  }

  /** Reports that this edge is new, and does not accept visitors until `awaitClusterData` has resolved. */
  waiting(): void {
    this.#reportWait(this.#options.usesCorrosion === true ? WAITS.corrosion : WAITS.regional);
  }

  /** Resolves when only `startupFinished` keeps a new edge from being ready. */
  async awaitClusterData(): Promise<void> {
    await this.#synced.promise;
    const { global } = this.#subscribers;
    if (global !== null) this.#reportWait(WAITS.global);
    await (this.#globalKnown = global?.known());
    this.#endWait();
  }

  /** Reports that a returning edge does not accept visitors, and resolves when it must start to. */
  async awaitFirstSync(): Promise<void> {
    this.#reportWait(WAITS.returning);
    await this.#awaitSyncBriefly();
    this.#endWait();
  }

  /** Makes requests that reach no machine wait, because the edge may have missed a deploy while it was off. */
  async holdUnroutedRequests(): Promise<void> {
    const send = (isAwaited: boolean): void => {
      this.#subscribers.plane?.handleUpdate({ kind: "firstSync", isAwaited });
      this.#subscribers.planes.send({ kind: "firstSync", isAwaited });
    };
    send(true);
    await this.#awaitSyncBriefly();
    send(false);
  }

  async #awaitSyncBriefly(): Promise<void> {
    const limits = { ...RETURN_LIMITS, hasDiskFault: () => Boolean(DiskState.ofProcess()?.fault) };
    await Promise.all([
      Promise.race([this.#synced.promise, this.#firstSync.wait(limits)]),
      this.#subscribers.global?.firstSync.wait(limits),
    ]);
  }

  #endWait(): void {
    setCondition(this.#options.log, "edge-waiting", null);
    this.#readiness.starting("starting");
  }

  #reportWait({ reason, hint }: (typeof WAITS)[keyof typeof WAITS]): void {
    const text = `this edge is ${reason}, and does not accept visitors until then; ${hint}`;
    this.#options.log.info?.("edge-waiting", text);
    setCondition(this.#options.log, "edge-waiting", text);
    this.#readiness.starting(reason, { hint });
  }

  /** Reports the edge as ready, with a routing table that may be out of date. */
  serveStale(first: FirstTable): void {
    this.#setCaughtUp(false);
    const details = staleDetails(first);
    const reason = `last known table, from the ${first.source}`;
    this.#options.log.info?.(
      "table-stale",
      `serving from the ${reason}; routes may be out of date until the routing table has` +
        " caught up with the cluster",
      details,
    );
    if (this.#options.awaitsSync === true) {
      const syncs = [this.#firstSync, this.#subscribers.global?.firstSync ?? []].flat();
      void this.#readiness.awaitSync(Promise.all(syncs.map((sync) => sync.wait(RESTART_LIMITS))));
    }
    this.#setReady(reason, details);
  }

  replicaOpened(): void {
    this.#readiness.replicaChanged();
  }

  /** Marks the routing table as stale until it has caught up with the next replica. */
  replicaDetached(): void {
    this.#readiness.replicaChanged();
    this.#setCaughtUp(false);
  }

  /**
   * Reports the process as not ready, permanently, and makes other regions stop forwarding requests
   * to it.
   */
  draining(): void {
    this.#readiness.draining();
    this.#subscribers.global?.draining();
  }

  handleReplicaEvent(event: ReplicaStatusEvent): void {
    const { replica } = this.#subscribers;
    const { mode, onFailure } = this.#options;
    this.#firstSync.handleEvent(event);
    switch (event.kind) {
      case "syncable":
        return;
      case "started":
        if (mode === "agent") void this.#setAgentReady();
        return;
      case "synced": {
        const { threads } = replica;
        this.#awaitTable().catch((error: unknown) => {
          // An error is irrelevant if that replica has been closed in the meantime.
          if (replica.threads === threads && !isStoreClosed(error)) onFailure(error);
        });
        return;
      }
      case "storeFault":
      case "isolation":
      case "removed":
      case "impaired":
        return this.#readiness.handleEvent(event);
      case "endpointsChecked":
        return this.#readiness.endpointsChecked();
      case "staleness":
        this.#readiness.handleEvent(event);
        return this.#setCaughtUp(this.#hasCaughtUp);
      case "failed":
        return onFailure(new PatinaError(event.code, event.message));
    }
  }

  /**
   * Waits for the routing table to catch up with a database that has synced with its peers, then
   * reports it as current.
   */
  async #awaitTable(): Promise<void> {
    const { table, replica, global, dns } = this.#subscribers;
    if (table === null || replica.threads === null) return;
    if (!(await table.caughtUp())) return;
    dns?.setReady();
    this.#synced.resolve();
    await this.#startupFinished.promise;
    this.#setCaughtUp(true);
    this.#subscribers.plane?.handleUpdate({ kind: "caughtUp" });
    this.#subscribers.planes.send({ kind: "caughtUp" });
    this.#firstCatchUp.resolve();
    this.#firstSync.caughtUp();
    this.#options.log.info?.("table-current", "the routing table has caught up with the database");
    await (this.#globalKnown ?? global?.known());
    this.#setReady("caught up", { table: "current" });
    // Without a saved routing table, a restart would load the database, including a row that caused
    // a stall.
    await table.saveNow();
  }

  /** In an upgrade, readiness makes the old process close its relay, so this one must be listening. */
  async #setAgentReady(): Promise<void> {
    const { relay } = this.#subscribers;
    if (relay) await this.#startupFinished.promise.then(() => relay.started);
    this.#setReady("replica started");
  }

  #setCaughtUp(hasCaughtUp: boolean): void {
    const { plane, table, global } = this.#subscribers;
    this.#hasCaughtUp = hasCaughtUp;
    const isCurrent = hasCaughtUp && !this.#readiness.isStale;
    plane?.setStale(!isCurrent);
    const stale = "this edge serves its last known routes until it has caught up with the cluster";
    const isListening = plane !== null && plane.address !== null;
    setCondition(this.#options.log, "edge-stale", isListening && !hasCaughtUp ? stale : null);
    if (global === null) return;
    global.setCurrent(isCurrent);
    // The edge also routes by the region's rows in the global cluster, so a deleted hostname stays
    // until some edge removes it there. The gateway stays `behind`, because other sources may be stale.
    const mayPublish = isCurrent || (hasCaughtUp && this.#readiness.hasOwnRoutes);
    table?.send({ kind: "current", isCurrent: mayPublish });
  }

  #setReady(...state: Parameters<Readiness["ready"]>): void {
    if (this.#options.isStopping()) return;
    this.#subscribers.plane?.setReady();
    this.#subscribers.planes.send({ kind: "ready" });
    this.#readiness.ready(...state);
  }
}

/** The data that a new or returning edge waits for, and the operator's options. */
const WAITS = {
  regional: {
    reason: "waiting for the cluster's data",
    hint: "if no peer has the data, start one that does, or run: patina sync accept-loss --yes",
  },
  corrosion: {
    reason: "waiting for the data of the Corrosion agent",
    hint: "check that the agent in replica.corrosion is running",
  },
  global: {
    reason: "waiting for the global cluster's data",
    hint: "the wait ends after 10 seconds without a peer that has the data",
  },
  returning: {
    reason: "waiting for its first sync after being off for over a minute",
    hint: "the wait ends after 10 seconds, or after 3 seconds without a peer",
  },
} as const;
/** Visitors have another edge, unless the whole cluster was off. */
const RETURN_LIMITS = { idleMs: 3_000, limitMs: 10_000 };
/** A reachable peer responds within a few round trips. Old routes are better than a long outage. */
const RESTART_LIMITS = { idleMs: 3_000, limitMs: 30_000 };
/** The source has shorter limits, but it runs only if the replica can be opened. */
const ENDPOINTS_WAIT_MAX_MS = 90_000;
