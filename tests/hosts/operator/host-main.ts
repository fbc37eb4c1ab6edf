/**
 * A host of the operator test: the real config loader, store, replica, object API and routing table in
 * one process. It omits the supervisor and the proxy's threads, which would triple the cost of a restart.
 * It also sets what no config can: a retention below 8 seconds, and the threshold for forgetting IDs.
 */
import { flushCompileCache, syncBuiltinESMExports } from "node:module";
import os from "node:os";
import { dirname, join } from "node:path";
import { errorText, PatinaError } from "#base/errors.ts";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { RangeSet } from "#base/range-set.ts";
import { DELETION_PREFIX } from "#model/rows/app-deletions.ts";
import { loadConfig, stateFolderOf } from "#cli/config/config-file.ts";
import { saveNodeName } from "#cli/config/node-name.ts";
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import { CHECKS_SERVICE } from "#proxy/control/apps/checks/service.ts";
import { ControlPlane } from "#proxy/control/control-plane.ts";
import { OBJECTS_SERVICE } from "#proxy/control/apps/objects/service.ts";
import { MEMBERS_SERVICE } from "#proxy/control/members/service.ts";
import { TOKENS_SERVICE } from "#proxy/control/apps/tokens/service.ts";
import { UPLINK_SERVICE } from "#proxy/control/hosts/uplink/agent/service.ts";
import { SERVICE_METRICS } from "#proxy/control/services.ts";
import { readSchemaFiles } from "#proxy/process/replicas/schema-sources.ts";
import { ROUTING_TABLES } from "#proxy/table-builder/stream/routing-tables.ts";
import type { AuditProgress } from "#replica/core/collection/audit-schedule.ts";
import { RECOVERY_DEFAULTS } from "#replica/core/recovery/recovery.ts";
import { REPLICA_METRICS } from "#replica/metrics.ts";
import { startReplica } from "#replica/replica.ts";
import { isStoreClosed } from "#replica/store/errors.ts";
import { StoreClient } from "#replica/store/thread/store-client.ts";
import { startStore } from "#replica/store/thread/store-thread.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { EXIT_RESTART } from "./host-messages.ts";
import type { HostDump, HostMessage, HostRequest, HostSettings } from "./host-messages.ts";

const settings = JSON.parse(process.argv[2] ?? "") as HostSettings;
os.hostname = () => settings.hostname;
syncBuiltinESMExports();
process.once("disconnect", () => process.kill(process.pid, "SIGKILL"));

const { config } = loadConfig({ file: settings.configFile, mode: "agent" });
saveNodeName(config);
const log = createLogger({
  level: "info",
  nowMs: () => Date.now(),
  write: (line) => void process.stderr.write(line.endsWith("\n") ? line : `${line}\n`),
});
const metrics = MetricSlots.allocate([...REPLICA_METRICS, ...SERVICE_METRICS], 1);
const extensions = { extensionPath: crsqlitePath(), deadlinePath: sqlDeadlinePath() };
const readSchema = () => readSchemaFiles(config.db.schema_paths);
const synced = Promise.withResolvers<void>();
const staged = Promise.withResolvers<void>();
const table = new RoutingTable({ standpoint: { region: config.replica.region } });
const control = new ControlPlane();
const audit = { finished: 0, fatalStep: "" };
let epoch = 0;
let isStopping = false;
let hasSynced = false;
void synced.promise.then(() => (hasSynced = true));

const store = await startStore({
  ...extensions,
  path: config.db.path,
  bootId: settings.bootId,
  nodeId: config.replica.node,
  hasOwnerRule: config.routing.owner_writes_only,
  schemaFiles: readSchema(),
});
const replica = await startReplica({
  ...extensions,
  db: config.db,
  gossip: config.gossip,
  api: config.api,
  perf: config.perf,
  identity: config.replica,
  collection: { retentionMs: settings.retentionMs, retiredMax: 0 },
  recovery: { ...RECOVERY_DEFAULTS, aloneMs: 3_000, calmMs: 300, retryMs: 200 },
  kind: "worker",
  storePort: store.connect(),
  log,
  metrics: metrics.writer(0),
  events: {
    rtt: () => undefined,
    host: () => undefined,
    synced: () => synced.resolve(),
    storeFault: () => undefined,
    isolation: () => undefined,
    failed: exit,
  },
  snapshotJoin: { readSchema, onStaged: () => staged.resolve() },
  admin: {
    path: join(dirname(settings.configFile), "admin.sock"),
    isDefaultPath: true,
    log: { set: () => undefined, reset: () => undefined },
    edge: () => Promise.resolve(null),
    readSchema,
  },
}).catch(exit);
observeAudits();
void followChanges();
await control.start(
  [MEMBERS_SERVICE, TOKENS_SERVICE, UPLINK_SERVICE, CHECKS_SERVICE, OBJECTS_SERVICE],
  {
    config,
    mode: "agent",
    cluster: "regional",
    stateFolder: stateFolderOf(config),
    replica,
    synced: synced.promise,
    log,
    metrics: metrics.writer(0),
    shared: { metrics, requestRings: [], usage: undefined, cells: null, rates: null },
    queryEdge: () => Promise.resolve(null),
    countInFlight: undefined,
    reportCurrent: () => undefined,
    reportHost: () => undefined,
    reportRemoved: () => undefined,
  },
);
process.on("message", (request: HostRequest & { id: number }) => {
  respond(request).catch((error: unknown) => {
    if (!isStopping) throw error;
  });
});
process.once("SIGTERM", () => void stop({ leave: true }));
// An edge reopens its replica in the same process.
void staged.promise.then(() => stop({ leave: false }));
send({ kind: "started" });
// Node would write its compile cache only at a normal exit.
flushCompileCache();

