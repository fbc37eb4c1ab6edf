/** Entry point of the replica thread, which runs replication, the HTTP API and the admin socket. */
import { setTimeout as sleep } from "node:timers/promises";
import { parentPort, workerData } from "node:worker_threads";
import { errorText, PatinaError } from "#base/errors.ts";
import { splitHostPort } from "#base/host-port.ts";
import { LEVELS, LogLevelCell, type LogLevel } from "#base/logger.ts";
import { MetricSlots } from "#base/metric-slots.ts";
import type { CorrosionMirror, MirroredRow } from "../../../replica/corrosion/corrosion-mirror.ts";
import { isStorageFailure } from "../../../replica/store/errors.ts";
import { startReplica, type Replica, type ReplicaOptions } from "../../../replica/replica.ts";
import type { Changeset, Statement } from "../../../replica/types.ts";
import type { LoopBeat } from "../../../watchdog/core/loop-beat.ts";
import { LimitDriver } from "../../../routing/limits/limit-driver.ts";
import { shareRateLimits } from "../../../routing/rates/rate-driver.ts";
import type { SharedTablePlan } from "../../../routing/table/shared-table.ts";
import { attachLoop } from "../../../watchdog/attach-loop.ts";
import { AutostartDriver } from "../../control/autostart/autostart-driver.ts";
import { CheckClient } from "../../control/checks/check-client.ts";
import type { Enrollment } from "../../control/enrollment/enrollment.ts";
import { adminPathOf } from "../effective-config.ts";
import {
  FleetMember,
  type FleetMemberOptions,
  relayForGlobalCluster,
} from "../../control/dashboard/fleet/fleet-member.ts";
import { changesetFault, udpFaults } from "../../data-plane/fault.ts";
import { noteChangeset } from "../../threads/breadcrumbs.ts";
import { machineHostTest } from "../../table-builder/guards.ts";
import { UnattendedFeed } from "../../table-builder/stream/unattended-feed.ts";
import { connectionLimitsOf } from "../../listeners/host-limits.ts";
import { returnMemoryWhenIdle } from "../idle-memory.ts";
import { hasRetiredProcess } from "../retired-processes.ts";
import { readSchemaFiles } from "../schema-sources.ts";
import { sharedNowMs } from "../../threads/shared-clock.ts";
import { WriteFaultNotices } from "../write-fault-notices.ts";
import { EdgeQuestions } from "./edge-questions.ts";
import type { ReplicaThreadData, ReplicaThreadEvent, ThreadCommand } from "./messages.ts";
import { publishLastRestart } from "../last-restart.ts";
import { createThreadLog } from "./thread-log.ts";
import { APP_SETTINGS } from "../../filters/settings.ts";
import { CertificateService } from "../../certificates/certificate-service.ts";
import type { AcmeDriver } from "../../control/acme/acme-driver.ts";
import { openUsage } from "../../usage/open-usage.ts";
import { ThreadBus } from "../../certificates/thread-bus.ts";

const data = workerData as ReplicaThreadData;
const isGlobal = data.loop !== "replica";
const logLevel = new LogLevelCell(data.logLevel);
const log = createThreadLog(logLevel, data.loop).with(isGlobal ? { cluster: "global" } : {});
const PUBLISH_AGAIN_MS = 500;
const questions = new EdgeQuestions(sendToMain);
const stall = changesetFault(data.effective.config.fault.stall_changes, "replica");
/**
 * Whether a changeset is recorded as in progress for stall reports. The record is cleared at the
 * end of the event-loop iteration.
 */
let isNoted = false;
await main();

