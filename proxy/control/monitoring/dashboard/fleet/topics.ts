/** The dashboard's messages between the threads of an edge's regional and global replicas. */
import type { ActorId, SqlValue, Statement } from "#replica/types.ts";
import { callTopic, eventTopic } from "#proxy/threads/thread-bus.ts";

interface FleetMessage {
  readonly peer: ActorId;
  readonly payload: Uint8Array;
}

/** The global replica has received a direct message about the fleet. */
export const FLEET_RECEIVED = eventTopic<FleetMessage>("fleet-received");

/** The global replica is to send a direct message about the fleet. */
export const FLEET_SEND = eventTopic<FleetMessage>("fleet-send");

/** Runs a read-only query on the global database. */
export const QUERY_GLOBAL = callTopic<Statement, (readonly SqlValue[])[]>("query-global");
