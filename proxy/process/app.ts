/**
 * Runs an edge (proxy plus database replica) or an agent (replica only) by executing the steps of
 * its `Lifecycle`.
 *
 * - `core/lifecycle.ts` decides the order of startup, upgrade and shutdown.
 * - `components.ts` constructs the threads and connects them.
 * - `message-router.ts` forwards messages between the threads.
 * - `serving-status.ts` tracks whether the process is ready and its routing table is current.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { flushCompileCache } from "node:module";
import { assert, withCode, type PatinaError } from "#base/errors.ts";
import type { Logger, LogLevelCell } from "#base/logger.ts";
import type { HealthSocket } from "#watchdog/watchdog.ts";
import { metricsAddressOf } from "../config/host-role.ts";
import { killProcess } from "#watchdog/kill-process.ts";
import { metricsAt } from "../listeners/own-listeners.ts";
import type { LoadedTable } from "./table/table-client.ts";
import { Components } from "./components.ts";
import { Lifecycle, type LifecycleStep, type LifecycleSteps } from "./core/lifecycle.ts";
import type { EffectiveConfig } from "./effective-config.ts";
import { HealthPortTransfer } from "./health-port-transfer.ts";
import { type InheritedFds, reservePorts } from "./inherited-fds.ts";
import type { ReplicaThreads } from "./replicas/replica-threads.ts";
import { markRetired } from "./retired-processes.ts";
import { sharedAddon } from "./shared-addon.ts";
import { SharedState } from "./shared-state.ts";
import { WarmStart } from "./warm-up/warm-start.ts";

export interface AppOptions {
  readonly effective: EffectiveConfig;
  readonly fds: InheritedFds;
  readonly log: Logger;
  /** The log level, which all threads share. */
  readonly logLevel: LogLevelCell;
  /** Called when the routing table first has the cluster's data. */
  readonly onCaughtUp: () => void;
  /** Called after a failure that the process cannot survive. */
  readonly onFailure: (error: PatinaError) => void;
}

/**
 * A running edge (proxy) or agent (replica without a proxy). `Lifecycle` documents the methods that
 * have the same name there.
 */
export class App {
  /** Every command that makes the process serve or exit cancels the warm-up. */
  readonly warmStart: WarmStart;
  readonly #options: AppOptions;
  readonly #shared: SharedState;
  readonly #lifecycle: Lifecycle;
  readonly #healthPortTransfer: HealthPortTransfer;
  /** Null until the first step, which starts the watchdog. */
  #components: Components | null = null;

  // Results that one lifecycle step leaves for a later one.
  #healthPort: Promise<number | null> = Promise.resolve(null);
  #receivedHealthSocket: HealthSocket | null = null;
  /** Resolves when the exit need not wait for connections to the health port. */
  readonly #healthRetired = Promise.withResolvers<void>();
  #firstTable: LoadedTable | null = null;
  #openingReplicas: Promise<void> = Promise.resolve();
  #detachedReplica: ReplicaThreads | null = null;
  #connectionsCut = 0;
  #handOver: Promise<void> = Promise.resolve();
  #kill: Promise<void> = Promise.resolve();

