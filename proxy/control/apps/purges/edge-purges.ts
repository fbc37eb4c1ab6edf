/**
 * Applies replicated purges to an edge's caches, and deletes expired rows.
 *
 * The work is done on the thread of the replica whose cluster contains all edges. With `[global]`, the
 * regional replica's thread therefore only forwards its rows and its polls to the global replica's.
 */
import { errorText } from "#base/errors.ts";
import { every } from "#base/periodic-task.ts";
import { ThreadBus } from "../../../threads/thread-bus.ts";
import { PurgeOutbox } from "../../../filters/cache/purge-channel.ts";
import type {
  EdgeConfirmation,
  PurgeId,
  PurgeRowEvent,
} from "../../../filters/cache/purge-messages.ts";
import type { ControlContext } from "../../service.ts";
import type { Cluster } from "../../../config/host-role.ts";
import { createAppDirectory } from "./app-directory.ts";
import { readMachines } from "./app-machines.ts";
import { DeployWatcher } from "./deploy-watcher.ts";
import type { ListEdges } from "./edge-list.ts";
import { EdgeSurvey } from "./edge-survey.ts";
import { PurgeCopier } from "./purge-copier.ts";
import { MachineChanges } from "./machine-changes.ts";
import { PurgeLedger } from "./purge-ledger.ts";
import { deleteStatement, WHOLE_APP } from "./purge-rows.ts";
import type { PurgeWriter } from "./purge-writer.ts";
import { watchRepublishedApps } from "./republished-apps.ts";
import { RowFollower } from "./row-follower.ts";
import {
  REGIONAL_PURGES,
  PUBLISH_PURGES,
  READ_APP_MACHINES,
  READ_EDGE_RANK,
  POLL_PURGE,
  TAKE_MACHINE_CHANGES,
} from "./topics.ts";
import { VersionsFile } from "./versions-file.ts";

interface EdgePurges {
  /** See `EdgeSurvey.poll`. */
  readonly pollEdges: (id: PurgeId) => Promise<readonly EdgeConfirmation[]>;
}

type Context = Pick<
  ControlContext,
  "config" | "cluster" | "stateFolder" | "replica" | "synced" | "resources" | "log"
> & {
  readonly writer: Pick<PurgeWriter, "write">;
};

export function startEdgePurges(context: Context, listEdges: ListEdges): Promise<EdgePurges> {
  const isForwarding = context.cluster === "regional" && context.config.global !== undefined;
  return isForwarding ? startForwarding(context, listEdges) : startApplying(context, listEdges);
}

async function startForwarding(context: Context, listEdges: ListEdges): Promise<EdgePurges> {
  const { config, replica, resources, log } = context;
  const bus = resources.use(new ThreadBus(config));
  const onEvent = async (event: PurgeRowEvent): Promise<void> => {
    const rank = event.kind === "rows" ? await readRank(context, listEdges) : 0;
    if (!resources.disposed) bus.publish(REGIONAL_PURGES, { event, rank });
  };
  const follower = new RowFollower({ store: replica.store, onEvent, log });
  resources.defer(() => follower.stop());
  bus.serve(PUBLISH_PURGES, (statements) => replica.publish(statements));
  bus.serve(READ_APP_MACHINES, (apps) => readMachines(replica.store, apps));
  const changes = new MachineChanges(replica.store);
  resources.defer(() => changes.stop());
  bus.serve(TAKE_MACHINE_CHANGES, () => changes.take());
  bus.serve(READ_EDGE_RANK, () => readRank(context, listEdges));
  bus.onServing(POLL_PURGE, () => follower.restart());
  await follower.start();
  const republished = await watchRepublishedApps(replica.store, new PurgeOutbox(), log);
  resources.defer(() => republished.stop());
  return { pollEdges: bus.caller(POLL_PURGE, CALL_MS_MAX) };
}

