/**
 * The load-balancing decision ("pick"), which selects one of a route's candidates (the services
 * that a hostname leads to) for a request.
 *
 * It picks the nearest candidate below its soft concurrency limit, or otherwise the nearest below
 * its hard limit, or otherwise none. Candidates whose RTTs differ by at most 1 ms or 10% are tied.
 * Ties go to the candidate with the fewest in-flight requests, and then round-robin.
 *
 * Health affects the choice as follows:
 *
 * - A candidate with a recent connect failure, or on a host that is down, is used only if no other
 *   is left. Trying it costs at most a retry, whereas rejecting the request always fails it.
 * - An ejected candidate is skipped. The request waits for a full healthy candidate instead.
 * - A candidate in slow start is treated as over its soft limit for a fraction of picks.
 * - A candidate that `outlier-detector.ts` has marked as slow loses ties, unless the others are busy.
 * - If too few candidates are healthy (panic mode), health is ignored.
 *
 * A pick scans an array of candidates ("block") that is sorted by distance, and allocates nothing.
 */
import { loadAcquire } from "#base/shared-memory/ordering.ts";
import type { NoPickReason, PickReason } from "../types.ts";
import type { HealthCells } from "../table/cells/health-cells.ts";
import type { HostCells } from "../table/cells/host-cells.ts";
import { blockEnd, CANDIDATE } from "../table/memory/layout.ts";
import type { ServiceCells } from "../table/cells/service-cells.ts";
import type { TableMemory } from "../table/memory/table-memory.ts";

/** The shared state that load balancing reads in addition to the candidate upstreams. */
export interface PickContext {
  readonly memory: TableMemory;
  readonly cells: ServiceCells;
  readonly hosts: HostCells;
  readonly health: HealthCells;
  /**
   * Panic threshold. A route is in panic mode, which ignores health, if the healthy fraction of its
   * candidates is below this value or is zero.
   */
  readonly healthyShareMin: number;
  /**
   * Returns whether the request must skip the candidate at offset `at`. It is called only if the
   * request has exclusions or a filter.
   */
  isExcluded(at: number, excluded: readonly string[]): boolean;
}

/**
 * The result of a load-balancing decision ("pick"). The object is reused, so read it before the
 * next pick.
 */
export interface PickResult {
  /** Offset of the picked candidate, or 0 if there is none. */
  at: number;
  reason: PickReason | NoPickReason;
  isPanic: boolean;
}

/**
 * The per-request inputs of a load-balancing decision ("pick"). The object is reused between picks.
 */
export interface PickQuery {
  excluded: readonly string[];
  /** Whether `isExcluded` must be called even if `excluded` is empty. */
  isFiltered: boolean;
  nowMs: number;
  rotation: number;
}

/**
 * Picks a candidate from `block`, the offset of a route's candidate list, and writes the outcome to
 * `result`. `block` is 0 if the route has no candidates.
 */
export function pickFrom(
  block: number,
  context: PickContext,
  query: Readonly<PickQuery>,
  result: PickResult,
): void {
  result.isPanic = context.healthyShareMin > 0 && hasTooFewHealthy(block, context, query);
  if (!result.isPanic) scan(block, context, query, result);
  if (!result.isPanic) return;
  scan(block, context, query, result);
  if (result.at !== 0) result.reason = "lastResort";
}

/**
 * Scans the candidates once. Ignores health if `result.isPanic` is set, and sets that flag if no
 * healthy candidate is left.
 */
