/** Runs a replica's periodic tasks. A task that fails is logged, and its next run retries it. */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { every, type PeriodicTask, repeat } from "#base/periodic-task.ts";
import { BOOTSTRAP_PERIOD_MS, type BootstrapNames, type ResolvedBootstrap } from "./bootstrap.ts";
import {
  CERTIFICATES_PERIOD_MS,
  type CertificateWatch,
} from "./driver/certificates/certificate-watch.ts";
import { scheduleConsistencyCheck } from "./driver/monitors/consistency-check.ts";
import type { ReplicaMetrics } from "./driver/monitors/replica-metrics.ts";
import { StoreStatsReader } from "./driver/monitors/store-stats-reader.ts";
import type { StoreWatch } from "./driver/monitors/store-watch.ts";
import type { OwnNode } from "./driver/own-node.ts";
import type { ReplicaDriver } from "./driver/replica-driver.ts";
import { logCatchUp } from "./driver/sync/catch-up-log.ts";
import type { MeteredTransport } from "./driver/standalone-transport.ts";
import type { ReplicaApi } from "./api/replica-api.ts";
import type { ReplicaCore } from "./core/replica-core.ts";
import type { Snapshots } from "./snapshots/snapshots.ts";
import type { StoreClient } from "./store/thread/store-client.ts";

interface TaskParts {
  readonly core: ReplicaCore;
  readonly driver: ReplicaDriver;
  readonly transport: MeteredTransport;
  readonly api: ReplicaApi;
  readonly store: StoreClient;
  readonly databasePath: string;
  readonly certificates: CertificateWatch | null;
  readonly snapshots: Snapshots | null;
  readonly node: OwnNode | null;
  readonly names: BootstrapNames;
  readonly storeWatch: StoreWatch;
  readonly metrics: ReplicaMetrics;
  readonly saveMembers: () => Promise<void>;
  readonly log: Logger;
}

/** Starts the tasks. The caller must stop them when the replica stops. */
export function startPeriodicTasks(parts: TaskParts): Pick<PeriodicTask, "stop"> {
  const { core, store, certificates, saveMembers, log } = parts;
  const start = (periodMs: number, event: string, task: () => Promise<void>): PeriodicTask =>
    every(periodMs, task, (error) => log.warn?.(event, errorText(error)));
  const reportMetrics = createMetricsTask(parts);
  const tasks = [
    logCatchUp(core, log),
    // These runs overlap, so that the other metrics stay current while the store is busy.
    repeat(METRICS_PERIOD_MS, () => void logFailure(reportMetrics(), "metrics-failed", log)),
    start(CERTIFICATES_PERIOD_MS, "certificates-failed", async () => certificates?.check()),
    start(MEMBERS_PERIOD_MS, "members-not-saved", saveMembers),
    start(BOOTSTRAP_PERIOD_MS, "bootstrap-failed", () => refreshBootstrap(parts)),
  ];
  const consistencyCheck = scheduleConsistencyCheck(store, log);
  return {
    stop() {
      for (const task of tasks) task.stop();
      clearTimeout(consistencyCheck);
    },
  };
}

/** Awaits a background task, and logs its failure as `event`. */
export async function logFailure(
  task: Promise<void> | undefined,
  event: string,
  log: Logger,
): Promise<void> {
  await task?.catch((error: unknown) => log.warn?.(event, errorText(error)));
}

function createMetricsTask(parts: TaskParts): () => Promise<void> {
  const { core, store, storeWatch, snapshots, metrics } = parts;
  const reader = new StoreStatsReader(store);
  let isReadingStats = false;
  return async () => {
    if (isReadingStats) return metrics.report(parts, null); // Omit only store metrics.
    isReadingStats = true;
    const stats = await reader.read().finally(() => (isReadingStats = false));
    storeWatch.update(stats, core.collection?.status);
    snapshots?.update(stats.usedBytes);
    metrics.report(parts, stats);
  };
}

async function refreshBootstrap(parts: TaskParts): Promise<void> {
  if (parts.names.isDue()) await applyBootstrap(await parts.names.lookUpAll(), parts);
}

/** Passes the result of a lookup to the replica, which may then find that it is alone. */
export async function applyBootstrap(
  bootstrap: ResolvedBootstrap,
  { driver, node }: Pick<TaskParts, "driver" | "node">,
): Promise<void> {
  driver.isolation.expect(bootstrap);
  const { addresses, problems } = bootstrap;
  driver.run({ kind: "bootstrap", addresses, hasUnresolved: problems.length > 0 });
  await node?.publish();
  await driver.history.caughtUp();
}

const METRICS_PERIOD_MS = 1_000;
/** Interval for saving members. Corrosion uses 60 s; 10 s keeps RTTs current across restarts. */
const MEMBERS_PERIOD_MS = 10_000;
