/**
 * Converts the `[gossip]` config section into options for the replica's components, and produces
 * warnings about insecure settings.
 */
import { EVERY_WRITE } from "./core/broadcast/urgency.ts";
import { PatinaError } from "#base/errors.ts";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import type { Logger } from "#base/logger.ts";
import type { GossipConfig, PerfConfig, ReplicaIdentityConfig } from "./config.ts";
import type { BrakeConfig } from "./core/brake/brake.ts";
import { PLUMTREE_DEFAULTS } from "./core/broadcast/plumtree-types.ts";
import type { BroadcastConfig } from "./core/broadcast/types.ts";
import { canonicalAddress } from "./core/swim/address.ts";
import {
  SYNC_CLIENT_LAN,
  SYNC_CLIENT_WAN,
  SYNC_SERVER_DEFAULTS,
  type SyncClientConfig,
  type SyncServerConfig,
} from "./core/sync/config.ts";
import { Zstd } from "./driver/compression/zstd.ts";
import type { Address } from "./types.ts";

/** Returns the address to advertise for a replica bound to `local`. Throws `TRANSPORT_BIND`. */
export function advertisedAddress({ addr, external_addr }: GossipConfig, local: Address): Address {
  const { host, port } = splitHostPort(external_addr ?? addr);
  const text = joinHostPort(host, port === 0 ? splitHostPort(local).port : port);
  const address = canonicalAddress(text);
  if (address.ok) return address.value;
  throw new PatinaError(
    "TRANSPORT_BIND",
    `cannot advertise ${text} to other replicas: it is not an IP address and port`,
  );
}

/** Returns the broadcast method and its settings. */
export function broadcastOf({
  broadcast,
  uplink,
}: GossipConfig): Pick<BroadcastConfig, "method" | "plumtree" | "budgetBytesPerSecond"> {
  const { method, prune_threshold, optimization_threshold, prune_throttle_secs } = broadcast;
  const plumtree = {
    ...PLUMTREE_DEFAULTS,
    pruneThreshold: prune_threshold,
    optimizationThreshold: optimization_threshold,
    pruneThrottleMs: prune_throttle_secs * 1000,
    coalesceMs: broadcast.batch_gossip ? PLUMTREE_DEFAULTS.coalesceMs : 0,
  };
  return { method, plumtree, budgetBytesPerSecond: uplink.bytes_per_second };
}

/** Returns the settings for serving sync requests. */
export function syncServerOf({ uplink }: GossipConfig): SyncServerConfig {
  return { ...SYNC_SERVER_DEFAULTS, budgetShare: uplink.sync_share };
}

/** Returns the settings of the per-origin write rate limit. */
export function brakeOf({ brake }: ReplicaIdentityConfig): BrakeConfig {
  return {
    isEnabled: brake.enabled,
    rowsPerSecondMin: brake.rows_per_second_min,
    rowsPerSecondMax: brake.rows_per_second_max,
  };
}

/** Creates the compressor and loads its dictionaries. Logs a warning for each unreadable one. */
export function openZstd({ compression }: GossipConfig, log: Logger): Zstd {
  const { enabled, level, dict_dir, dict_file } = compression;
  const zstd = new Zstd({
    isEnabled: enabled,
    level,
    folder: dict_dir ?? null,
    file: dict_file ?? null,
  });
  for (const problem of zstd.reload().problems) log.warn?.("dictionary-unreadable", problem);
  return zstd;
}

/** Returns whether a replica can join without a certificate from the cluster's CA. */
export function allowsUnauthenticatedPeers({ plaintext, tls }: GossipConfig): boolean {
  return plaintext || tls?.client === undefined;
}

/** Logs a warning for each setting that disables peer authentication. */
export function logAuthenticationWarnings(gossip: GossipConfig, log: Logger): void {
  for (const { event, msg } of authenticationWarningsOf(gossip)) log.warn?.(event, msg);
}

/** Returns a warning for each setting that disables peer authentication. */
export function authenticationWarningsOf(gossip: GossipConfig): { event: string; msg: string }[] {
  const { standalone, plaintext, tls } = gossip;
  if (standalone) return [];
  if (plaintext) return [{ event: "gossip-open", msg: OPEN_PLAINTEXT }];
  const usesQuiche = gossip.quic_backend !== "ngtcp2" && process.arch !== "arm64";
  const msg = usesQuiche ? `${OPEN_TLS}, ${OPEN_QUICHE}` : OPEN_TLS;
  return [
    ...(allowsUnauthenticatedPeers(gossip) ? [{ event: "gossip-open", msg }] : []),
    ...(tls?.insecure === true ? [{ event: "gossip-insecure", msg: INSECURE }] : []),
  ];
}

/** Returns the urgent columns: the configured ones, and all columns of `urgentTables`. */
export function urgentColumnsOf(options: {
  readonly identity: Pick<ReplicaIdentityConfig, "urgent">;
  readonly urgentTables?: readonly string[];
}): ReplicaIdentityConfig["urgent"] {
  const { identity, urgentTables = [] } = options;
  return {
    ...identity.urgent,
    ...Object.fromEntries(urgentTables.map((table) => [table, [EVERY_WRITE]])),
  };
}

/** Returns the sync client's settings. The `lan` preset has fixed, shorter delays. */
export function syncClientOf({ preset }: GossipConfig, perf: PerfConfig): SyncClientConfig {
  if (preset === "lan") return SYNC_CLIENT_LAN;
  return {
    ...SYNC_CLIENT_WAN,
    backoffMinMs: perf.min_sync_backoff * 1000,
    backoffMaxMs: perf.max_sync_backoff * 1000,
  };
}

const OPEN_PLAINTEXT =
  "gossip.plaintext: traffic is neither encrypted nor authenticated, so any host that can" +
  " reach the port can read, join and write; use it only on a private network";
const OPEN_TLS =
  "gossip.tls has no client section: incoming connections need no certificate, so any host" +
  " that can reach the port can join";
const OPEN_QUICHE =
  "or stall this host through known vulnerabilities in quiche; set gossip.tls.client, or at least" +
  ' gossip.quic_backend = "ngtcp2"';
const INSECURE =
  "gossip.tls.insecure: CERTIFICATES ARE NOT CHECKED, so any host at a replica's address" +
  " can impersonate it; set gossip.tls.ca_file instead";