async function main(): Promise<void> {
  const { config, mode, extensionPath, deadlinePath } = data.effective;
  const loop = attachLoop(data.beat);
  returnMemoryWhenIdle();
  const faults = udpFaults(config.fault);
  // Only the regional replica can wait for the routing table, because positions refer to its change
  // stream.
  const hasTable = mode === "edge" && !isGlobal;
  const checkClient = new CheckClient({ proxy: config.proxy, isEdge: mode === "edge", log });
  const reportHost = (actorId: string, isDown: boolean) =>
    sendToMain({ kind: "host", actorId, isDown });
  const notices = data.loop === "replica" ? null : new WriteFaultNotices(reportHost);
  let replica: Replica;
  let certificates: CertificateService;
  let acme: AcmeDriver | null;
  const certificatesStarted = Promise.withResolvers<CertificateService>();
  const fleetJoined = Promise.withResolvers<FleetMember>();
  const synced = Promise.withResolvers<void>();
  try {
    const starting = startReplica({
      db: config.db,
      gossip: config.gossip,
      api: config.api,
      appSettings: APP_SETTINGS,
      certificates: async () => await (await certificatesStarted.promise).backend(),
      dashboardData: dashboardDataOf(fleetJoined.promise),
      recentRequests: { rings: data.requestRings ?? [], slowMs: config.proxy.slow_request_ms },
      usage: usageBackend(),
      perf: config.perf,
      identity: config.replica,
      dns: config.sources.dns,
      kind: mode === "edge" ? "edge" : "worker",
      storePort: data.storePort,
      extensionPath,
      deadlinePath,
      log,
      metrics: MetricSlots.attach(data.metrics).writer(data.bank),
      ...(faults ? { faults } : {}),
      freshness: freshnessOptions(),
      held: data.held,
      isMachineHost: machineHostTest(config.routing),
      askHttp: (question, signal) => checkClient.run(question, signal),
      apiFds: data.apiFds,
      onApiBound: (addresses) =>
        sendToMain({ kind: "bound", name: "API", places: addresses.map(splitHostPort) }),
      apiConnectionsMax: connectionLimitsOf(config, mode).api,
      awaitTable: hasTable ? () => questions.awaitTable() : undefined,
      countInFlight: hasTable ? countInFlight : undefined,
      protectsLiveOwners: config.routing.owner_writes_only && !config.routing.take_over_live_owners,
      onChangesets: (changesets) => noteChangesets(loop.beat, changesets),
      events: {
        rtt: (actorId, rttMs) => sendToMain({ kind: "rtt", actorId, rttMs }),
        host: notices === null ? reportHost : (...state) => notices.hostChanged(...state),
        // With Corrosion as the data source, the component that mirrors Corrosion's rows reports
        // this instead.
        synced: () => {
          synced.resolve();
          if (config.replica.engine !== "patina") return;
          sendToMain({ kind: "synced" });
          // A startup failure is reported below.
          if (mode === "edge") starting.then(publishRestart, () => undefined);
        },
        storeFault: (reason) => {
          notices?.setFaulty(reason !== null);
          sendToMain({ kind: "storeFault", reason });
        },
        isolation: (state) => sendToMain({ kind: "isolation", state }),
        failed: (error) => reportFailure(error),
      },
      admin: {
        path: adminPathOf(data.effective),
        isDefaultPath: isGlobal || config.admin.path === undefined,
        log: {
          set: (filter) => logLevel.set(levelOf(filter)),
          reset: () => logLevel.set(config.log.level as LogLevel),
        },
        edge: (question) => questions.ask(question),
        readSchema: () => readSchemaFiles(config.db.schema_paths),
      },
    });
    replica = await starting;
    const cluster = isGlobal ? "global" : "regional";
    certificates = new CertificateService({ config, mode, cluster, replica, log });
    await certificates.start(synced.promise);
    certificatesStarted.resolve(certificates);
    acme = await openAcme(replica, certificates, synced.promise);
  } catch (error) {
    loop.leave();
    reportFailure(error);
    return;
  }
  notices?.connect(replica.direct);
  const limits = shareLimits(replica);
  const stopRates = shareRates(replica);
  const stopFleet = joinFleet(replica, fleetJoined.resolve);
  const autostart = openAutostart(replica);
  const mirror = await openMirror(replica);
  const stopSources = await openSources(replica);
  const enrollment = await openEnrollment(replica);
  const unattended = new UnattendedFeed({ changes: (options) => replica.changes(options) });
  loop.beat.enter("steady");
  sendToMain({ kind: "started", gossip: replica.gossipAddress, api: replica.apiAddress });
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
    if (command.kind === "wake") autostart?.wake(command);
    if (command.kind === "answer") questions.answered(command.id, command.value);
    if (command.kind !== "stop") return;
    mirror?.stop();
    limits?.stop(command);
    stopRates?.();
    stopFleet?.();
    autostart?.stop();
    acme?.stop();
    certificates.stop();
    void Promise.all([stopSources(), enrollment?.stop()])
      .then(() => replica.stop({ leave: command.leave }))
      .then(() => {
        loop.leave();
        sendToMain({ kind: "stopped" });
        parentPort?.close();
      });
  });
}

