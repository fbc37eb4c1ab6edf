/**
 * Raises an alert when a claimed port passes to another app without having been released. The API rejects
 * such a write, so this happens when two hosts have each accepted a claim and their rows are merged.
 */
import type { PortConflicts } from "#model/conditions/port-conflicts.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import type { RowChange, TableRow } from "#routing/types.ts";

export function reportLostClaim(
  conflicts: PortConflicts,
  { table, key, row }: RowChange,
  previous: TableRow["row"] | null,
): void {
  if (table !== "hostnames") return;
  const port = String(key[0]);
  if (!isPortClaim(port)) return;
  if (row === null) return conflicts.released(port);
  const before = previous?.["app_id"];
  const after = row["app_id"];
  if (!after || after === before) return;
  conflicts.claimed(after);
  if (previous === null) return;
  const text =
    `port ${port} has passed from the app ${String(before)} to ${String(after)}; if both have` +
    " claimed it, give one of them another port";
  conflicts.raise(text, { port, winner: after, loser: before });
}
