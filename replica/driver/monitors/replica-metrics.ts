/** Copies the replica's internal counters to the shared-memory metrics once a second. */
import { renewByMs } from "#model/conditions/expiry-log.ts";
import { statSync } from "node:fs";
import type {
  MetricCounter,
  MetricGauge,
  MetricHistogram,
  MetricWriter,
} from "#base/shared-memory/metric-slots.ts";
import { ntp64ToUnixMs } from "../../core/hlc.ts";
import type { ReplicaCore } from "../../core/replica-core.ts";
import { PATINA_METRICS } from "../../metrics.ts";
import type { ActorId } from "../../types.ts";
import type { ReplicaApi } from "../../api/replica-api.ts";
import type { QueryResult } from "../../api/server/api-request.ts";
import {
  CORROSION_HISTOGRAMS,
  CORROSION_METRICS,
  type CorrosionFigures,
  type PeerState,
} from "./corrosion-metrics.ts";
import type { MeteredTransport } from "../standalone-transport.ts";
import type { CertificateWatch } from "../certificates/certificate-watch.ts";
import type { ReplicaDriver } from "../replica-driver.ts";
import type { StoreStats } from "../../store/store.ts";

interface ReplicaMetricSources {
  readonly core: ReplicaCore;
  readonly driver: ReplicaDriver;
  readonly transport: MeteredTransport;
  readonly api: ReplicaApi;
  readonly databasePath: string;
  /** The certificate watcher, or null if no certificates are watched. */
  readonly certificates: Pick<CertificateWatch, "first"> | null;
}

export class ReplicaMetrics {
  readonly #counters = new Map<string, { counter: MetricCounter; last: number }>();
  readonly #gauges = new Map<string, MetricGauge>();
  readonly #corrosion: ((figures: CorrosionFigures) => void)[];
  /** Histograms, which the measuring components update directly. */
  readonly rtt: MetricHistogram;
  readonly commitLag: MetricHistogram;
  readonly queryTime: Readonly<Record<QueryResult, MetricHistogram>>;

  constructor(metrics: MetricWriter) {
    this.rtt = metrics.histogram(CORROSION_HISTOGRAMS.rtt);
    this.commitLag = metrics.histogram(CORROSION_HISTOGRAMS.commitLag);
    this.queryTime = {
      success: metrics.histogram(CORROSION_HISTOGRAMS.queryTime, { result: "success" }),
      error: metrics.histogram(CORROSION_HISTOGRAMS.queryTime, { result: "error" }),
    };
    this.#corrosion = CORROSION_METRICS.flatMap(({ name, type, series }) =>
      series.map(([labels, read]) => {
        if (type === "gauge") {
          const gauge = metrics.gauge(name, labels);
          return (figures: CorrosionFigures) => gauge.set(read(figures));
        }
        const entry = { counter: metrics.counter(name, labels), last: 0 };
        return (figures: CorrosionFigures) => raise(entry, read(figures));
      }),
    );
    for (const { name, type, labels } of PATINA_METRICS) {
      // Metrics with labels are written by their own components.
      if (labels !== undefined) continue;
      if (type === "counter") this.#counters.set(name, { counter: metrics.counter(name), last: 0 });
      else this.#gauges.set(name, metrics.gauge(name));
    }
    // The store is open. A scrape during the first report must not see members and a store that is not writable.
    this.#set("patina_store_writable", 1);
  }

  /** Updates all metrics from the current values. */
  report(sources: ReplicaMetricSources, store: StoreStats | null): void {
    const figures = { ...replicaFigures(sources), ...(store ? storeFigures(store) : {}) };
    for (const [name, value] of Object.entries(figures)) this.#set(`patina_${name}`, value);
    if (store === null) return;
    const corrosion = corrosionFigures(sources, store);
    for (const write of this.#corrosion) write(corrosion);
  }

  #set(name: string, value: number): void {
    const entry = this.#counters.get(name);
    if (entry) raise(entry, value);
    else this.#gauges.get(name)?.set(value);
  }
}

