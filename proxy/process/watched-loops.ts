/**
 * Lists the event loops of a process, with the stall budgets (how long a loop may block) and
 * actions that the watchdog applies to each.
 */
import { dirname } from "node:path";
import { splitHostPort } from "#base/net/host-port.ts";
import type { MetricSlots, MetricSlotsPlan } from "#base/shared-memory/metric-slots.ts";
import type { LoopDeclaration, WatchdogOptions } from "#watchdog/types.ts";
import type { PatinaConfig } from "../config/config.ts";
import { metricsAddressOf } from "../config/host-role.ts";
import type { EffectiveConfig } from "./effective-config.ts";
import { exportedGlobalMetrics } from "./replicas/global-metrics.ts";
import { spareOf, type InheritedFds } from "./inherited-fds.ts";

/** Returns the names of the event loops, in the order of their metrics in shared memory. */
export function loopNames({ mode, config }: EffectiveConfig): readonly string[] {
  const ofAll = ["main", "replica", "store"];
  const ofDns = config.dns === undefined ? [] : ["dns"];
  if (mode === "agent") return [...ofAll, ...(config.dns ? ["table"] : []), ...ofDns];
  const planes = Array.from({ length: config.proxy.threads - 1 }, (_, index) => {
    return `data-plane-${index + 1}`;
  });
  const ofGlobal = config.global === undefined ? [] : ["global-replica", "global-store"];
  return [...ofAll, "table", ...planes, ...ofGlobal, ...ofDns];
}

/** Returns the options for a process's watchdog. */
export function watchdogOptionsOf(options: {
  readonly effective: EffectiveConfig;
  readonly fds: InheritedFds;
  readonly metrics: MetricSlotsPlan;
  readonly globalMetrics: MetricSlots | null;
  readonly isServing: boolean;
}): WatchdogOptions {
  const { effective, fds, metrics, globalMetrics, isServing } = options;
  const { config, stateFolder, hash } = effective;
  const { watchdog, telemetry } = config;
  return {
    loops: loopNames(effective).map((name, at) => declarationOf(name, at, { effective, fds })),
    metrics,
    otherMetrics: globalMetrics === null ? [] : [exportedGlobalMetrics(globalMetrics)],
    // These metrics show how far the replica is lagging.
    readyFigures: {
      snapshotBytes: "patina_snapshot_received_bytes",
      missingVersions: "patina_sync_needs_versions",
      waitingChangesets: "patina_inbox_changesets",
    },
    startupFigures: {
      rowsLoaded: "patina_route_rows_applied_total",
      machines: "patina_route_machines",
      missingVersions: "patina_sync_needs_versions",
    },
    stateFolder,
    dataDirectories: [config, config.global].flatMap((one) => (one ? dirname(one.db.path) : [])),
    http: {
      ...splitHostPort(metricsAddressOf(config)),
      mayMove: telemetry.prometheus.addr === undefined,
      allowedHosts: telemetry.prometheus.allowed_hosts,
    },
    isServing,
    beatFd: fds.beat,
    budgets: {
      boot: watchdog.boot_ms,
      load: watchdog.boot_ms,
      apply: watchdog.apply_ms,
      steady: watchdog.steady_ms,
    },
    jitterMs: watchdog.jitter_ms,
    breadcrumbDecoderUrl: new URL("../threads/breadcrumbs.ts", import.meta.url).href,
    preloadUrl: new URL("./threads/watchdog-preload.ts", import.meta.url).href,
    configHash: hash,
  };
}

/**
 * Returns the blocking time limits and action for one event loop. An SQL statement of any size
 * blocks the store's loop until SQLite interrupts it after `db.transaction_ms`, so only a longer
 * block is a stall. A stall of a replaceable proxy thread is only reported.
 */
function declarationOf(
  name: string,
  at: number,
  { effective, fds }: { readonly effective: EffectiveConfig; readonly fds: InheritedFds },
): LoopDeclaration {
  if (name === "store" || name === "global-store") {
    const { config } = effective;
    const budgetMs = config.watchdog.store_ms ?? config.watchdog.boot_ms;
    const replica = name === "store" ? config : (config.global ?? config);
    const budgets = { steady: budgetMs, apply: transactionMsOf(replica) + budgetMs };
    const store = { name, budgets, countsBootIo: true, startupStep: "opening the database" };
    return name === "store" ? store : { ...store, action: "report" };
  }
  // These threads are replaced without restarting the process.
  if (name === "table") return { name, action: "report", startupStep: "loading the routing table" };
  if (["global-replica", "dns"].includes(name)) return { name, action: "report" };
  const index = at - FIRST_DATA_PLANE;
  const isPlane = index >= 0 || (name === "main" && effective.mode === "edge");
  const plane = { name, countsProgress: isPlane };
  return index >= 0 && spareOf(fds, index) !== null ? { ...plane, action: "report" } : plane;
}

/** Returns the timeout for a transaction's statements or for a schema change. */
export function transactionMsOf({ db }: Pick<PatinaConfig, "db">): number {
  return db.transaction_ms ?? TRANSACTION_MS;
}

const TRANSACTION_MS = 60_000;
/**
 * Index of the first additional proxy thread's event loop, after main, replica, store and table.
 */
export const FIRST_DATA_PLANE = 4;