function dashboardDataOf(fleet: Promise<FleetMember>): ReplicaOptions["dashboardData"] {
  if (isGlobal) return undefined;
  const { config, mode } = data.effective;
  const { node, region } = config.replica;
  if (mode !== "edge") return { host: { node, region, kind: "worker" }, backend: null };
  return {
    host: { node, region, kind: "edge" },
    backend: async () => await (await fleet).backend(),
  };
}

/** Makes an edge report its traffic and problems to other edges. Returns a function that stops it. */
function joinFleet(replica: Replica, onJoined: (member: FleetMember) => void): (() => void) | null {
  const { config, mode, stateFolder } = data.effective;
  if (mode !== "edge") return null;
  if (isGlobal) return relayForGlobalCluster(config, replica);
  const metrics = MetricSlots.attach(data.metrics);
  const ask: FleetMemberOptions["ask"] = (question) => questions.ask(question);
  const member = new FleetMember({
    config,
    stateFolder,
    replica,
    metrics,
    usage: data.usage,
    ask,
    log,
  });
  onJoined(member);
  return () => member.stop();
}

function usageBackend(): ReplicaOptions["usage"] {
  const { usage: plan, effective } = data;
  if (isGlobal || plan === undefined) return undefined;
  return openUsage({ plan, appsMax: effective.config.usage.metrics_apps_max }, log);
}

/** See `MachineDrainsOptions.countInFlight`. */
async function countInFlight(machineId: string): Promise<number | null> {
  const { stateFolder, config } = data.effective;
  if (hasRetiredProcess(stateFolder, config.proxy.drain_timeout_ms)) return null;
  if ((await questions.awaitTable()) === null) return null;
  return (await questions.ask({ kind: "inFlight", machineId })) as number | null;
}

/** Starts the file, Docker and Consul sources, if any are configured. Returns their stop function. */
async function openSources(replica: Replica): Promise<() => Promise<void>> {
  const { config } = data.effective;
  const { files, docker, consul } = config.sources;
  if (isGlobal || !(files ?? docker ?? consul)) return () => Promise.resolve();
  const { startSources } = await import("../../control/sources/sources.ts");
  const metrics = MetricSlots.attach(data.metrics).writer(data.bank);
  return startSources({ config, replica, log, metrics });
}

/** The regional replica's thread renews the certificates of both clusters. */
async function openEnrollment(replica: Replica): Promise<Enrollment | null> {
  const { config } = data.effective;
  if (isGlobal || (config.signer === undefined && config.renewal === undefined)) return null;
  const { startEnrollment } = await import("../../control/enrollment/enrollment.ts");
  return await startEnrollment({ config, replica, log });
}

/** Starts to order certificates, if `[acme]` is present and this is the edge's thread for it. */
async function openAcme(
  replica: Replica,
  certificates: CertificateService,
  synced: Promise<void>,
): Promise<AcmeDriver | null> {
  const { config } = data.effective;
  if (config.acme === undefined || !certificates.isHome) return null;
  const { AcmeDriver } = await import("../../control/acme/acme-driver.ts");
  const metrics = MetricSlots.attach(data.metrics).writer(data.bank);
  const bus = new ThreadBus(config);
  const driver = new AcmeDriver({
    config: config.acme,
    replica,
    certificates,
    bus,
    synced,
    log,
    metrics,
  });
  await driver.start();
  return driver;
}

function shareLimits({ actorId, direct }: Replica): LimitDriver | null {
  if (data.cells === null) return null;
  const metrics = MetricSlots.attach(data.metrics).writer(data.bank);
  return new LimitDriver({ self: actorId, direct, cells: data.cells, nowMs: sharedNowMs, metrics });
}

