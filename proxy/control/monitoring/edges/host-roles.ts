/** Declares what the reads for all edges need from the services in `hosts`, which is a higher layer. */
import type { ActorId } from "#replica/types.ts";
import type { ServiceRole } from "../../service.ts";

export interface EdgeRoster {
  /** The cluster's edges, including those that are down, until they are removed or expire. */
  readonly edges: readonly (readonly [name: string, actorId: ActorId])[];
  onChange(listener: () => void): void;
}

export const EDGE_ROSTER_ROLE: ServiceRole<{ readonly hosts: EdgeRoster }> = { name: "expiry" };
