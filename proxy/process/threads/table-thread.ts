/**
 * Entry point of the table thread. It builds the routing table on a separate thread, so that
 * applying changes never delays a request.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { parentPort, workerData } from "node:worker_threads";
import { assert, errorText, PatinaError } from "#base/errors.ts";
import { lazyImport } from "#base/lazy-import.ts";
import { LogLevelCell } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { isStoreClosed } from "#replica/store/errors.ts";
import { StoreClient } from "#replica/store/thread/store-client.ts";
import type { ResultOf, TableQuery } from "../../table-builder/edge-query.ts";
import { attachCells, NextTable } from "#routing/table/shared-table.ts";
import { attachLoop } from "#watchdog/attach-loop.ts";
import { lacksSettings } from "../../table-builder/settings-view.ts";
import { explainRoute, listRoutes, lookUp } from "../../table-builder/admin-answers.ts";
import { TableWorker } from "../../table-builder/table-worker.ts";
import { ROUTING_TABLES } from "../../table-builder/stream/routing-tables.ts";
import { applyWakeResult } from "../../control/autostart/wake-results.ts";
import type { WakeForwarder } from "../wake-forwarder.ts";
import { adminPathOf } from "../effective-config.ts";
import { returnMemoryWhenIdle } from "../idle-memory.ts";
import type { TableUpdate } from "../../data-plane/updates.ts";
import { sharedNowMs } from "../../threads/shared-clock.ts";
import type {
  SourceName,
  TableCall,
  TableCommand,
  TableThreadEvent,
} from "../../table-builder/table-messages.ts";
import { GLOBAL_TABLES, tableRowsOf } from "#routing/regions/global-rows.ts";
import type { PatinaConfig } from "../../config/config.ts";
import type { TableSource } from "../../table-builder/route-builder.ts";
import type { TableThreadData } from "./messages.ts";
import { createThreadLog } from "./thread-log.ts";

const loadViews = lazyImport(() => import("../../table-builder/views/table-views.ts"));
const data = workerData as TableThreadData;
const config = tableConfigOf(data.effective);
const loop = attachLoop(data.beat);
returnMemoryWhenIdle({ work: "changes" });
const metrics = MetricSlots.attach(data.metrics).writer(data.bank);
// Clear any values left by a thread that this one replaces.
metrics.resetGauges();
const next = data.isNext ? new NextTable(data.table) : null;
while (next?.clear() === false) await sleep(1);
/** Null until the `begin` call arrives. */
let begun: TableWorker | null = null;
let isStopping = false;
/** Whether the routing table follows the regional replica's store. */
let isFollowing = false;
/** Created when a request waits for a machine after this process has handed over. */
let forwarder: Promise<WakeForwarder> | null = null;
const early: TableUpdate[] = [];
/** The store connection of each replica (regional or global). */
const connecting = new Map<SourceName, Promise<StoreClient>>();
parentPort?.on("message", (command: TableCommand) => {
  if (command.kind === "update") return handleUpdate(command.update);
  if (command.kind === "wake") {
    return void (forwarder ??= createForwarder(workerOf())).then((one) => one.wake(command));
  }
  if (command.kind === "follow") {
    return void follow(StoreClient.connect(command.storePort), command.source);
  }
  handleCall(command.call).then(
    (value) => sendToMain({ kind: "answer", id: command.id, value }),
    (error: unknown) => {
      if (!(error instanceof PatinaError)) throw error;
      sendToMain({ kind: "refused", id: command.id, code: error.code, message: errorText(error) });
    },
  );
});
loop.beat.enter("steady");

function handleUpdate(update: TableUpdate): void {
  if (begun === null) early.push(update);
  else begun.builder.handleUpdate(update);
}

function begin({ quarantine, ...beginning }: Extract<TableCall, { name: "begin" }>): TableWorker {
  loop.beat.enter("load");
  const worker = new TableWorker(
    {
      config,
      metrics,
      beat: loop.beat,
      log: createThreadLog(new LogLevelCell(data.logLevel), "table"),
      table: data.table,
      quarantine,
      stateFolder: data.effective.stateFolder,
      sources: tableSources(config),
      events: {
        superseded: (ids) => sendToMain({ kind: "superseded", ids }),
        cautionEnded: () => sendToMain({ kind: "cautionEnded" }),
        publishGlobal: (statements) => sendToMain({ kind: "publishGlobal", statements }),
      },
    },
    beginning,
  );
  for (const update of early) worker.builder.handleUpdate(update);
  loop.beat.enter("steady");
  return worker;
}

/** Follows a store until it closes or is replaced. */
async function follow(connection: Promise<StoreClient>, source: SourceName): Promise<void> {
  connecting.set(source, connection);
  isFollowing ||= source === "replica";
  try {
    const store = await connection;
    // A change stream that began after `stop` would keep this thread, and so the process, alive.
    if (isStopping) return store.close();
    await workerOf().builder.follow(store, { source });
  } catch (error) {
    if (isStoreClosed(error)) return;
    // An unexpected error crashes this thread, and the crash report identifies the current row.
    if (!(error instanceof PatinaError)) throw error;
    sendToMain({ kind: "failed", code: error.code, message: errorText(error) });
  }
}

