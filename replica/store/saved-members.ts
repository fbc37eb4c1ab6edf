/** Persists the cluster's member list in `__corro_members` for use at the next startup. */
import type Database from "better-sqlite3";
import { actorIdFromBytes } from "../core/wire/actor-id.ts";
import { actorBytes } from "./merge/ledger.ts";
import type { MemberRecord } from "./thread/store-messages.ts";

export function saveMembers(database: Database.Database, members: readonly MemberRecord[]): void {
  const insert = database.prepare(
    "INSERT INTO __corro_members (actor_id, address, foca_state, rtt_min, updated_at)" +
      " VALUES (?, ?, ?, ?, ?)",
  );
  database.transaction(() => {
    database.exec("DELETE FROM __corro_members");
    for (const { actorId, address, state, rttMinMs, updatedAtMs } of members) {
      const rtt = rttMinMs === null ? null : BigInt(Math.round(rttMinMs));
      insert.run(actorBytes(actorId), address, state, rtt, BigInt(updatedAtMs));
    }
  })();
}

export function loadMembers(database: Database.Database): MemberRecord[] {
  const rows = database
    .prepare<[], MemberRow>(
      "SELECT actor_id, address, foca_state, rtt_min, updated_at FROM __corro_members",
    )
    .all();
  return rows.map((row) => ({
    actorId: actorIdFromBytes(row.actor_id),
    address: row.address,
    state: row.foca_state,
    rttMinMs: row.rtt_min === null ? null : Number(row.rtt_min),
    updatedAtMs: Number(row.updated_at),
  }));
}

interface MemberRow {
  readonly actor_id: Uint8Array;
  readonly address: string;
  readonly foca_state: string;
  readonly rtt_min: bigint | null;
  readonly updated_at: bigint;
}
