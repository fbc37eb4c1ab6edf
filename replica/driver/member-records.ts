/** Converts between SWIM member records and the store rows that persist them across restarts. */
import type { Logger } from "#base/logger.ts";
import { failure, success, type Result } from "#base/result.ts";
import type { GossipConfig } from "../config.ts";
import type { RingTable } from "../core/ring-table.ts";
import { NIL_ACTOR_ID } from "../core/swim/actor.ts";
import type { MemberUpdate } from "../core/swim/packet.ts";
import type { MemberRecord } from "../store/thread/store-messages.ts";

/** Returns the store row for a member. `nowMs` is wall-clock time and is rounded to an integer. */
export function toRecord(member: MemberUpdate, rings: RingTable, nowMs: number): MemberRecord {
  const { actor, incarnation, state } = member;
  return {
    actorId: actor.id,
    address: actor.addr,
    state: JSON.stringify({
      ts: actor.ts.toString(),
      clusterId: actor.clusterId,
      memberId: actor.memberId,
      incarnation,
      state,
    }),
    rttMinMs: rings.rttMs(actor.addr),
    updatedAtMs: Math.round(nowMs),
  };
}

/** Returns the saved members to contact at startup, and logs any that are ignored. */
export function restoreMembers(
  records: readonly MemberRecord[],
  { gossip, log }: { readonly gossip: Pick<GossipConfig, "standalone">; readonly log: Logger },
): MemberUpdate[] {
  const { members, bad } = fromRecords(records);
  if (bad > 0) {
    log.warn?.(
      "members-unreadable",
      "some entries in the saved list of cluster members are unreadable and were ignored;" +
        " this replica will learn about those members from its peers",
      { bad },
    );
  }
  if (!gossip.standalone || members.length === 0) return members;
  const text =
    "the database belongs to a cluster, but this replica is standalone and receives no" +
    " changes; restore the [gossip] section to rejoin";
  log.warn?.("members-ignored", text, { members: members.length });
  return [];
}

/** Reads members from the store's rows. Invalid rows are skipped and counted in `bad`. */
export function fromRecords(records: readonly MemberRecord[]): {
  readonly members: MemberUpdate[];
  readonly bad: number;
} {
  const read = records.map(fromRecord);
  const members = read.flatMap((one) => (one.ok ? [one.value] : []));
  return { members, bad: read.length - members.length };
}

function fromRecord(record: MemberRecord): Result<MemberUpdate, string> {
  let saved: unknown;
  try {
    saved = JSON.parse(record.state);
  } catch (error) {
    if (error instanceof SyntaxError) return failure(error.message);
    throw error;
  }
  const { ts, clusterId, memberId, incarnation, state } = (saved ?? {}) as Record<string, unknown>;
  if (typeof ts !== "string" || !/^\d{1,20}$/.test(ts)) return failure("ts");
  if (!isU16(clusterId) || !isU16(incarnation)) return failure("clusterId or incarnation");
  if (memberId !== null && !isU16(memberId)) return failure("memberId");
  if (state !== "alive" && state !== "suspect" && state !== "down") return failure("state");
  if (record.actorId === NIL_ACTOR_ID) return failure("actorId");
  const actor = { id: record.actorId, addr: record.address, ts: BigInt(ts), clusterId, memberId };
  return success({ actor, incarnation, state });
}

function isU16(value: unknown): value is number {
  return typeof value === "number" && Number.isInteger(value) && value >= 0 && value <= 65_535;
}
