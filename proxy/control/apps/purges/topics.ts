/** The messages about cache purges between the threads of an edge's regional and global replicas. */
import type { Statement } from "#replica/types.ts";
import type {
  AppMachines,
  EdgeConfirmation,
  PurgeId,
  PurgeRowEvent,
} from "../../../filters/cache/purge-messages.ts";
import { callTopic, eventTopic } from "../../../threads/thread-bus.ts";
import type { ChangedMachines } from "./machine-changes.ts";

/** Purges in the regional cluster, with this edge's rank among those that copy them. */
export const REGIONAL_PURGES = eventTopic<{ event: PurgeRowEvent; rank: number }>(
  "regional-purges",
);

/** Reads these apps' machines from the regional database. */
export const READ_APP_MACHINES = callTopic<readonly string[], readonly AppMachines[]>(
  "app-machines",
);

/** Calls `MachineChanges.take` for the regional database. */
export const TAKE_MACHINE_CHANGES = callTopic<null, ChangedMachines | null>("machine-changes");

/** Counts the live edges of the region whose names precede this edge's. */
export const READ_EDGE_RANK = callTopic<null, number>("edge-rank");

/** Polls the edges of the global cluster about a purge. */
export const POLL_PURGE = callTopic<PurgeId, readonly EdgeConfirmation[]>("poll-purge");

/** Deletes expired purges from the regional database. */
export const PUBLISH_PURGES = callTopic<readonly Statement[], boolean>("publish-purges");