async function respond(request: HostRequest & { id: number }): Promise<void> {
  // The exit of the process ends the requests that are pending.
  if (isStopping) return;
  if (request.kind === "killAt") audit.fatalStep = request.step;
  if (request.kind === "reloadSchema") await replica.reload();
  send({ kind: "reply", id: request.id, dump: request.kind === "dump" ? await dump() : null });
}

async function dump(): Promise<HostDump> {
  const isReady = hasSynced;
  const hasPendingWrites =
    replica.completeness.state !== "alone" && (await replica.store.isSavingEarlyWrites());
  // The versions are read first, so that the values include their effect.
  const client = await StoreClient.connect(store.connect());
  client.close();
  const versions = [...client.bookkeeping].map(([actorId, { head, gaps }]) => {
    const ranges = RangeSet.from(gaps).missing({ start: 1, end: head });
    return [
      actorId.replaceAll("-", ""),
      ranges.map(({ start, end }) => [start, end] as const),
    ] as const;
  });
  const select = (sql: string) => replica.store.select(sql, []);
  const hasOrders = (await select("SELECT 1 FROM sqlite_master WHERE name = 'orders'")).length > 0;
  const rows = await select(
    // The records of deletions are not objects that the writers have written.
    `SELECT 'apps/' || id, name FROM apps WHERE id NOT GLOB '${DELETION_PREFIX}*'` +
      " UNION ALL SELECT 'hostnames/' || hostname, app_id FROM hostnames" +
      " UNION ALL SELECT 'machines/' || coalesce(id, machine_id)," +
      " iif(state = 'started' AND address NOT NULL, address, 'incomplete')" +
      " FROM machines FULL JOIN services ON machine_id = id" +
      (hasOrders ? " UNION ALL SELECT 'orders/' || id, doc FROM orders" : ""),
  );
  const routes = table.hostnamePage({ limit: 10_000, after: null }).hostnames.map((hostname) => {
    const { candidates } = table.explain(hostname, 0);
    return [
      hostname,
      candidates.map(({ candidate }) => `${candidate.host}:${candidate.port}`).join(),
    ];
  });
  return {
    values: Object.fromEntries(rows.map(([key, value]) => [String(key), String(value)])),
    routes: Object.fromEntries(routes),
    versions: Object.fromEntries(versions),
    epoch,
    isReady,
    hasPendingWrites,
    audits: audit.finished,
  };
}

/** Counts audits, and kills the process while the store runs the requested step of one. */
function observeAudits(): void {
  const collect = replica.store.collect.bind(replica.store);
  const observe: typeof collect = async (request) => {
    const { name } = request;
    const pending = collect(request);
    if (name === audit.fatalStep) process.kill(process.pid, "SIGKILL");
    const reply = await pending;
    if (name === "endAudit" && !(reply.value as AuditProgress).isScanning) audit.finished += 1;
    epoch = reply.view.epoch;
    return reply;
  };
  Object.assign(replica.store, { collect: observe });
}

async function followChanges(): Promise<void> {
  try {
    const tables = Object.keys(ROUTING_TABLES);
    for await (const event of replica.changes({ from: null, tables })) table.apply(event);
  } catch (error) {
    if (!isStoreClosed(error)) throw error;
  }
}

async function stop({ leave }: { readonly leave: boolean }): Promise<void> {
  if (isStopping) return;
  isStopping = true;
  await control.stop({ leave });
  await replica.stop({ leave });
  await store.close();
  process.exit(leave ? 0 : EXIT_RESTART);
}

/** Exits as the edge process does. A restart is expected only for a new ID or a full disk. */
function exit(error: unknown): never {
  const code = error instanceof PatinaError ? error.code : "INTERNAL";
  log.error("edge-failed", errorText(error), { code });
  process.exit(code === "STORE_RENEWED" || code === "STORE_FULL" ? EXIT_RESTART : 1);
}

function send(message: HostMessage): void {
  process.send?.(message);
}
