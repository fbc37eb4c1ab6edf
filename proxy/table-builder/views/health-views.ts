/** Reports the health of apps, for the list of apps and its filter. */
import { setImmediate as nextIteration } from "node:timers/promises";
import { sharedResult } from "#base/shared-result.ts";
import { firstIds } from "#base/text/first-ids.ts";
import type { RoutingTable } from "#routing/routing-table.ts";
import { sharedNowMs } from "../../threads/shared-clock.ts";
import type { EdgeResults, QueryOf } from "../edge-query.ts";

/** Returns the health of the apps on one page. */
export function viewHealth(
  { inspector }: RoutingTable,
  apps: readonly string[],
  nowMs: number,
): EdgeResults["appHealth"] {
  let rowsLeft = PAGE_ROWS_MAX;
  return apps.map((app) => {
    const rowsMax = Math.max(Math.min(rowsLeft, APP_ROWS_MAX), SMALL_APP_ROWS);
    const { serving, problem, rows } = inspector.healthOf(app, { nowMs, rowsMax });
    rowsLeft -= rows;
    return { serving, problem };
  });
}

/**
 * Returns a page of the IDs of unhealthy apps. No event reports that a backoff or an ejection has ended, so
 * this needs a scan. It runs only on request, in steps, and all viewers and pages share its result.
 */
export async function listUnhealthy(
  table: RoutingTable,
  { after, limit }: QueryOf<"unhealthyApps">,
): Promise<string[]> {
  const scan = SCANS.getOrInsertComputed(table, () =>
    sharedResult(
      (durationMs) => durationMs * REUSE_FACTOR,
      () => findUnhealthy(table),
    ),
  );
  return firstIds(await scan(), after, limit).ids;
}

async function findUnhealthy({ inspector }: RoutingTable): Promise<ReadonlySet<string>> {
  const steps = inspector.findUnhealthy(sharedNowMs, APP_ROWS_MAX);
  for (let step = steps.next(); ; step = steps.next()) {
    if (step.done === true) return step.value;
    await nextIteration();
  }
}

const SCANS = new WeakMap<RoutingTable, () => Promise<ReadonlySet<string>>>();
/** A result is reused for this many times the duration of its scan, so scans use at most 5% of the thread. */
const REUSE_FACTOR = 20;
/** Maximum number of machines, services and checks that are decoded for one app. */
const APP_ROWS_MAX = 5_000;
/** Like `APP_ROWS_MAX`, for a page. It does not apply to small apps. */
const PAGE_ROWS_MAX = 10_000;
const SMALL_APP_ROWS = 50;
