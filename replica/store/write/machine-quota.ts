/**
 * Limits the services and checks of an app that has a quota of machines. An edge rebuilds an app's routes
 * in one step while other apps' changes wait, and 100 services on each of 5,000 machines would take too long.
 */
import type Database from "better-sqlite3";
import type { DryRun } from "./write-conditions.ts";

/**
 * Returns why a machine does not fit, or null if it does. A machine that does not grow always fits, so an
 * app that is already over a limit can be published again.
 */
export function machinePartsProblem(
  prepare: (sql: string) => Database.Statement,
  machine: Record<"id" | "appId", string> & Record<"services" | "checks", readonly unknown[]>,
  machinesMax: number,
  dryRun?: DryRun,
): string | null {
  const { id, appId } = machine;
  for (const { part, filter, perMachine } of PARTS) {
    const count = (where: string, value: string): number => {
      const sql = `SELECT count(*) FROM patina_${part} WHERE ${filter} AND machine_id ${where}`;
      return Number(prepare(sql).pluck().get(value));
    };
    const added = machine[part].length - count("= ?", id);
    if (added <= 0) continue;
    const max = perMachine * Math.max(machinesMax, MACHINES_MIN);
    const stored = count("IN (SELECT id FROM patina_machines WHERE app_id = ?)", appId);
    if (stored + (dryRun?.earlier[part] ?? 0) + added > max)
      return `the app ${appId} would exceed the token's quota of ${max} ${part} on all machines together; remove some first`;
  }
  return null;
}

const PARTS = [
  { part: "services", filter: "true", perMachine: 2 },
  // A machine's version and cordon are stored as checks, under names that no document can use.
  { part: "checks", filter: "service NOT GLOB '@*' AND name NOT GLOB '*/*'", perMachine: 10 },
] as const;
/** A lower quota of machines does not lower these limits, so that a few machines can have many services. */
const MACHINES_MIN = 5_000;
