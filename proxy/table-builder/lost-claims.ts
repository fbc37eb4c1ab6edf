/**
 * Raises an alert when a claimed port passes to another app without having been released. The API rejects
 * such a write, so this happens when two hosts have each accepted a claim and their rows are merged.
 */
import { raiseCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import type { RowChange, TableRow } from "#routing/types.ts";

export function reportLostClaim(
  log: Logger,
  { table, key, row }: RowChange,
  previous: TableRow["row"] | null,
): void {
  if (table !== "hostnames" || previous === null || row === null) return;
  const port = String(key[0]);
  const before = previous["app_id"];
  const after = row["app_id"];
  if (!isPortClaim(port) || !after || after === before) return;
  const text =
    `port ${port} has passed from the app ${String(before)} to ${String(after)}; if both have` +
    " claimed it, give one of them another port";
  raiseCondition(log, "port-conflict", text, { port, winner: after, loser: before });
}