  constructor(options: AppOptions) {
    this.#options = options;
    this.#shared = new SharedState(options);
    this.warmStart = new WarmStart({
      ...options,
      warmUpThreads: async (pace) => await this.#components?.warmUpThreads(pace),
    });
    const { mode, config, stateFolder } = options.effective;
    const address = metricsAddressOf(config);
    const { log } = options;
    this.#healthPortTransfer = new HealthPortTransfer({
      stateFolder,
      address,
      addon: sharedAddon,
      log,
    });
    this.#lifecycle = new Lifecycle(mode, {
      hasRelay: config.relay.mode !== "off",
      hasDns: config.dns !== undefined,
      hasContainers: config.sources.docker !== undefined,
    });
  }

  async load(): Promise<void> {
    await this.#run(this.#lifecycle.load());
    this.#components?.watchdog.setParked(true);
  }

  async cover(): Promise<void> {
    this.warmStart.cancel();
    await this.#run(this.#lifecycle.cover(), performance.now());
    this.#markIfCovering();
  }

  coverAll(): Promise<void> {
    return this.#run(this.#lifecycle.coverAll());
  }

  substitute(): Promise<void> {
    return this.#run(this.#lifecycle.substitute());
  }

  /** Starts the process. `sinceMs` is the `performance.now()` at which the start was requested. */
  start(sinceMs = 0): Promise<void> {
    this.warmStart.cancel();
    return this.#run(this.#lifecycle.start(), sinceMs);
  }

  prepare(): Promise<void> {
    return this.#run(this.#lifecycle.prepare());
  }

  takeOver(): Promise<void> {
    this.warmStart.cancel();
    return this.#run(this.#lifecycle.takeOver());
  }

  handOver(): Promise<void> {
    const { effective, log } = this.#options;
    const marking = effective.mode === "edge" ? markRetired(effective.stateFolder, log) : undefined;
    this.#handOver = this.#run(this.#lifecycle.handOver()).then(() => marking);
    return this.#handOver;
  }

  resume(): Promise<void> {
    return this.#run(this.#lifecycle.resume());
  }

  stop(): Promise<void> {
    this.warmStart.cancel();
    // The mark expires, and a long stall may have used up the time that it allows for this drain.
    this.#markIfCovering();
    return this.#run(this.#lifecycle.stop());
  }

  /** Makes a current or later drain refuse new connections and close idle ones, even after `handOver`. */
  supervisorStopping(): void {
    const { passed } = this.#options.fds;
    this.#components?.router.sendToDataPlanes({ kind: "lastDrain", passed });
    this.#components?.router.setHasSuccessor(false);
    this.#healthRetired.resolve();
  }

  /** Reloads the schema files and certificates. The threads log the result. */
  reload(): void {
    this.#components?.router.reload();
  }

  /** Makes machine drains wait for this standby. It does not wait for the disk, which may be stalled. */
  #markIfCovering(): void {
    const { effective, log } = this.#options;
    if (this.#lifecycle.phase === "covering") void markRetired(effective.stateFolder, log);
  }

  async #run(steps: LifecycleSteps, sinceMs = 0): Promise<void> {
    this.#components?.watchdog.setParked(false);
    for (const step of steps) {
      const pending = this.#execute(step, sinceMs);
      // Consecutive synchronous steps run without any other code in between.
      if (pending !== undefined) await pending;
    }
  }

  #execute(step: LifecycleStep, sinceMs: number): Promise<unknown> | void {
    if (step === "startWatchdog") return this.#createComponents({ isServing: true });
    if (step === "startStandbyWatchdog") return this.#createComponents({ isServing: false });
    const components = this.#components;
    assert(components !== null, "the watchdog is started first");
    const { watchdog, beat, router, status, replica, global, planes, plane, table } = components;
    const { log } = this.#options;
    switch (step) {
      case "awaitWatchdog":
        return watchdog.started;
      case "bindHealthPort":
        this.#healthPort = watchdog.serve();
        return;
      case "announceHealthPort":
        return this.#healthPort.then((port) => router.sendToTable(metricsAt(port)));
      case "expectHealthPort":
        return this.#healthPortTransfer.expect();
      case "takeOverHealthPort":
        return this.#takeOverHealthPort(components);
      case "acceptHealthProbes":
        if (this.#receivedHealthSocket === null) return;
        return watchdog.serve({ fd: this.#receivedHealthSocket.fd, isTakeover: true });
      case "handOverHealthPort":
        if (watchdog.healthSocket && this.#healthPortTransfer.send(watchdog.healthSocket)) return;
        return watchdog.unserve();
      case "retireHealthPort":
        return void watchdog.retire().then(this.#healthRetired.resolve);
      case "awaitHealthConnections":
        return this.#healthRetired.promise;
      case "enterBoot":
        return beat.enter("boot");
      case "enterSteady":
        return beat.enter("steady");
      case "stopWatchdog":
        return watchdog.stop();

      case "loadEdgeModules":
        return components.loadEdgeModules();
      case "createTable":
        return components.createTable();
      case "loadTableFile":
      case "loadFirstTable":
        return this.#loadFirstTable(components, { isFileOnly: step === "loadTableFile" });
      case "awaitTable":
        return table?.caughtUp({ orHeld: true });
      case "startSavingTable":
        return table?.startSaving();
      case "stopSavingTable":
        return table?.stopSaving();
      case "followSavedTable":
        // The table thread may still be restoring a large table.
        return void table?.followSaves();
      case "updateQuarantine":
        return components.quarantine?.applyStallReports();
      case "reopenQuarantine":
        return components.reopenQuarantine();
      case "closeQuarantine":
        return components.quarantine?.stop();

      case "createDataPlane":
        return components.createDataPlane();
      case "markStale":
        return plane?.setStale(true);
      case "holdUnroutedRequests":
        return void status.holdUnroutedRequests();
      case "enableRouting":
        planes.send({ kind: "ready" });
        return plane?.setReady();
      case "reportWaiting":
        return status.waiting();
      case "awaitClusterData":
        return status.awaitClusterData().then(() => reservePorts(this.#options.fds, false));
      case "openReplicasAndAwaitSync":
        return this.#openReplicasAndAwaitSync(components);
      case "listen":
        return plane?.listen({ sinceMs });
      case "listenForHttp3":
        return components.listenForHttp3();
      case "reclaimHttp3":
        return components.http3?.reclaim();
      case "preloadDataPlaneThreads":
        return components.preloadDataPlaneThreads();
      case "startDataPlaneThreads":
        return components.startDataPlaneThreads();
      case "prepareDataPlaneThreads":
        return components.startDataPlaneThreads({ listensWhenReady: true });
      case "awaitDataPlaneThreads":
        return planes.listening();
      case "reportTookOver":
        return router.sendToDataPlanes({ kind: "tookOver" });
      case "keepIdleConnections":
        return router.setHasSuccessor(true);
      case "stopKeepingIdleConnections":
        return router.setHasSuccessor(false);
      case "drain":
        return this.#drain(components);
      case "saveUsage":
        return components.saveUsage();

      case "createDns":
        return components.createDns();
      case "enableDns":
        return components.dns?.setReady();
      case "startDns":
        return components.dns?.start();
      case "takeOverDns":
        return components.dns?.takeOver();

      case "takeOverRelay":
        return components.relay?.takeOver();

      case "preloadReplica":
        return void components.preloadReplica();
      case "openReplica":
        return replica.open();
      case "openGlobalReplica":
        return global?.open();
      case "awaitReplicasOpen":
        return this.#openingReplicas;
      case "awaitReplica":
        return replica.threads?.started;
      case "detachReplica":
        return this.#detachReplica(components);
      case "closeReplicasForHandOver":
        return this.#closeReplicasForHandOver(components);
      case "releaseReplica":
        return replica.release({ isExiting: true });
      case "leaveClusters":
        return this.#leaveClusters(components);

      case "reportFirstTable":
        assert(this.#firstTable !== null, "the first table is loaded before it is reported");
        return status.serveStale(this.#firstTable);
      case "reportDatabaseTable":
        return status.serveStale({ source: "database" });
      case "reportServing":
        return status.startupFinished();
      case "reportHandedOver":
        return log.info?.(
          "handed-over",
          "this process has released the database and ports so that its replacement can take" +
            " over",
        );
      case "reportResumed":
        return log.info?.(
          "resumed",
          "the upgrade failed, so this process has reopened the database and ports and keeps" +
            " serving",
        );
      case "reportStopped":
        return log.info?.(
          "stopped",
          "this process has drained its connections and closed its database",
          {
            connectionsCut: this.#connectionsCut,
          },
        );
      case "flushCompileCache":
        return flushCompileCache();
      case "awaitHandOver":
        return this.#handOver;
      case "awaitKill":
        return this.#kill;
    }
  }

  #createComponents({ isServing }: { readonly isServing: boolean }): void {
    const { effective, fds, log, onFailure } = this.#options;
    const lifecycle = this.#lifecycle;
    const components: Components = new Components({
      effective,
      fds,
      log,
      shared: this.#shared,
      isServing,
      isStopping: () => lifecycle.isStopping,
      isActive: () => lifecycle.phase === "active",
      onFailure: (error) => {
        if (!lifecycle.isStopping) onFailure(withCode(error));
      },
      onReplicaUnrecoverable: (error) => {
        if (!lifecycle.beginKill()) return;
        const drain = (ms: number) => [drainAndSave(components, ms), components.table?.stop()];
        this.#kill = drainAndKill(error, log, drain);
      },
      onDataPlaneUnrecoverable: (error) =>
        void drainAndKill(error, log, () => [components.saveUsage()]),
    });
    this.#components = components;
    void components.status.caughtUp.then(this.#options.onCaughtUp);
    this.#healthPort = components.watchdog.started;
  }

  async #loadFirstTable({ table }: Components, options: { isFileOnly: boolean }): Promise<void> {
    if (table === null) return;
    const { effective } = this.#options;
    const load = () => table.loadFirst(options);
    const mayBeNew = effective.mode === "edge" && this.#lifecycle.phase === "active";
    const { first, isNew } = mayBeNew
      ? await (await import("./new-edge.ts")).loadAndClassify(effective, load)
      : { first: await load(), isNew: false };
    const { fds } = this.#options;
    const isReturning = mayBeNew && fds.isReturning;
    // This also clears the reservation of an earlier process that has died while it waited.
    if (mayBeNew) reservePorts(fds, isNew || isReturning);
    this.#firstTable = first;
    this.#lifecycle.firstTableLoaded(first, { isNew, isReturning });
  }

  /** The wait ends even if the databases have not opened by then. */
  async #openReplicasAndAwaitSync({ replica, global, status }: Components): Promise<void> {
    const waiting = status.awaitFirstSync();
    this.#openingReplicas = replica.open().then(() => {
      if (!this.#lifecycle.isStopping) global?.open();
    });
    await Promise.race([waiting, this.#openingReplicas.then(() => waiting)]);
    reservePorts(this.#options.fds, false);
  }

  /** Binds the health port, unless the old process has passed its socket and keeps serving on it. */
  #takeOverHealthPort({ watchdog }: Components): void {
    const socket = (this.#receivedHealthSocket = this.#healthPortTransfer.receive());
    this.#healthPort = socket ? Promise.resolve(socket.port) : watchdog.serve({ isTakeover: true });
  }

  async #detachReplica({ replica }: Components): Promise<void> {
    await replica.release();
    this.#detachedReplica = await replica.detach();
  }

  async #closeReplicasForHandOver({ table, global }: Components): Promise<void> {
    const options = { deadlineMs: HAND_OVER_LIMIT_MS, leave: false };
    if (global !== null) {
      await table?.pause("global");
      await global.close(options);
    }
    await this.#detachedReplica?.close(options);
    this.#detachedReplica = null;
  }

  async #drain(components: Components): Promise<void> {
    const deadlineMs = this.#options.effective.config.proxy.drain_timeout_ms;
    components.status.draining();
    const threadsStopped = components.planes.stop(deadlineMs);
    const hasSuccessor = this.#lifecycle.phase === "handedOver";
    const dnsStopped = components.dns?.stop();
    // Next to another process, the table thread follows its saves, and forwards wake requests to it.
    const isFollowing = hasSuccessor || this.#lifecycle.phase === "covering";
    const tableStopped = isFollowing ? undefined : components.table?.stop();
    this.#connectionsCut = (await components.plane?.drain(deadlineMs)) ?? 0;
    await dnsStopped;
    this.#connectionsCut += await threadsStopped;
    await (tableStopped ?? components.table?.stop());
    await components.quarantine?.stop();
    await components.stopCertificateThread();
    await this.#shared.outputs.stop();
  }

  async #leaveClusters({ global, replica }: Components): Promise<void> {
    const deadlineMs = this.#options.effective.config.proxy.drain_timeout_ms;
    await global?.close({ deadlineMs, leave: true });
    await replica.threads?.close({ deadlineMs, leave: true });
  }
}

async function drainAndSave(components: Components, deadlineMs: number): Promise<void> {
  const { plane, planes } = components;
  await Promise.allSettled([plane?.drain(deadlineMs), planes.stop(deadlineMs)]);
  await components.saveUsage();
}

/**
 * Logs the cause, waits a limited time for the promises that `drain` returns, and kills the process.
 * It uses SIGKILL because a thread that cannot be terminated would block a normal exit.
 */
async function drainAndKill(
  cause: PatinaError,
  log: Logger,
  drain: (deadlineMs: number) => readonly unknown[] = () => [],
): Promise<void> {
  log.error("edge-failed", cause.message, { code: cause.code });
  await Promise.race([Promise.allSettled(drain(DRAIN_MS)), sleep(KILL_AFTER_MS)]);
  await killProcess();
}

/** Connections are accepted during the first half. Later ones wait for the next process. */
const DRAIN_MS = 2_000;
const KILL_AFTER_MS = 2_500;

/** Closing a replica normally takes milliseconds. A replica that exceeds this limit is terminated. */
const HAND_OVER_LIMIT_MS = 5_000;
