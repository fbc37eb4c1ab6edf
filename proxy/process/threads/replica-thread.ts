/** Entry point of the replica thread, which runs the replica and the control services. */
import { rmSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { parentPort, workerData } from "node:worker_threads";
import { errorText, PatinaError } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { LogLevelCell, type LogLevel } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { isStorageFailure } from "#replica/store/errors.ts";
import { startReplica, type Replica, type ReplicaOptions } from "#replica/replica.ts";
import type { Statement } from "#replica/types.ts";
import type { InFlight } from "#routing/routing-table.ts";
import type { EdgeQuery, EdgeResults, QueryEdge, QueryOf } from "../../table-builder/edge-query.ts";
import type { LoopBeat } from "#watchdog/core/loop-beat.ts";
import type { SharedTablePlan } from "#routing/table/shared-table.ts";
import { attachLoop } from "#watchdog/attach-loop.ts";
import { DiskState, diskFaultText } from "#watchdog/disk-state.ts";
import { RequestLoadReader } from "#watchdog/request-load.ts";
import { adminPathOf } from "../effective-config.ts";
import { changesetFault, udpFaults } from "../../data-plane/fault.ts";
import { tableFileOf } from "../../table-builder/saved-table/table-file.ts";
import { UnattendedFeed } from "../../table-builder/stream/unattended-feed.ts";
import { connectionLimitsOf } from "../../listeners/host-limits.ts";
import { RemovalStore } from "../../removals/removal-store.ts";
import { returnMemoryWhenIdle } from "../idle-memory.ts";
import { createIdleLimit, createRetiredCheck } from "../retired-processes.ts";
import { readSchemaFiles } from "../replicas/schema-sources.ts";
import { serveForwardedWakes } from "../wake-forwarder.ts";
import { WriteFaultNotices } from "../write-fault-notices.ts";
import { EdgeQuestions } from "./edge-questions.ts";
import type { ReplicaThreadData, ReplicaThreadEvent, ThreadCommand } from "./messages.ts";
import { reportMissingData } from "./missing-data.ts";
import { receiveWorkerData } from "./preloaded-thread.ts";
import { reportSyncable } from "./sync-reports.ts";
import { publishLastRestart } from "../last-restart.ts";
import { createThreadLog, levelOfFilter } from "./thread-log.ts";
import { changesetRecorder } from "../../threads/breadcrumbs.ts";
import { AUTOSTART_SERVICE } from "../../control/autostart/service.ts";
import { EXPIRY_SERVICE } from "../../control/hosts/expiry/service.ts";
import { PROBLEMS_SERVICE } from "../../control/monitoring/problems/service.ts";
import { UPLINK_SERVICE } from "../../control/hosts/uplink/agent/service.ts";
import { RESTRICTED_HOSTS_SERVICE } from "../../control/hosts/uplink/member/service.ts";
import { ControlPlane } from "../../control/control-plane.ts";
import type { HostContext } from "../../control/service.ts";
import { loadServices, SERVICE_TABLES } from "../../control/services.ts";
import { hostConditions } from "../../control/monitoring/problems/host-conditions.ts";
import { DIAGNOSIS_SERVICE } from "../../control/monitoring/diagnosis/service.ts";

await receiveWorkerData(loadServices);
const data = workerData as ReplicaThreadData;
const { config, mode, stateFolder } = data.effective;
const isGlobal = data.loop !== "replica";
const logLevel = new LogLevelCell(data.logLevel);
const log = createThreadLog(logLevel, data.loop).with(isGlobal ? { cluster: "global" } : {});
const PUBLISH_AGAIN_MS = 500;
const questions = new EdgeQuestions(sendToMain);
const services = await loadServices();
const control = new ControlPlane();
const metrics = MetricSlots.attach(data.metrics);
const notices = isGlobal ? new WriteFaultNotices(reportHost) : null;
const synced = Promise.withResolvers<void>();
const staged = Promise.withResolvers<void>();
/** See `FreshnessOptions.hasOwnRoutes`. */
let hasOwnRoutes = false;
/** Only the regional replica can wait for the routing table, whose positions refer to its changes. */
const hasTable = mode === "edge" && !isGlobal;
/** False if Corrosion is the data source. The service that mirrors it then reports the first sync. */
const isReplicating = config.replica.engine === "patina";
const running = Promise.withResolvers<Replica>();
const hasRetiredProcess = createRetiredCheck(stateFolder, config.proxy.drain_timeout_ms);
const readIdleMsMax = createIdleLimit(hasRetiredProcess, () => performance.now());
await main();

async function main(): Promise<void> {
  const loop = attachLoop(data.beat);
  // On an edge, a collection could take the core from a proxy thread.
  returnMemoryWhenIdle({ work: mode === "agent" ? "checks" : "requests" });
  let replica: Replica;
  try {
    replica = await startReplica(replicaOptions(loop.beat));
    if (mode === "agent") {
      void reportMissingData({
        hasJoined: isReplicating && config.renewal !== undefined,
        initialState: replica.completeness.state,
        synced: synced.promise,
        report: (reason) => sendToMain({ kind: "impaired", job: "replica", reason }),
      });
    }
    notices?.connect(replica.direct);
    if (mode === "edge" && isReplicating) void synced.promise.then(() => publishRestart(replica));
    await control.start(services, controlContext(replica));
  } catch (error) {
    loop.leave();
    reportFailure(error);
    return;
  }
  const unattended = new UnattendedFeed({ changes: (options) => replica.changes(options) });
  running.resolve(replica);
  loop.beat.enter("steady");
  sendToMain({ kind: "started", gossip: replica.gossipAddress, api: replica.apiAddress });
  if (mode === "edge") {
    reportSyncable(replica, synced.promise, (canSync) =>
      sendToMain({ kind: "syncable", canSync: canSync && isReplicating }),
    );
  }
  void staged.promise.then(() => {
    // A routing table from before the snapshot would make a restarted edge ready with almost no routes.
    rmSync(tableFileOf(config.db.path), { force: true });
    sendToMain({ kind: "snapshotStaged" });
  });
  const stop = async (options: { leave: boolean }): Promise<void> => {
    await control.stop(options);
    await replica.stop(options);
    // While the table thread is being replaced, the feed's open stream would keep this thread alive.
    unattended.stop();
    loop.leave();
    sendToMain({ kind: "stopped" });
    parentPort?.close();
  };
  let publishing = Promise.resolve();
  parentPort?.on("message", (command: ThreadCommand) => {
    if (command.kind === "reload") void replica.reload();
    if (command.kind === "holdVersions") replica.hold(command.versions);
    if (command.kind === "available") replica.setAvailable(command.isAvailable);
    if (command.kind === "unattended") feedUnattended(unattended, command.table);
    if (command.kind === "publish") {
      // Publish in order, so that the last command for a row wins.
      publishing = publishing.then(() => publish(replica, command.statements));
    }
    if (command.kind === "wake") control.find(AUTOSTART_SERVICE)?.wake(command);
    if (command.kind === "answer") questions.answered(command.id, command.value);
    if (command.kind === "stop") void stop(command);
  });
}

function replicaOptions(beat: LoopBeat): ReplicaOptions {
  const faults = udpFaults(config.fault);
  return {
    db: config.db,
    gossip: config.gossip,
    api: config.api,
    perf: config.perf,
    identity: config.replica,
    urgentTables: SERVICE_TABLES.filter(({ isUrgent }) => isUrgent).map(({ name }) => name),
    kind: mode === "edge" ? "edge" : "worker",
    storePort: data.storePort,
    extensionPath: data.effective.extensionPath,
    deadlinePath: data.effective.deadlinePath,
    quicAddonPath: data.effective.http3AddonPath,
    log,
    metrics: metrics.writer(data.bank),
    ...(faults ? { faults } : {}),
    freshness: freshnessOptions(),
    requestLoad: new RequestLoadReader(data.beat),
    held: data.held,
    listKnownMembers,
    hasJoinedSince: async (address) => {
      const { hasJoinedSince } = await import("../../control/hosts/copies/joined-since.ts");
      return hasJoinedSince(config.gossip, address);
    },
    revokedKeys: new RemovalStore(stateFolder).keys,
    apiFds: data.apiFds,
    onApiBound: (addresses) =>
      sendToMain({ kind: "bound", name: "API", places: addresses.map(splitHostPort) }),
    apiConnectionsMax: connectionLimitsOf(config, mode).api,
    awaitTable: hasTable ? () => questions.awaitTable() : undefined,
    onChangesets: changesetRecorder(beat, changesetFault(config.fault.stall_changes, "replica")),
    events: {
      rtt: (actorId, rttMs, address) => sendToMain({ kind: "rtt", actorId, rttMs, address }),
      host: notices === null ? reportHost : (...state) => notices.hostChanged(...state),
      synced: () => {
        synced.resolve();
        if (isReplicating) sendToMain({ kind: "synced" });
      },
      storeFault: (reason) => {
        notices?.setFaulty(reason !== null);
        sendToMain({ kind: "storeFault", reason });
      },
      isolation: (state) => sendToMain({ kind: "isolation", state }),
      failed: reportFailure,
    },
    snapshotJoin: {
      readSchema: () => readSchemaFiles(config.db.schema_paths),
      onStaged: () => staged.resolve(),
    },
    admin: {
      path: adminPathOf(data.effective),
      isDefaultPath: isGlobal || config.admin.path === undefined,
      log: {
        set: (filter) => logLevel.set(levelOfFilter(filter)),
        reset: () => logLevel.set(config.log.level as LogLevel),
      },
      edge: (question) => questions.ask(question),
      ...(hasTable && { forwardWake }),
      problems: async (route) => {
        const board = control.findIfStarted(PROBLEMS_SERVICE);
        return (await (route === undefined ? board?.forStatus() : board?.forRoute(route))) ?? [];
      },
      conditions: () =>
        hostConditions().filter(({ cluster }) => (cluster === "global") === isGlobal),
      explain: async (query) => await control.findIfStarted(DIAGNOSIS_SERVICE)?.explain(query),
      diskFault: () => {
        const fault = DiskState.ofProcess()?.fault;
        return fault ? { text: diskFaultText(fault), isStalled: fault.kind === "stalled" } : null;
      },
      goneHosts: () => control.findIfStarted(EXPIRY_SERVICE)?.hosts.summary(),
      restrictedHosts: () => control.findIfStarted(RESTRICTED_HOSTS_SERVICE)?.summary(),
      outboundHosts: () => control.findIfStarted(RESTRICTED_HOSTS_SERVICE)?.sessions(),
      uplink: () => control.findIfStarted(UPLINK_SERVICE)?.summary(),
      readSchema: () => readSchemaFiles(config.db.schema_paths),
    },
  };
}

function controlContext(replica: Replica): HostContext {
  const { requestRings = [], usage, cells, rates } = data;
  return {
    config,
    mode,
    cluster: isGlobal ? "global" : "regional",
    stateFolder,
    replica,
    synced: synced.promise,
    log,
    metrics: metrics.writer(data.bank),
    shared: { metrics, requestRings, usage, cells, rates },
    queryEdge: ((query: EdgeQuery) =>
      query.kind === "usage" ? queryUsage(query) : questions.ask(query)) as QueryEdge,
    countInFlight: hasTable ? countInFlight : undefined,
    reportCurrent: () => sendToMain({ kind: "synced" }),
    reportHost: sendToMain,
    reportRemoved: (isRemoved, reason) => sendToMain({ kind: "removed", isRemoved, reason }),
    reportEndpointsChecked: () => sendToMain({ kind: "endpointsChecked" }),
    reportOwnRoutes: (has) => void (hasOwnRoutes = has),
    reportImpairment: (job, reason) => sendToMain({ kind: "impaired", job, reason }),
    quicAddonPath: data.effective.http3AddonPath,
  };
}

async function listKnownMembers(): Promise<string[]> {
  const known = await import("../../control/hosts/discovery/known-members.ts");
  const cluster = isGlobal ? "global" : "regional";
  return await known.listKnownMembers({ config, cluster, stateFolder });
}

async function forwardWake(body: unknown): Promise<unknown> {
  const replica = await running.promise;
  return await serveForwardedWakes(
    body,
    replica,
    (wake) => control.find(AUTOSTART_SERVICE)?.forwardWake(wake) ?? null,
  );
}

/** Treats all machines as busy while another process is serving, because its requests are unknown. */
async function queryUsage(query: QueryOf<"usage">): Promise<EdgeResults["usage"]> {
  const idleMsMax = await readIdleMsMax();
  const usages = await questions.ask(query);
  return usages?.map((one) => ({ ...one, idleMs: Math.min(one.idleMs, idleMsMax) })) ?? null;
}

/** See `ControlContext.countInFlight`. */
async function countInFlight(machineId: string, isRemoved: boolean): Promise<InFlight | null> {
  if ((await questions.awaitTable()) === null) return null;
  const count = await questions.ask({ kind: "inFlight", machineId, isRemoved });
  // This check is last, because the standby may have served while the table thread was stalled.
  return (await hasRetiredProcess()) ? null : count;
}

/**
 * Returns the options for staleness checks. The global cluster has none, because a region keeps
 * serving without it.
 */
function freshnessOptions(): ReplicaOptions["freshness"] {
  if (isGlobal) return undefined;
  return {
    isEdge: mode === "edge",
    budgetMs: config.readiness.budget_ms,
    minReadyPercent: config.readiness.min_ready_percent,
    aloneLimitMs: config.readiness.alone_limit_ms,
    hasOwnRoutes: () => hasOwnRoutes,
    onChange: (state) => sendToMain({ kind: "staleness", state }),
  };
}

/**
 * Commits statements, and waits if the replica is still fetching its own lost commits from peers. A
 * rejected write is logged, and reported to the main thread if the disk caused it.
 */
async function publish(replica: Replica, statements: readonly Statement[]): Promise<void> {
  try {
    while (!(await replica.publish(statements))) await sleep(PUBLISH_AGAIN_MS);
  } catch (error) {
    log.warn?.("not-published", errorText(error));
    if (error instanceof PatinaError && isStorageFailure(error))
      sendToMain({ kind: "notPublished" });
  }
}

/**
 * Publishes the time of the last restart. A failure is only logged, because nothing local depends
 * on it.
 */
async function publishRestart(replica: Replica): Promise<void> {
  try {
    await publishLastRestart({ replica, node: config.replica.node, stateFolder });
  } catch (error) {
    log.warn?.(
      "bounce-not-told",
      "cannot record this edge's last restart in the SQL table edge_stalls, so other hosts" +
        ` will not see it: ${errorText(error)}`,
    );
  }
}

function feedUnattended(feed: UnattendedFeed, table: SharedTablePlan | null): void {
  if (table === null) return feed.stop();
  // The feed of removals fails when the store closes, which is reported elsewhere.
  feed.follow(table).catch((error: unknown) => {
    if (!(error instanceof PatinaError)) throw error;
  });
}

function reportHost(actorId: string, isDown: boolean): void {
  sendToMain({ kind: "host", actorId, isDown });
}

function sendToMain(event: ReplicaThreadEvent): void {
  parentPort?.postMessage(event);
}

function reportFailure(error: unknown): void {
  const code = error instanceof PatinaError ? error.code : "INTERNAL";
  sendToMain({ kind: "failed", code, message: errorText(error) });
}
