/**
 * Declares the replica's metrics and their help texts. To bound cardinality, no label holds a peer,
 * actor or table name.
 */
import type { MetricDeclaration } from "#base/shared-memory/metric-slots.ts";
import { CORROSION_DECLARATIONS } from "./driver/monitors/corrosion-metrics.ts";

function counter(name: string, help: string): MetricDeclaration {
  return { name, help, type: "counter" };
}

function gauge(name: string, help: string): MetricDeclaration {
  return { name, help, type: "gauge" };
}

/** Patina's own metrics, as opposed to the Corrosion-compatible ones. */
export const PATINA_METRICS: readonly MetricDeclaration[] = [
  gauge("patina_swim_members", "Active cluster members, including this replica."),
  gauge(
    "patina_swim_awareness",
    "SWIM local health score from 0 (healthy) to 7. It rises when this replica is slow.",
  ),
  counter("patina_swim_packets_received_total", "SWIM packets received."),
  counter("patina_swim_packets_sent_total", "SWIM packets sent."),
  counter("patina_swim_probes_failed_total", "SWIM probes that received no ack."),
  counter(
    "patina_swim_refutations_total",
    "Times this replica announced that it was alive after peers suspected that it was down.",
  ),
  counter(
    "patina_swim_renewals_total",
    "Times this replica rejoined the cluster with a renewed membership (SWIM) identity.",
  ),
  counter("patina_broadcast_frames_sent_total", "Changesets sent to peers by broadcast."),
  counter("patina_broadcast_sent_bytes_total", "Bytes of changesets sent by broadcast."),
  counter(
    "patina_broadcast_urgent_sent_total",
    "Changesets broadcast ahead of others because they delete a row or update a column in" +
      " `replica.urgent`.",
  ),
  counter("patina_broadcast_news_total", "Changesets received by broadcast that were new."),
  counter(
    "patina_broadcast_duplicates_total",
    "Changesets received by broadcast that were already known.",
  ),
  counter("patina_broadcast_rate_limited_total", "Times the uplink byte limit delayed broadcasts."),
  counter(
    "patina_broadcast_dropped_total",
    "Changesets dropped from the broadcast queue. Peers fetch them later by sync.",
  ),
  gauge(
    "patina_brake_origins",
    "Replicas whose broadcasts the write rate limit is currently throttling.",
  ),
  gauge("patina_brake_rows", "Changed rows currently delayed by the write rate limit."),
  counter("patina_brake_held_rows_total", "Changed rows delayed by the write rate limit."),
  counter(
    "patina_brake_coalesced_rows_total",
    "Rate-limited rows that were overwritten before they were sent.",
  ),
  counter(
    "patina_brake_left_to_sync_rows_total",
    "Rate-limited rows that were dropped from broadcast. Peers fetch them later by sync.",
  ),
  counter("patina_uplink_swim_bytes_total", "Bytes of SWIM packets sent."),
  counter("patina_uplink_sync_bytes_total", "Approximate bytes of sync messages sent."),
  counter("patina_uplink_sync_waits_total", "Times the uplink byte limit delayed sync responses."),
  counter("patina_sync_rounds_total", "Sync rounds started."),
  counter("patina_sync_sessions_total", "Outgoing sync sessions started."),
  counter("patina_sync_sessions_failed_total", "Outgoing sync sessions that failed."),
  counter("patina_sync_versions_received_total", "Versions received by sync."),
  gauge("patina_sync_streams", "Open sync streams, incoming and outgoing."),
  gauge(
    "patina_sync_needs_versions",
    "Known versions that are missing or incomplete on this replica.",
  ),
  gauge("patina_inbox_changesets", "Changesets received by broadcast and waiting to be applied."),
  gauge(
    "patina_changes_delayed",
    "1 while this edge delays received changes because requests saturate its cores, otherwise 0.",
  ),
  counter("patina_changesets_refused_total", "Changesets rejected by the store."),
  counter(
    "patina_changesets_unreadable_total",
    "Changesets received by sync that contained an undecodable value.",
  ),
  gauge(
    "patina_set_aside_versions",
    "Versions that could not be applied and are re-requested only occasionally.",
  ),
  gauge(
    "patina_books_origins",
    "Actors (past and present replicas) whose changes this replica tracks.",
  ),
  counter(
    "patina_strangers_refused_total",
    "Changes and version announcements from unknown replicas that were rejected because" +
      " replica.actors_max was reached.",
  ),
  counter(
    "patina_clock_skews_total",
    "Received timestamps more than 300 ms ahead of this host's clock.",
  ),
  counter("patina_hostile_packets_total", "Received packets and frames that were malformed."),
  counter("patina_quic_packets_sent_total", "UDP packets sent."),
  counter("patina_quic_packets_received_total", "UDP packets received."),
  counter("patina_quic_sent_bytes_total", "UDP payload bytes sent."),
  counter("patina_quic_received_bytes_total", "UDP payload bytes received."),
  counter("patina_quic_dials_failed_total", "Failed attempts to connect to a peer."),
  counter(
    "patina_quic_datagrams_dropped_total",
    "Datagrams dropped because there was no connection.",
  ),
  counter("patina_store_rows_changed_total", "Rows modified by merging remote changes."),
  counter(
    "patina_store_slices_over_total",
    "Batches of remote changes that exceeded their time budget because of one large" +
      " transaction.",
  ),
  gauge("patina_store_kept_aside_changes", "Changes deferred until their table or column exists."),
  gauge(
    "patina_store_kept_aside_bytes",
    "Size in the database of changes deferred until their table or column exists.",
  ),
  gauge(
    "patina_store_cut_versions",
    "Versions that are not completely merged, because rows do not fit the local schema or the" +
      " space for deferred changes was full.",
  ),
  gauge("patina_store_unfit_rows", "Rows with received changes that do not fit the local schema."),
  counter(
    "patina_store_kept_aside_refused_total",
    "Deferred changes that did not fit the new table or column.",
  ),
  gauge(
    "patina_gossip_certificate_expiry_seconds",
    "Unix time at which the earliest gossip certificate or CA expires, or 0 if there is none.",
  ),
  counter(
    "patina_store_busy_total",
    "Store requests rejected because the store was busy. They are retried.",
  ),
  counter(
    "patina_store_failures_total",
    "Store requests that failed, for example on a full disk or a corrupt file.",
  ),
  gauge(
    "patina_store_writable",
    "1 if the database is writable. 0 if the disk is full, writes fail, or the replica has not started yet.",
  ),
  counter("patina_store_checkpoints_total", "Completed SQLite WAL checkpoints."),
  counter(
    "patina_store_checkpoints_failed_total",
    "SQLite WAL checkpoints that failed because of a disk error.",
  ),
  counter(
    "patina_store_versions_cleared_total",
    "Fully overwritten versions that were cleared from the store.",
  ),
  counter(
    "patina_store_tombstones_collected_total",
    "Records of deleted rows (tombstones) purged at this startup by `patina collect run`.",
  ),
  counter(
    "patina_collection_epochs_total",
    "Epochs of tombstone collection in the cluster, or 0 if it has not started.",
  ),
  counter("patina_collection_purged_total", "Tombstones that automatic collection has purged."),
  gauge("patina_collection_removed_rows", "Saved rows that a repair or an audit has removed."),
  gauge(
    "patina_collection_removed_timestamp_seconds",
    "Time at which the newest of the saved rows was removed, or 0 if none are saved.",
  ),
  gauge(
    "patina_collection_unresolved_rows",
    "Rows that differed from a peer's in the last audit, and were kept.",
  ),
  counter(
    "patina_store_log_syncs_total",
    "WAL fsyncs performed before confirming API writes or responding to peers.",
  ),
  gauge("patina_store_queue_requests", "Requests queued in the store thread."),
  gauge(
    "patina_store_db_version",
    "cr-sqlite's local database version, the position of the change stream.",
  ),
  counter(
    "patina_store_stream_resets_total",
    "Times a change stream had to restart from the beginning.",
  ),
  counter("patina_checkpoints_taken_total", "Scheduled checkpoints (backups) created."),
  counter(
    "patina_checkpoints_failed_total",
    "Checkpoints (backups) that could not be created or stored.",
  ),
  counter("patina_snapshots_sent_total", "Snapshots of the database that were sent to new hosts."),
  counter("patina_snapshots_failed_total", "Snapshots that this host requested but could not use."),
  gauge(
    "patina_snapshot_received_bytes",
    "Bytes that have arrived of the snapshot that this host is fetching.",
  ),
  counter(
    "patina_checkpoint_boots_total",
    "Startups that restored the database from a checkpoint.",
  ),
  counter(
    "patina_checkpoint_boots_failed_total",
    "Startups that failed to restore an available checkpoint.",
  ),
  gauge(
    "patina_checkpoint_newest_timestamp_seconds",
    "Unix time of the newest checkpoint in the target, or 0 if unknown.",
  ),
  gauge(
    "patina_checkpoint_interval_seconds",
    "The value of `checkpoints.every_secs`, or 0 if this replica is not scheduling checkpoints.",
  ),
  gauge("patina_checkpoint_newest_bytes", "Size of the last checkpoint that this replica created."),
  gauge(
    "patina_api_certificate_expiry_seconds",
    "Unix time at which the API certificate expires, or 0 if there is none.",
  ),
  gauge(
    "patina_api_certificate_renew_by_seconds",
    "Unix time at which the API certificate has only a week or a sixth of its lifetime left," +
      " whichever is shorter, or 0 if there is none.",
  ),
  counter("patina_api_requests_total", "HTTP API requests received."),
  counter(
    "patina_api_refused_total",
    "HTTP API requests rejected as invalid, unauthorised, conflicting or over the" +
      " concurrency limit.",
  ),
  gauge(
    "patina_readiness_lag_seconds",
    "How long this edge has been missing a version or has had no response from a worker" +
      " host. Normally about a tenth of the staleness budget.",
  ),
  gauge(
    "patina_readiness_stale",
    "1 while this edge is lagging or isolated, even if it has not withdrawn from service.",
  ),
  counter(
    "patina_readiness_withdrawals_total",
    "Times this edge withdrew from service because it was lagging or isolated.",
  ),
];

/** All metrics of the replica. */
export const REPLICA_METRICS: readonly MetricDeclaration[] = [
  ...PATINA_METRICS,
  ...CORROSION_DECLARATIONS,
];
