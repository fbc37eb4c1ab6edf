/**
 * Distinguishes a page that is broken on all machines from a machine or region that cannot serve it. Errors
 * count at first, which sends a request to a peer. If the peer also fails, they stop counting.
 */
import { AVERAGE, HEALTH, type HealthCells, TIME } from "../table/cells/health-cells.ts";
import type { TableReader } from "../table/table-reader.ts";
import type { AttemptFacts, Evidence } from "./attempt-facts.ts";
import { isEquallyNear } from "./pick.ts";
import { STALE_MS } from "./response-estimate.ts";

/** Records a result for the request's endpoint and, if its variant is known, for its URL. */
export function recordPage(
  { health, served }: TableReader,
  at: number,
  evidence: Evidence,
  { endpoint, variant }: Readonly<AttemptFacts>,
  nowMs: number,
): void {
  const appHash = health.words[at + HEALTH.appHash] as number;
  if (evidence === "success" || evidence === "rejection") {
    served.recordSuccess(appHash, endpoint, nowMs);
    if (variant !== 0) served.recordSuccess(appHash, endpoint ^ variant, nowMs);
  } else if (evidence !== "none") {
    served.recordFailure(appHash, endpoint, nowMs);
    served.recordFailure(appHash, endpoint ^ variant, nowMs);
  }
}

export function hasEndpointFailed(
  { health, served }: TableReader,
  at: number,
  { endpoint }: Readonly<AttemptFacts>,
  nowMs: number,
): boolean {
  return served.hasFailed(health.words[at + HEALTH.appHash] as number, endpoint, nowMs - STALE_MS);
}

/** Returns whether any machine has recently served the page. The endpoint stands for a URL that has not failed. */
export function isServed(
  { health, served }: TableReader,
  at: number,
  { endpoint, variant }: Readonly<AttemptFacts>,
  nowMs: number,
): boolean {
  const appHash = health.words[at + HEALTH.appHash] as number;
  const sinceMs = nowMs - STALE_MS;
  const url = endpoint ^ variant;
  return served.hasSucceeded(
    appHash,
    served.hasFailed(appHash, url, sinceMs) ? url : endpoint,
    sinceMs,
  );
}

/** Records a failed request. Returns true if it is no evidence against the candidate at offset `at`. */
export function isBrokenPage(
  table: TableReader,
  at: number,
  facts: Readonly<AttemptFacts>,
  nowMs: number,
): boolean {
  const { health } = table;
  if (isServed(table, at, facts, nowMs)) return false;
  health.words[at + HEALTH.failedUnservedAt] = Math.floor(nowMs / 1_000) + 1;
  const failing = findFailing(table, facts.host, nowMs);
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