function scan(
  block: number,
  context: PickContext,
  query: Readonly<PickQuery>,
  result: PickResult,
): void {
  const { excluded, nowMs, rotation } = query;
  const { cells, health } = context;
  const { words, floats } = context.memory;
  const live = cells.cells;
  const mindsHealth = !result.isPanic && isAnyUnhealthy(context, nowMs);
  const isAnySlow = health.isAnySlow(nowMs);
  let soft = 0;
  let softNearestMs = 0;
  let softLoad = 0;
  let softTies = 0;
  let hard = 0;
  let hardNearestMs = 0;
  let hardLoad = 0;
  let hardTies = 0;
  let lastResort = 0;
  let hasEjected = false;
  let full = 0;
  let skippedNearer = false;
  const end = blockEnd(words, block);
  for (let at = block + 1; at < end; at += CANDIDATE.words) {
    const rttMs = floats[at + CANDIDATE.rtt] as number;
    if (soft !== 0 && !isTie(softNearestMs, rttMs)) break;
    const cell = words[at + CANDIDATE.cell] as number;
    // Slot 0 is given to services when no other counter slot is free, and counts no requests.
    const inFlight = cell === 0 ? 0 : (live[cell * 2] as number);
    // Skip the service if it was disabled after this candidate list was built.
    const generation = words[at + CANDIDATE.generation] as number;
    if (loadAcquire(live, cell * 2 + 1) !== generation) continue;
    if ((excluded.length > 0 || query.isFiltered) && context.isExcluded(at, excluded)) continue;
    if (cells.isFull(cell, words[at + CANDIDATE.hard] as number)) {
      full++;
      skippedNearer ||= soft === 0;
      continue;
    }
    const weight = mindsHealth ? health.weight(cell, generation, nowMs) : 1;
    hasEjected ||= weight === 0;
    if (weight === 0) continue;
    if (mindsHealth && isUnreachable(at, context, nowMs)) {
      if (lastResort === 0) lastResort = at;
      continue;
    }
    if (inFlight < (words[at + CANDIDATE.soft] as number) && hasTurn(weight, rotation)) {
      if (soft === 0) softNearestMs = rttMs;
      const load = inFlight + (isAnySlow && health.isSlow(cell, generation, nowMs) ? SLOW_LOAD : 0);
      softTies = soft !== 0 && load === softLoad ? softTies + 1 : 1;
      if (soft === 0 || wins(load, softLoad, rotation % softTies)) {
        soft = at;
        softLoad = load;
      }
      continue;
    }
    skippedNearer ||= soft === 0;
    if (hard !== 0 && !isTie(hardNearestMs, rttMs)) continue;
    if (hard === 0) hardNearestMs = rttMs;
    hardTies = hard !== 0 && inFlight === hardLoad ? hardTies + 1 : 1;
    if (hard === 0 || wins(inFlight, hardLoad, rotation % hardTies)) {
      hard = at;
      hardLoad = inFlight;
    }
  }
  result.isPanic ||= soft + hard + full === 0 && (lastResort !== 0 || hasEjected);
  result.at = soft || hard || lastResort;
  if (soft !== 0) result.reason = skippedNearer ? "spill" : "nearest";
  else if (hard !== 0) result.reason = "overSoft";
  else if (lastResort !== 0) result.reason = "lastResort";
  else result.reason = full > 0 ? "allFull" : "noMachine";
}

function isAnyUnhealthy({ cells, hosts, health }: PickContext, nowMs: number): boolean {
  return cells.isAnyAvoided(nowMs) || hosts.isAnyDown || health.isAnyReduced(nowMs);
}

function isUnreachable(at: number, { cells, hosts, memory }: PickContext, nowMs: number): boolean {
  return (
    cells.isAvoided(memory.words[at + CANDIDATE.cell] as number, nowMs) ||
    hosts.isDown(memory.words[at + CANDIDATE.host] as number)
  );
}

function hasTooFewHealthy(block: number, context: PickContext, { nowMs }: PickQuery): boolean {
  if (!isAnyUnhealthy(context, nowMs)) return false;
  const { words } = context.memory;
  let all = 0;
  let healthy = 0;
  for (let at = block + 1; at < blockEnd(words, block); at += CANDIDATE.words) {
    const cell = words[at + CANDIDATE.cell] as number;
    const generation = words[at + CANDIDATE.generation] as number;
    if (!context.cells.isCurrent(cell, generation)) continue;
    all += 1;
    const isEjected = context.health.weight(cell, generation, nowMs) === 0;
    if (!isEjected && !isUnreachable(at, context, nowMs)) healthy += 1;
  }
  return healthy < all * context.healthyShareMin;
}

/**
 * Returns true for a `weight` fraction of picks. Multiples of the golden ratio are evenly
 * distributed and independent of the round-robin among ties.
 */
export function hasTurn(weight: number, rotation: number): boolean {
  return weight === 1 || (rotation * 0.618_033_988_75) % 1 < weight;
}

/** Returns whether two RTTs are tied, that is, within 1 ms or 10% of the smaller one. */
export function isTie(nearerMs: number, fartherMs: number): boolean {
  return fartherMs - nearerMs <= Math.max(1, nearerMs / 10);
}

/**
 * Returns whether a tied candidate replaces the current best. Fewer in-flight requests win. At
 * equal load, the k-th candidate wins on every k-th pick, which distributes picks evenly.
 */
function wins(inFlight: number, best: number, turn: number): boolean {
  return inFlight < best || (inFlight === best && turn === 0);
}

/**
 * Requests that a slow candidate is assumed to have in flight in addition to its real ones. Under light
 * traffic, a slow candidate is often idle and would win. The small number bounds the imbalance that a
 * wrong mark can cause.
 */
const SLOW_LOAD = 8;
