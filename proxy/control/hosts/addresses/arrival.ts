/** Describes a host's new address, which a signer or member has observed or the operator has assigned. */
import { join } from "node:path";
import { z } from "zod";
import { name } from "#replica/config-fields.ts";

const ip = z.union([z.ipv4(), z.ipv6()]);

export const arrival = z.object({
  name,
  /** The pin of the host's key. */
  id: z.string().optional(),
  ip,
  /** Null for a restricted host. */
  gossipPort: z.int().min(1).max(65_535).nullable(),
  /** The host's previous IP address, if it has moved. */
  formerIp: ip.optional(),
  /** Whether the host has taken the name of a dead host, whose machines must be deleted. */
  isSuccessor: z.boolean().optional(),
});
export type Arrival = z.infer<typeof arrival>;

/** An arrival that no member has recorded, which the host records itself when it has started. */
export const pendingArrival = arrival.extend({ savedAtMs: z.int() });

export function pendingArrivalFileOf(stateFolder: string): string {
  return join(stateFolder, "pending-arrival.json");
}
