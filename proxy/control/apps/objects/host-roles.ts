/** Declares what the services for apps need from those in `hosts`, which is a higher layer. */
import type { ActorId } from "#replica/types.ts";
import type { ServiceRole } from "../../service.ts";
import type { ObjectBackend } from "./object-backend.ts";
import type { ExpiredHosts } from "./succession.ts";

interface AbsentHosts extends ExpiredHosts {
  readonly unlistedEdges: readonly (readonly [name: string, actorId: ActorId])[];
  isGone(actorId: ActorId): boolean;
}

/** A restricted host's connection to a member. `Uplink` documents each member. */
export interface MachineUplink {
  readonly identity: { readonly region: string } | undefined;
  readonly status: { readonly isRemoved: boolean };
  readonly drain: ObjectBackend["awaitEdges"];
  confirm(machineId: string): Promise<string | null>;
  rejectionOf(machineId: string): string | undefined;
}

export const ABSENT_HOSTS_ROLE: ServiceRole<{ readonly hosts: AbsentHosts }> = { name: "expiry" };
export const MACHINE_UPLINK_ROLE: ServiceRole<MachineUplink> = { name: "uplink" };