/** Advances a metric counter by the increase of its source since `entry.last`. */
function raise(entry: { readonly counter: MetricCounter; last: number }, value: number): void {
  entry.counter.add(Math.max(0, value - entry.last));
  entry.last = value;
}

/** Returns the Patina metrics that the core counts, keyed by name without the `patina_` prefix. */
export function coreFigures(core: ReplicaCore): Record<string, number> {
  const swim = core.swim.stats;
  const broadcast = core.broadcast.stats;
  const sync = core.syncClient.stats;
  const { brakes } = core;
  return {
    swim_members: core.swim.clusterSize,
    swim_awareness: core.swim.awareness,
    swim_packets_received_total: swim.packetsReceived,
    swim_packets_sent_total: swim.packetsSent,
    swim_probes_failed_total: swim.probesFailed,
    swim_refutations_total: swim.refutations,
    swim_renewals_total: swim.renewals,
    broadcast_frames_sent_total: broadcast.framesSent,
    broadcast_sent_bytes_total: broadcast.bytesSent,
    broadcast_urgent_sent_total: broadcast.urgentFramesSent,
    broadcast_news_total: core.stats.new,
    broadcast_duplicates_total: core.stats.known,
    broadcast_rate_limited_total: broadcast.rateLimited,
    broadcast_dropped_total: broadcast.dropped,
    brake_origins: brakes.origins.length,
    brake_rows: brakes.rows,
    brake_held_rows_total: brakes.stats.rowsHeld,
    brake_coalesced_rows_total: brakes.stats.rowsCoalesced,
    brake_left_to_sync_rows_total: brakes.stats.rowsLeftToSync,
    uplink_swim_bytes_total: core.sendBudget.stats.swimBytes,
    uplink_sync_bytes_total: core.sendBudget.stats.syncBytes,
    uplink_sync_waits_total: core.sendBudget.stats.syncHeldBack,
    sync_rounds_total: sync.rounds,
    sync_sessions_total: sync.sessions,
    sync_sessions_failed_total: sync.sessionsFailed,
    sync_versions_received_total: sync.versionsReceived,
    sync_needs_versions: lackingVersions(core),
    inbox_changesets: core.inboxSize,
    changes_delayed: Number(core.overload.isDelayingChanges),
    changesets_refused_total: core.stats.refused + sync.changesetsRefused,
    changesets_unreadable_total: sync.changesetsUnreadable,
    set_aside_versions: core.syncClient.refusedVersions.size,
    books_origins: core.bookkeeping.actorCount,
    strangers_refused_total: core.admission.refused,
    clock_skews_total: core.stats.clockSkews,
  };
}

/** Returns the core's inputs to the Corrosion-compatible metrics. */
export function coreCorrosionFigures(
  core: ReplicaCore,
): Pick<CorrosionFigures, "core" | "inbox" | "queue" | "broadcast" | "gaps" | "buffered"> {
  return {
    core,
    inbox: core.inboxStats,
    queue: core.syncClient.queueStats,
    broadcast: core.broadcast.stats,
    gaps: gapsByState(core),
    buffered: bufferedByState(core, Date.now()),
  };
}

function replicaFigures(sources: ReplicaMetricSources): Record<string, number> {
  const { core, driver, transport, api } = sources;
  const { requests = 0, refused = 0, shed = 0 } = api.server?.stats ?? {};
  return {
    ...coreFigures(core),
    collection_epochs_total: core.collection?.view.epoch ?? 0,
    collection_purged_total: core.collection?.view.purged ?? 0,
    collection_unresolved_rows: core.collection?.status.unresolved ?? 0,
    sync_streams: driver.syncStreams,
    hostile_packets_total:
      driver.stats.badPackets + driver.stats.badFrames + driver.syncStats.badFrames,
    store_busy_total: driver.stats.storeBusy,
    store_failures_total: driver.stats.storeFailed,
    gossip_certificate_expiry_seconds: Math.round(
      (sources.certificates?.first?.expiresAtMs ?? 0) / 1000,
    ),
    api_certificate_expiry_seconds: Math.round((api.certificate?.expiresAtMs ?? 0) / 1000),
    api_certificate_renew_by_seconds: api.certificate
      ? Math.round(renewByMs(api.certificate.expiry) / 1000)
      : 0,
    quic_packets_sent_total: transport.stats.packetsSent,
    quic_packets_received_total: transport.stats.packetsReceived,
    quic_sent_bytes_total: transport.stats.bytesSent,
    quic_received_bytes_total: transport.stats.bytesReceived,
    quic_dials_failed_total: transport.stats.dialsFailed,
    quic_datagrams_dropped_total: transport.stats.datagramsDropped,
    api_requests_total: requests,
    api_refused_total: refused + shed,
  };
}