async function handleCall(call: TableCall): Promise<unknown> {
  if (call.name === "begin") {
    const worker = (begun = begin(call));
    return worker.first && { ...worker.first, isOfUse: worker.isOfUse };
  }
  if (call.name === "stop") return await stop();
  const worker = workerOf();
  switch (call.name) {
    case "caughtUp": {
      const store = await connecting.get(call.source);
      assert(store !== undefined, "caughtUp was called before follow");
      return await worker.builder.caughtUp(store, call);
    }
    case "pause":
      isFollowing &&= call.source !== "replica";
      await worker.builder.pause(call);
      return (await connecting.get(call.source))?.close();
    case "startSaving":
      return worker.startSaving();
    case "saveNow":
      return worker.saveNow();
    case "stopSaving":
      return await worker.stopSaving();
    case "followSaves":
      return worker.followSaves();
    case "ask":
      return await answer(worker, call.question);
  }
}

async function answer(worker: TableWorker, question: TableQuery): Promise<ResultOf<TableQuery>> {
  const { builder } = worker;
  const { table } = builder;
  const { app_defaults: defaults, require_app_settings: requiresSettings } =
    data.effective.config.proxy;
  const context = { table, defaults, requiresSettings };
  switch (question.kind) {
    case "omissions":
      return await builder.omissions(AbortSignal.timeout(question.limitMs));
    case "save":
      return await worker.awaitSave(question.limitMs);
    case "hosts":
      return table.inspector.hosts();
    case "history":
      return builder.history.log.query(question);
    case "appSettings":
    case "appMachines":
    case "routeDecision":
    case "appHealth":
    case "unhealthyApps":
    case "namedApp":
      return await (await loadViews()).viewOf({ ...context, nowMs: sharedNowMs() }, question);
    case "explain": {
      const plain = explainRoute(table, question, sharedNowMs(), defaults);
      // A routing rule can lead to another app, which needs settings too.
      const apps = requiresSettings ? [plain.owner?.app ?? null, plain.app] : [];
      const appWithoutSettings = apps.find((app) => app !== null && lacksSettings(table, app));
      return { ...plain, ...(appWithoutSettings && { appWithoutSettings }) };
    }
    case "routes":
      return listRoutes(table, question, sharedNowMs(), defaults);
    default:
      return lookUp(table, question, sharedNowMs());
  }
}

async function createForwarder({ builder: { feed, table } }: TableWorker): Promise<WakeForwarder> {
  const { WakeForwarder } = await import("../wake-forwarder.ts");
  const cells = attachCells(data.table.cells);
  const canApply = (): boolean =>
    !isFollowing && !isStopping && table.isInUse && !feed.isResetting();
  return new WakeForwarder({
    adminPath: adminPathOf(data.effective),
    tables: Object.keys(ROUTING_TABLES),
    log: createThreadLog(new LogLevelCell(data.logLevel), "table"),
    position: () => (canApply() ? feed.watermark() : null),
    onEvent: (event) => feed.apply(event),
    onResult: (wake, result) => applyWakeResult(cells, wake, result),
  });
}

/** May be called before `begin`: a process can be stopped at any point of its startup. */
async function stop(): Promise<void> {
  isStopping = true;
  await begun?.stop();
  for (const connection of connecting.values()) (await connection).close();
  loop.leave();
  // Close the port after the response has been sent, so that the thread can exit.
  setImmediate(() => parentPort?.close());
}

/** An agent has neither the proxy's listeners nor a global replica, even if its config lists them. */
function tableConfigOf({ config, mode }: TableThreadData["effective"]): typeof config {
  if (mode === "edge") return config;
  const proxy = {
    ...config.proxy,
    http: "127.0.0.1:0",
    tls: { ...config.proxy.tls, addr: undefined },
  };
  return { ...config, proxy, global: undefined };
}

function workerOf(): TableWorker {
  assert(begun !== null, "begin must be the first call to the table thread");
  return begun;
}

function sendToMain(event: TableThreadEvent): void {
  parentPort?.postMessage(event);
}

/**
 * Lists the replicas that supply rows to the routing table. The regional replica is first, so its
 * row wins if both have one.
 */
function tableSources({ db, global, replica }: PatinaConfig): readonly TableSource[] {
  const own = { name: "replica", databasePath: db.path };
  if (global === undefined) return [own];
  const other = {
    name: "global",
    databasePath: global.db.path,
    tables: GLOBAL_TABLES,
    rowsOf: (change: Parameters<typeof tableRowsOf>[0]) => tableRowsOf(change, replica.region),
  };
  return [own, other];
}
