/**
 * Loads the initial routing table from its snapshot file as a memory image, without running any
 * per-row code.
 */
import { existsSync } from "node:fs";
import { renameDamaged } from "#base/atomic-file.ts";
import type { Logger } from "#base/logger.ts";
import { isAwaitingSnapshot } from "#replica/database/join-files.ts";
import type { SharedTablePlan } from "#routing/table/shared-table.ts";
import type { RoutingConfig } from "../../config/routing-section.ts";
import { guardsKey } from "../routing-guards.ts";
import { loadTableImage, tableFileOf, type SavedTable } from "./table-file.ts";

/** Options for loading the initial routing table. */
export interface FirstTableOptions {
  readonly databasePath: string;
  readonly log: Logger;
  readonly routing: RoutingConfig;
  /**
   * See `QuarantineState`. Set if applying many rows together may have stalled the previous
   * process.
   */
  readonly cautiousUntil: number | null;
}

/**
 * Fills the routing table's memory from its snapshot file. Must run before any thread reads or
 * updates the table. Returns null if there is no usable snapshot, in which case the caller falls
 * back to `loadFirstRows`.
 */
export function loadFirstImage(
  plan: SharedTablePlan,
  { databasePath, log, cautiousUntil, routing }: FirstTableOptions,
): SavedTable | null {
  if (!mayLoad(databasePath, cautiousUntil)) return null;
  const path = tableFileOf(databasePath);
  // A snapshot without machines routes nothing, and the database may be more recent.
  const machinesMin = cautiousUntil === null ? 1 : 0;
  const file = loadTableImage(path, plan, { machinesMin, guards: guardsKey(routing) });
  if (file.ok) return file.value;
  const msg = `cannot use the routing table snapshot, so it is renamed and ignored: ${file.error}`;
  log.warn?.("table-file-damaged", msg, { file: path, aside: renameDamaged(path) });
  return null;
}

/** Returns whether a saved routing table may be used. */
export function mayLoad(databasePath: string, cautiousUntil: number | null): boolean {
  // A snapshot without a database belongs to another replica, or to a database that was deleted on
  // purpose. The few rows of an interrupted join would make the edge ready too early.
  return cautiousUntil !== 0 && existsSync(databasePath) && !isAwaitingSnapshot(databasePath);
}
