/** Creates host records for tests. */
import { hostRecord, type HostRecord } from "./protocol.ts";

/** Returns a worker's record, whose ID is derived from the time of its join. */
export function recordOf(name: string, joinedAtMs: number): HostRecord {
  return hostRecord.parse({
    id: String(joinedAtMs).padStart(40, "0"),
    name,
    role: "worker",
    region: "ams",
    tokenId: null,
    joinedAtMs,
    cluster: { address: "192.0.2.1:8787", publicKey: "AAAA" },
    global: null,
  });
}
