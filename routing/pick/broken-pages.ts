/**
 * Distinguishes a page that is broken on all machines from a machine or region that cannot serve it. Errors
 * count at first, which sends a request to a peer. If the peer also fails, they stop counting.
 */
import { AVERAGE, HEALTH, type HealthCells, TIME } from "../table/cells/health-cells.ts";
import type { TableReader } from "../table/table-reader.ts";
import type { AttemptFacts } from "./attempt-facts.ts";
import { isEquallyNear } from "./pick.ts";
import { STALE_MS } from "./response-estimate.ts";

/** Records a failed request. Returns true if it is no evidence against the candidate at offset `at`. */
export function isBrokenPage(
  table: TableReader,
  at: number,
  { host, endpoint }: Readonly<AttemptFacts>,
  nowMs: number,
): boolean {
  const { health, served } = table;
  const appHash = health.words[at + HEALTH.appHash] as number;
  if (served.hasSucceeded(appHash, endpoint, nowMs - STALE_MS)) return false;
  health.words[at + HEALTH.failedUnservedAt] = Math.floor(nowMs / 1_000) + 1;
  const failing = findFailing(table, host, nowMs);
  const working = failing.filter((record) => isWorking(health, record, nowMs));
  // The errors that led to the comparison must not move other visitors either.
  for (const record of working) {
    health.floats[record + AVERAGE.unsuccessful] = 0;
    health.floats[record + AVERAGE.failures] = 0;
  }
  return working.includes(at);
}

/**
 * Returns the records of the candidates that have recently failed such a page. The list is empty unless it
 * covers two candidates, and two distances if the app has them, because a whole region can lose its database.
 */
function findFailing(table: TableReader, host: string, nowMs: number): number[] {
  const { health } = table;
  const failing: number[] = [];
  let nearestMs: number | undefined;
  let hasFarther = false;
  let failingFarther = 0;
  const visit = (cell: number, generation: number, rttMs: number): void => {
    const record = health.find(cell, generation);
    const isFarther = !isEquallyNear((nearestMs ??= rttMs), rttMs);
    hasFarther ||= isFarther;
    const second = health.words[record + HEALTH.failedUnservedAt] as number;
    if (second === 0 || nowMs - second * 1_000 >= STALE_MS) return;
    failing.push(record);
    failingFarther += Number(isFarther);
  };
  table.eachService(host, visit, PEERS_MAX);
  return failing.length > 1 && (!hasFarther || failingFarther > 0) ? failing : [];
}

function isWorking(health: HealthCells, at: number, nowMs: number): boolean {
  const respondedMs = health.time(at, TIME.responded);
  return respondedMs > 0 && nowMs - respondedMs < STALE_MS;
}

/** Limits the work for each failed request. */
const PEERS_MAX = 64;