function shareRates({ direct }: Replica): (() => void) | null {
  if (data.rates === null) return null;
  const metrics = MetricSlots.attach(data.metrics).writer(data.bank);
  return shareRateLimits({ direct, rates: data.rates, nowMs: sharedNowMs, metrics });
}

/**
 * Starts the driver that starts and stops machines on demand. Returns null for the global cluster,
 * which has no machines.
 */
function openAutostart(replica: Replica): AutostartDriver | null {
  if (isGlobal) return null;
  const { config } = data.effective;
  return new AutostartDriver({
    config: config.autostart,
    node: config.replica.node,
    replica,
    cells: data.cells,
    askTable: (question) => questions.ask(question),
    log,
    metrics: MetricSlots.attach(data.metrics).writer(data.bank),
  });
}

/**
 * Returns the options for staleness checks. The global cluster has none, because a region keeps
 * serving without it.
 */
function freshnessOptions(): ReplicaOptions["freshness"] {
  if (isGlobal) return undefined;
  const { config, mode } = data.effective;
  return {
    isEdge: mode === "edge",
    budgetMs: config.readiness.budget_ms,
    minReadyPercent: config.readiness.min_ready_percent,
    aloneLimitMs: config.readiness.alone_limit_ms,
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
  const { config, stateFolder } = data.effective;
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

/**
 * Starts mirroring an existing Corrosion agent if that is the data source. Otherwise returns null.
 */
async function openMirror(replica: Replica): Promise<CorrosionMirror | null> {
  const { engine, corrosion } = data.effective.config.replica;
  if (engine !== "corrosion" || corrosion === undefined) return null;
  const metrics = MetricSlots.attach(data.metrics).writer(data.bank);
  // Imported lazily, because the mirror and its HTTP client use several MiB and few replicas need
  // them.
  const { CorrosionMirror } = await import("../../../replica/corrosion/corrosion-mirror.ts");
  return await CorrosionMirror.start({
    corrosion,
    rowsOf: async (table) => {
      const rows: MirroredRow[] = [];
      for await (const event of replica.changes({ from: null, tables: [table] })) {
        if (event.kind === "caughtUp") break;
        if (event.kind !== "rows") continue;
        for (const { row } of event.rows) if (row !== null) rows.push(row);
      }
      return rows;
    },
    write: (statements) => replica.publish(statements),
    onCurrent: () => sendToMain({ kind: "synced" }),
    log,
    metrics: {
      followed: metrics.gauge("patina_corrosion_followed_tables"),
      changes: metrics.counter("patina_corrosion_changes_total"),
      failures: metrics.counter("patina_corrosion_failures_total"),
      doubted: metrics.gauge("patina_corrosion_doubted_rows"),
    },
  });
}

/**
 * Records received changesets for use in stall reports. Several changesets are handled together, so
 * none of them is left marked as in progress.
 */
function noteChangesets(beat: LoopBeat, changesets: readonly Changeset[]): void {
  if (changesets.length === 0) return;
  // Clear the stall report's record of the changeset later, because an exception in this event-loop
  // iteration is still caused by the changeset.
  if (!isNoted) setImmediate(() => endNote(beat));
  isNoted = true;
  for (const changeset of changesets) {
    noteChangeset(beat, changeset);
    stall?.(changeset);
  }
  if (changesets.length > 1) beat.done();
}

function endNote(beat: LoopBeat): void {
  isNoted = false;
  beat.done();
}

/**
 * Returns the log level in a filter. Corrosion's filters can also name its modules, which are
 * ignored.
 */
function levelOf(filter: string): LogLevel {
  const words = filter.split(",").map((word) => word.trim().toLowerCase());
  const level = LEVELS.find((one) => words.includes(one));
  if (level !== undefined) return level;
  throw new PatinaError(
    "ADMIN_REFUSED",
    `"${filter}" does not contain a log level; use one of ${LEVELS.join(", ")}`,
  );
}

function sendToMain(event: ReplicaThreadEvent): void {
  parentPort?.postMessage(event);
}

function reportFailure(error: unknown): void {
  const code = error instanceof PatinaError ? error.code : "INTERNAL";
  sendToMain({ kind: "failed", code, message: errorText(error) });
}
