/**
 * Applies replicated purges to an edge's caches, and deletes expired rows.
 *
 * The work is done on the thread of the replica whose cluster contains all edges. With `[global]`, the
 * regional replica's thread therefore only forwards its rows and its polls to the global replica's.
 */
import { errorText } from "#base/errors.ts";
import { ThreadBus, type Cluster } from "../../certificates/thread-bus.ts";
import { PurgeOutbox } from "../../filters/cache/purge-channel.ts";
import type {
  EdgeConfirmation,
  PurgeId,
  PurgeRowEvent,
} from "../../filters/cache/purge-messages.ts";
import type { ControlContext } from "../service.ts";
import type { ListEdges } from "./edge-list.ts";
import { EdgeSurvey } from "./edge-survey.ts";
import { GlobalRelay } from "./global-relay.ts";
import { PurgeLedger } from "./purge-ledger.ts";
import { deleteStatement } from "./purge-rows.ts";
import { RowFollower } from "./row-follower.ts";

export interface EdgePurges {
  /** See `EdgeSurvey.poll`. */
  readonly pollEdges: (id: PurgeId) => Promise<readonly EdgeConfirmation[]>;
  stop(): void;
}

type Context = Pick<ControlContext, "config" | "cluster" | "replica" | "synced" | "log">;

export function startEdgePurges(context: Context, listEdges: ListEdges): Promise<EdgePurges> {
  const isForwarding = context.cluster === "regional" && context.config.global !== undefined;
  return isForwarding ? startForwarding(context, listEdges) : startApplying(context, listEdges);
}

async function startForwarding(context: Context, listEdges: ListEdges): Promise<EdgePurges> {
  const { config, replica, log } = context;
  const bus = new ThreadBus(config);
  let isStopped = false;
  const readRank = async (): Promise<number> => {
    const earlier = (await listEdges()).filter(({ id }) => id < config.replica.node);
    const members = new Set(replica.direct.members());
    return earlier.filter(({ actorId }) => members.has(actorId)).length;
  };
  const onEvent = async (event: PurgeRowEvent): Promise<void> => {
    const rank = event.kind === "rows" ? await readRank() : 0;
    if (!isStopped) bus.publish("regional-purges", { event, rank });
  };
  const follower = new RowFollower({ store: replica.store, onEvent, log });
  bus.serve("publish-purges", (statements) => replica.publish(statements));
  bus.subscribe("serving", (topic) => {
    if (topic === "poll-purge") follower.restart();
  });
  await follower.start();
  return {
    pollEdges: bus.caller("poll-purge", CALL_MS_MAX),
    stop() {
      isStopped = true;
      follower.stop();
      bus.close();
    },
  };
}

async function startApplying(context: Context, listEdges: ListEdges): Promise<EdgePurges> {
  const { config, cluster, replica, synced, log } = context;
  const { actorId, direct, store } = replica;
  const [bus, outbox, ledger] = [new ThreadBus(config), new PurgeOutbox(), new PurgeLedger()];
  const survey = new EdgeSurvey({
    self: { id: config.replica.node, actorId },
    direct,
    listEdges,
    hasApplied: (id) => ledger.hasApplied(id),
  });
  const apply = (from: Cluster, event: PurgeRowEvent): void => {
    const message = ledger.handle(from, event, Date.now());
    if (message !== null) outbox.send(message);
  };
  // A replica that is catching up would repeat the copies of other edges.
  let isSynced = false;
  void synced.then(() => (isSynced = true));
  const publish: typeof replica.publish = async (all) => isSynced && (await replica.publish(all));
  const relay = cluster === "global" ? new GlobalRelay({ ledger, publish, log }) : null;
  const publishers = new Map([[cluster, publish]]);
  const onEvent = (event: PurgeRowEvent): void => {
    apply(cluster, event);
    relay?.globalChanged(event);
  };
  const follower = new RowFollower({ store, onEvent, log });
  await follower.start();
  if (relay !== null) {
    bus.subscribe("regional-purges", ({ event, rank }) => {
      apply("regional", event);
      relay.regionalChanged(event, rank);
    });
    bus.serve("poll-purge", (id) => survey.poll(id));
    publishers.set("regional", bus.caller("publish-purges", CALL_MS_MAX));
  }
  const deleteExpiredRows = (): void => {
    for (const [from, commit] of publishers) {
      const statements = ledger.expiredRows(from, Date.now(), SWEEP_ROWS).map(deleteStatement);
      if (statements.length === 0) continue;
      commit(statements).catch((error: unknown) => {
        log.warn?.("not-published", `cannot delete expired cache purges: ${errorText(error)}`);
      });
    }
  };
  // The random period keeps the edges from deleting the same rows together.
  const timer = setInterval(deleteExpiredRows, SWEEP_MS * (1 + Math.random())).unref();
  return {
    pollEdges: (id) => survey.poll(id),
    stop() {
      clearInterval(timer);
      for (const part of [follower, survey, relay]) part?.stop();
      bus.close();
      outbox.send({ kind: "suspend" });
      outbox.close();
    },
  };
}

const CALL_MS_MAX = 1_000;
const SWEEP_MS = 600_000;
/** Deletes are urgent, so each transaction is kept small. */
const SWEEP_ROWS = 200;