function storeFigures(store: StoreStats): Record<string, number> {
  return {
    collection_removed_rows: store.removed.rows,
    collection_removed_timestamp_seconds: Math.round(store.removed.lastAtMs / 1000),
    store_kept_aside_changes: store.kept.changes,
    store_kept_aside_bytes: store.kept.bytes,
    store_cut_versions: store.kept.versionsTruncated,
    store_unfit_rows: store.unfit.rows,
    store_kept_aside_refused_total: store.apply.keptRefused,
    store_rows_changed_total: store.apply.rowsChanged,
    store_slices_over_total: store.apply.slicesOverBudget,
    store_checkpoints_total: store.checkpoints.done,
    store_checkpoints_failed_total: store.checkpoints.failed,
    store_versions_cleared_total: store.versionsCleared,
    store_tombstones_collected_total: store.tombstonesCollected,
    store_log_syncs_total: store.logSyncs,
    store_queue_requests: store.queued,
    store_writable: store.fault === null ? 1 : 0,
    store_db_version: store.dbVersion,
    store_stream_resets_total: store.stream.resets,
  };
}

function corrosionFigures(sources: ReplicaMetricSources, store: StoreStats): CorrosionFigures {
  const { core, databasePath } = sources;
  return {
    ...sources,
    ...coreCorrosionFigures(core),
    store,
    databaseBytes: bytesOf(databasePath),
    logBytes: bytesOf(`${databasePath}-wal`),
  };
}

function bufferedByState(core: ReplicaCore, wallMs: number): CorrosionFigures["buffered"] {
  const none = (): { count: number; ageSeconds: number } => ({ count: 0, ageSeconds: 0 });
  const buffered = { Alive: none(), Suspect: none(), Down: none(), orphan: none() };
  for (const actorId of core.bookkeeping.actors()) {
    const of = buffered[stateOf(core, actorId)];
    for (const version of core.bookkeeping.partialVersions(actorId)) {
      const { seqs, ts } = core.bookkeeping.partial(actorId, version) ?? { seqs: [], ts: 0n };
      for (const { start, end } of seqs) of.count += end - start + 1;
      of.ageSeconds = Math.max(of.ageSeconds, Math.round((wallMs - ntp64ToUnixMs(ts)) / 1000));
    }
  }
  return buffered;
}

function gapsByState(core: ReplicaCore): Record<PeerState, number> {
  const gaps = { Alive: 0, Suspect: 0, Down: 0, orphan: 0 };
  for (const actorId of core.bookkeeping.actors()) {
    const missing = core.bookkeeping.missingVersions(actorId);
    if (missing > 0) gaps[stateOf(core, actorId)] += missing;
  }
  return gaps;
}

function stateOf(core: ReplicaCore, actorId: ActorId): PeerState {
  return STATE_NAMES[core.swim.memberById(actorId)?.state ?? "none"];
}

function bytesOf(path: string): number {
  return statSync(path, { throwIfNoEntry: false })?.size ?? 0;
}

/** Counts the versions that are missing, partially received, offered by a sync server or awaited. */
export function lackingVersions(core: ReplicaCore): number {
  let lacking = Math.max(
    core.syncClient.offers.countAboveHeads(),
    core.completeness.countAwaited(),
  );
  for (const actorId of core.bookkeeping.actors())
    lacking += core.bookkeeping.lackingVersions(actorId);
  return lacking;
}

const STATE_NAMES = { alive: "Alive", suspect: "Suspect", down: "Down", none: "orphan" } as const;
