/**
 * The format of the `patina_cache_purges` table.
 *
 * Each process that accepts purges is a separate writer, so concurrent purges never share a row. A
 * writer numbers an app's purges and stores them in a ring of `SLOTS` rows. An edge that finds a row more
 * than one turn ahead of what it has applied knows that it has missed a purge.
 *
 * A writer's ID starts with the day of its creation and is used for a week. Its rows are deleted once
 * every cached response that they could affect has expired, so a delete never races with an update.
 */
import { randomBytes } from "node:crypto";
import { parseObject } from "#model/settings/setting-values.ts";
import { DAY_MS } from "#base/text/duration.ts";
import type { Statement } from "#replica/types.ts";
import type { Purge } from "../../../filters/cache/purges.ts";
import type { PurgeId, PurgeRow } from "../../../filters/cache/purge-messages.ts";

export type PurgeTarget = readonly [kind: Purge["kind"], value: string];
export type RowKey = Omit<PurgeRow, "record">;

export const PURGES_TABLE = "patina_cache_purges";
/** An edge that misses up to this many purges of one writer can still apply them exactly. */
export const SLOTS = 16;
export const WHOLE_APP: PurgeTarget = ["all", ""];

export function createWriterId(nowMs: number): string {
  return `${Math.floor(nowMs / DAY_MS)}-${randomBytes(8).toString("hex")}`;
}

/** Returns whether a writer may still use its ID. */
export function isWriterCurrent(writer: string, nowMs: number): boolean {
  const ageDays = ageInDays(writer, nowMs);
  return ageDays >= 0 && ageDays < WRITER_DAYS;
}

/** Returns whether a writer's rows may be deleted. */
export function isWriterExpired(writer: string, nowMs: number): boolean {
  return ageInDays(writer, nowMs) >= RETENTION_DAYS;
}

export function rowKeyOf({ app, writer, seq }: PurgeId): RowKey {
  return { app, writer, slot: seq % SLOTS };
}

/** Returns a string that identifies a row in a map. */
export function keyText({ app, writer, slot }: RowKey): string {
  return JSON.stringify([app, writer, slot]);
}

export function printRecord(seq: number, targets: readonly PurgeTarget[]): string {
  return JSON.stringify({ seq, targets });
}

/**
 * Parses a record. SQL or a later version may have written it, so unreadable targets mean the whole app,
 * and an unreadable `seq` is 0.
 */
export function parseRecord(text: string): { seq: number; targets: readonly PurgeTarget[] } {
  const { seq, targets } = parseObject(text) ?? {};
  return {
    seq: Number.isSafeInteger(seq) ? Math.max(Number(seq), 0) : 0,
    targets: Array.isArray(targets) && targets.every(isTarget) ? targets : [WHOLE_APP],
  };
}

export function upsertStatement({ app, writer, slot }: RowKey, record: string): Statement {
  return { sql: UPSERT, params: [app, writer, BigInt(slot), record] };
}

export function deleteStatement({ app, writer, slot }: RowKey): Statement {
  return { sql: DELETE, params: [app, writer, BigInt(slot)] };
}

function isTarget(value: unknown): value is PurgeTarget {
  return Array.isArray(value) && KINDS.has(value[0]) && typeof value[1] === "string";
}

/** An ID without a day is treated as very old. */
function ageInDays(writer: string, nowMs: number): number {
  return Math.floor(nowMs / DAY_MS) - Number(/^\d{1,9}(?=-)/.exec(writer)?.[0] ?? 0);
}

const KINDS: ReadonlySet<unknown> = new Set(["all", "url", "prefix", "tag"]);
const WRITER_DAYS = 7;
/** A writer's week, the week for which the cache may keep a response, and a day for wrong clocks. */
const RETENTION_DAYS = 15;
const UPSERT = `INSERT INTO ${PURGES_TABLE} (app_id, writer, slot, record) VALUES (?, ?, ?, ?)
  ON CONFLICT DO UPDATE SET record = excluded.record WHERE record IS NOT excluded.record`;
const DELETE = `DELETE FROM ${PURGES_TABLE} WHERE app_id = ? AND writer = ? AND slot = ?`;
