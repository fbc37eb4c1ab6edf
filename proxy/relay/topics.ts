/** The messages between the replica's thread and the two ends of relay connections. */
import { callTopic, eventTopic } from "../threads/thread-bus.ts";
import type { NamedService } from "./protocol.ts";

export interface ServiceList {
  /** Whether the list replaces all earlier ones. Otherwise it replaces only these machines. */
  readonly isComplete: boolean;
  readonly byMachine: ReadonlyMap<string, readonly NamedService[]>;
}

export interface EdgeAddress {
  readonly name: string;
  /** The `IP:PORT` of the edge's relay. */
  readonly address: string;
}

export interface EdgeList {
  readonly edges: readonly EdgeAddress[];
  /** Identifies the run of the agent, as in its lease. */
  readonly instance: string;
}

/** The edges that an outbound-only host dials. `SERVICES_WANTED` also requests this list. */
export const EDGES_LISTED = eventTopic<EdgeList>("relay-edges");
/** The services to which the relay may connect. */
export const SERVICES_PUBLISHED = eventTopic<ServiceList>("relay-services");
/** The relay has started, and needs a complete list. */
export const SERVICES_WANTED = eventTopic<null>("relay-services-wanted");
/** The relay serves this topic once it accepts connections. */
export const RELAY_LISTENING = callTopic<null, null>("relay-listening");

/**
 * Returns the socket to which the relay forwards the uplink connection of this IP address, and the bytes
 * that it must send first.
 */
export const UPLINK_ENTRANCE = callTopic<string, { path: string; header: string }>(
  "uplink-entrance",
);