async function startApplying(context: Context, listEdges: ListEdges): Promise<EdgePurges> {
  const { config, cluster, replica, synced, resources, log } = context;
  const { actorId, direct, store } = replica;
  const outbox = new PurgeOutbox();
  resources.defer(() => outbox.send({ kind: "suspend" }));
  const bus = resources.use(new ThreadBus(config));
  const ledger = new PurgeLedger();
  const survey = new EdgeSurvey({
    self: { id: config.replica.node, actorId },
    direct,
    listEdges,
    hasApplied: (id) => ledger.hasApplied(id),
  });
  resources.defer(() => survey.stop());
  const apply = (from: Cluster, event: PurgeRowEvent): void => {
    const message = ledger.handle(from, event, Date.now());
    if (message !== null) outbox.send(message);
  };
  // A replica that is catching up would repeat the copies of other edges.
  let isSynced = false;
  void synced.then(() => (isSynced = true));
  const publish: typeof replica.publish = async (all) => isSynced && (await replica.publish(all));
  const copier = cluster === "global" ? new PurgeCopier({ ledger, publish, log }) : null;
  resources.defer(() => copier?.stop());
  const publishers = new Map([[cluster, publish]]);
  const onEvent = (event: PurgeRowEvent): void => {
    apply(cluster, event);
    copier?.globalChanged(event);
  };
  const follower = new RowFollower({ store, onEvent, log });
  resources.defer(() => follower.stop());
  await follower.start();
  if (copier !== null) {
    bus.subscribe(REGIONAL_PURGES, ({ event, rank }) => {
      apply("regional", event);
      copier.regionalChanged(event, rank);
    });
    bus.serve(POLL_PURGE, (id) => survey.poll(id));
    publishers.set("regional", bus.caller(PUBLISH_PURGES, CALL_MS_MAX));
  }
  await watchDeploys(context, { bus, outbox });
  const republished = await watchRepublishedApps(store, outbox, log);
  resources.defer(() => republished.stop());
  const deleteExpiredRows = async (): Promise<void> => {
    await Promise.all(
      [...publishers].map(async ([from, commit]) => {
        const statements = ledger.expiredRows(from, Date.now(), SWEEP_ROWS).map(deleteStatement);
        if (statements.length > 0) await commit(statements);
      }),
    );
  };
  // The random period keeps the edges from deleting the same rows together.
  const sweep = every(SWEEP_MS * (1 + Math.random()), deleteExpiredRows, (error) => {
    log.warn?.("not-published", `cannot delete expired cache purges: ${errorText(error)}`);
  });
  resources.use(sweep);
  return { pollEdges: (id) => survey.poll(id) };
}

/** Every edge of a region sees its deploys. Only the edges of other regions need a replicated purge. */
async function watchDeploys(
  context: Context,
  { bus, outbox }: { bus: ThreadBus; outbox: PurgeOutbox },
): Promise<void> {
  const { cluster, log, replica, resources, writer } = context;
  const { store } = replica;
  const isGlobal = cluster === "global";
  const readRegionalRank = bus.caller(READ_EDGE_RANK, CALL_MS_MAX);
  const takeRegionalChanges = bus.caller(TAKE_MACHINE_CHANGES, CALL_MS_MAX);
  const changes = new MachineChanges(store);
  resources.defer(() => changes.stop());
  const watcher = new DeployWatcher({
    store,
    directory: createAppDirectory(store),
    machinesOf: isGlobal
      ? bus.caller(READ_APP_MACHINES, CALL_MS_MAX)
      : (apps) => readMachines(store, apps),
    takeChanges: () => (isGlobal ? takeRegionalChanges(null) : changes.take()),
    async onDeploy(app) {
      outbox.send({ kind: "purges", purges: [{ app, kind: "all", value: "" }] });
      if (isGlobal && (await readRegionalRank(null)) < DEPLOY_WRITERS)
        await writer.write(app, [WHOLE_APP]);
    },
    appDefaults: context.config.proxy.app_defaults,
    file: new VersionsFile(context.stateFolder),
    log,
  });
  resources.defer(() => watcher.stop());
  await watcher.start();
}

/** Returns the number of live edges in this cluster whose names precede this edge's. */
async function readRank({ config, replica }: Context, listEdges: ListEdges): Promise<number> {
  const earlier = (await listEdges()).filter(({ id }) => id < config.replica.node);
  const members = new Set(replica.direct.members());
  return earlier.filter(({ actorId }) => members.has(actorId)).length;
}

/** Number of a region's edges that replicate a purge after a deploy. The second covers a failure. */
const DEPLOY_WRITERS = 2;
const CALL_MS_MAX = 1_000;
const SWEEP_MS = 600_000;
/** Deletes are urgent, so each transaction is kept small. */
const SWEEP_ROWS = 200;
