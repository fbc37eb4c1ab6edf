/**
 * The load-balancing decision ("pick"), which selects one of a route's candidates (the services
 * that a hostname leads to) for a request.
 *
 * The candidates are in an array ("block") that is sorted by distance. Those that are equally near form a
 * group, which is usually a region. The pick uses the nearest group that has a candidate below its soft
 * limit, or otherwise below its hard limit. `shortlist.ts` chooses within the group, and `overflow.ts`
 * decides whether a farther group would respond sooner.
 *
 * Health affects the choice as follows:
 *
 * - A candidate with a recent connect failure, or on a host that is down, is used only if no other
 *   is left. Trying it costs at most a retry, whereas rejecting the request always fails it.
 * - An ejected candidate is skipped. The request waits for a full healthy candidate instead.
 * - A candidate in slow start is treated as over its soft limit for a fraction of picks.
 * - If too few candidates are healthy (panic mode), health is ignored.
 *
 * A pick reads a large group from a random position, and stops when its shortlist is full.
 */
import { loadAcquire } from "#base/shared-memory/ordering.ts";
import { createPrng } from "#base/prng.ts";
import type { NoPickReason, PickReason } from "../types.ts";
import { HEALTH, type HealthCells } from "../table/cells/health-cells.ts";
import type { HostCells } from "../table/cells/host-cells.ts";
import { blockEnd, CANDIDATE } from "../table/memory/layout.ts";
import type { ServiceCells } from "../table/cells/service-cells.ts";
import type { TableMemory } from "../table/memory/table-memory.ts";
import { activeStreams } from "./active-streams.ts";
import { isBusy } from "./load-sensitivity.ts";
import { Overflow } from "./overflow.ts";
import type { RegionCandidate } from "./region-candidates.ts";
import type { RetestQuery } from "./response-estimate.ts";
import { type Choice, Shortlist, SHORTLIST_MAX } from "./shortlist.ts";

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
  /** The largest slowdown that counts against a candidate. 0 makes picks ignore latency. */
  readonly latencyFactor: number;
  /** Returns the other regions' clusters to which the current request may go. */
  otherRegions(): readonly RegionCandidate[];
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
  /** The region to which the request overflows, instead of going to the candidate at `at`. */
  region: RegionCandidate | null;
  reason: PickReason | NoPickReason;
  isPanic: boolean;
}

/**
 * The per-request inputs of a load-balancing decision ("pick"). The object is reused between picks.
 */
export interface PickQuery extends RetestQuery {
  excluded: readonly string[];
  /** Whether `isExcluded` must be called even if `excluded` is empty. */
  isFiltered: boolean;
  /** Whether the filter admits only one machine, so that there is nothing to compare. */
  isPinned: boolean;
  /** Identifies the machine of a pinned pick, so that the next pick for it needs no search. */
  pinTag: number;
  /** Whether the request opens a tunnel. Tunnels are balanced by their number, however idle they are. */
  isTunnel: boolean;
  mayOverflow: boolean;
}

/** Each thread needs its own instance. */
export class Picker {
  readonly #context: PickContext;
  readonly #query: Readonly<PickQuery>;
  readonly #belowSoft: Shortlist;
  readonly #overSoft: Shortlist;
  readonly #farther: Shortlist;
  readonly #overflow: Overflow;
  readonly #random;
  /** Position in its block of the machine that each `pinTag` has last led to. Created on first use. */
  #pinHints: Int32Array | null = null;
  /** This field and the next ones describe the current scan. */
  #mindsHealth = false;
  #hasFull = false;
  #hasEjected = false;
  #lastResort = 0;

  /** The caller updates `query` before each pick. */
  constructor(context: PickContext, query: Readonly<PickQuery>, seed: number) {
    this.#context = context;
    this.#query = query;
    this.#belowSoft = new Shortlist(context.health);
    this.#overSoft = new Shortlist(context.health);
    this.#farther = new Shortlist(context.health);
    this.#random = createPrng(seed);
    this.#overflow = new Overflow(context.health, this.#random);
  }

  /** Picks from `block`, the offset of a route's candidates or 0, and writes the outcome to `result`. */
  pick(block: number, result: PickResult): void {
    const context = this.#context;
    result.region = null;
    result.isPanic = context.healthyShareMin > 0 && hasTooFewHealthy(block, context, this.#query);
    if (!result.isPanic) this.#scan(block, result);
    if (!result.isPanic) return;
    this.#scan(block, result);
    if (result.at !== 0) result.reason = "lastResort";
  }

  /** Picks among other regions' clusters, in the same way. Returns null if all are ejected. */
  pickRegion(regions: readonly RegionCandidate[]): RegionCandidate | null {
    const { health, latencyFactor } = this.#context;
    const { nowMs } = this.#query;
    const list = this.#belowSoft;
    const next = this.#listRegions(regions, 0, list);
    if (list.length === 0)
      return regions.find((one) => health.weight(one.cell, one.generation, nowMs) > 0) ?? null;
    const near = list.best(latencyFactor, this.#query);
    if (this.#query.traits.isDryRun === true) return regions[near.id] as RegionCandidate;
    const isPressed = this.#overflow.begin(near, list, latencyFactor, this.#query);
    const far = isPressed ? this.#overflowToRegion(regions, next) : null;
    if (far === null) list.commit(near, nowMs);
    return far ?? (regions[near.id] as RegionCandidate);
  }

  /** Ignores health if `result.isPanic` is set, and sets that flag if no healthy candidate is left. */
  #scan(block: number, result: PickResult): void {
    const { memory, health, latencyFactor } = this.#context;
    const { nowMs, isPinned } = this.#query;
    const belowSoft = this.#belowSoft;
    const overSoft = this.#overSoft;
    this.#mindsHealth = !result.isPanic && isAnyUnhealthy(this.#context, nowMs);
    this.#hasFull = this.#hasEjected = false;
    this.#lastResort = belowSoft.length = overSoft.length = 0;
    const end = blockEnd(memory.words, block);
    let from = block + 1;
    let hasSkippedNearer = false;
    if (isPinned) this.#listPinned(from, end);
    while (from < end && belowSoft.length === 0 && !this.#query.isPinned) {
      hasSkippedNearer = this.#hasFull || overSoft.length > 0;
      const to = groupEnd(memory.floats, from, end);
      this.#listGroup(from, to, belowSoft);
      from = to;
    }
    const list = belowSoft.length > 0 ? belowSoft : overSoft;
    if (list.length === 0) {
      result.isPanic ||= !this.#hasFull && (this.#lastResort !== 0 || this.#hasEjected);
      result.at = this.#lastResort;
      if (result.at !== 0) result.reason = "lastResort";
      else result.reason = this.#hasFull ? "allFull" : "noMachine";
      return;
    }
    const isCompared = list.hasUnusual && !result.isPanic;
    const isDryRun = this.#query.traits.isDryRun === true;
    const near = isCompared ? list.best(latencyFactor, this.#query) : list.leastLoaded(isDryRun);
    result.at = near.id;
    if (list === overSoft) result.reason = "overSoft";
    else result.reason = hasSkippedNearer ? "spill" : "nearest";
    if (isPinned || isDryRun) return;
    const mayWait = isCompared || (!result.isPanic && isBusy(health, near.record, near.load));
    const isPressed = mayWait && this.#overflow.begin(near, list, latencyFactor, this.#query);
    if (isPressed && this.#overflows(from, end, result)) result.reason = "overflow";
    else list.commit(near, nowMs);
  }

  /** Looks for a better candidate in the groups from `start` on, and then in other regions' clusters. */
  #overflows(start: number, end: number, result: PickResult): boolean {
    const { memory, latencyFactor } = this.#context;
    const farther = this.#farther;
    for (let from = start, groups = 0; from < end && groups < OVERFLOW_GROUPS_MAX;) {
      const to = groupEnd(memory.floats, from, end);
      farther.length = 0;
      this.#listGroup(from, to, farther);
      const far = this.#overflow.pick(farther, "machine", latencyFactor, this.#query);
      if (far !== null) {
        result.at = far.id;
        return true;
      }
      if (farther.length > 0) groups += 1;
      from = to;
    }
    result.region = this.#overflowToRegion(this.#context.otherRegions(), 0);
    return result.region !== null;
  }

  /** Skips the regions without spare capacity, in which a request could start a machine. */
  #overflowToRegion(regions: readonly RegionCandidate[], start: number): RegionCandidate | null {
    const farther = this.#farther;
    for (let from = start, groups = 0; groups < OVERFLOW_GROUPS_MAX; groups += 1) {
      from = this.#listRegions(regions, from, farther);
      if (farther.length === 0 || regions[from - 1]?.hasRoom !== true) break;
      const far = this.#overflow.pick(farther, "region", this.#context.latencyFactor, this.#query);
      if (far !== null) return regions[far.id] as RegionCandidate;
    }
    return null;
  }

  /** Lists the candidate that the filter admits, searching from its previous position. */
  #listPinned(from: number, end: number): void {
    const { words } = this.#context.memory;
    const { cells } = this.#context.cells;
    const hints = (this.#pinHints ??= new Int32Array(PIN_HINTS));
    const hint = this.#query.pinTag & (PIN_HINTS - 1);
    for (let step = 0; step < end - from; step += CANDIDATE.words) {
      const at = from + (((hints[hint] as number) + step) % (end - from));
      const cell = words[at + CANDIDATE.cell] as number;
      if (loadAcquire(cells, cell * 2 + 1) !== words[at + CANDIDATE.generation]) continue;
      if (this.#context.isExcluded(at, this.#query.excluded)) continue;
      hints[hint] = at - from;
      return this.#listGroup(at, at + CANDIDATE.words, this.#belowSoft);
    }
  }

  /** Adds a group's candidates to `list` or, if no nearer group has done so, to `#overSoft`. */
  #listGroup(from: number, to: number, list: Shortlist): void {
    const context = this.#context;
    const { excluded, isFiltered, isTunnel, nowMs } = this.#query;
    const { cells, health } = context;
    const { words, floats } = context.memory;
    const size = (to - from) / CANDIDATE.words;
    const isNearestOverSoft = this.#overSoft.length === 0;
    let at = size > SHORTLIST_MAX ? from + this.#random.below(size) * CANDIDATE.words : from;
    let overSoft = 0;
    for (let left = size; left > 0; left -= 1, at += CANDIDATE.words) {
      if (list.length === SHORTLIST_MAX || overSoft === OVER_SOFT_MAX) return;
      if (at === to) at = from;
      const cell = words[at + CANDIDATE.cell] as number;
      // Skip the service if it was disabled after this candidate list was built.
      const generation = words[at + CANDIDATE.generation] as number;
      if (loadAcquire(cells.cells, cell * 2 + 1) !== generation) continue;
      if ((excluded.length > 0 || isFiltered) && context.isExcluded(at, excluded)) continue;
      if (cells.isFull(cell, words[at + CANDIDATE.hard] as number)) {
        this.#hasFull = true;
        continue;
      }
      const weight = this.#mindsHealth ? health.weight(cell, generation, nowMs) : 1;
      this.#hasEjected ||= weight === 0;
      if (weight === 0) continue;
      if (this.#mindsHealth && isUnreachable(at, context, nowMs)) {
        this.#lastResort ||= at;
        continue;
      }
      const inFlight = cells.inFlight(cell);
      const isBelowSoft =
        inFlight < (words[at + CANDIDATE.soft] as number) && this.#hasTurn(weight);
      if (!isBelowSoft && (++overSoft > SHORTLIST_MAX || !isNearestOverSoft)) continue;
      const record = health.find(cell, generation) || health.create(cell, generation);
      const choice = (isBelowSoft ? list : this.#overSoft).add(at, record);
      choice.load = isTunnel ? inFlight : cells.awaiting(cell);
      if (!isTunnel && inFlight > 0 && cells.streams(cell) > 0) this.#addStreams(choice, cell);
      choice.rttMs = floats[at + CANDIDATE.rtt] as number;
      if (weight < 1 || record === 0) this.#drawTurn(choice, size);
    }
  }

  /** Adds a machine's streams to its load. The idle ones together weigh less than one request. */
  #addStreams(choice: Choice, cell: number): void {
    const { cells, health } = this.#context;
    const streams = cells.streams(cell);
    const active = Math.min(streams, activeStreams(health, choice.record, this.#query.nowMs));
    const idle = streams - active;
    choice.load += active + idle / (idle + 1);
  }

  /** Lists the next group of usable regions from index `from` on. Returns the index after the group. */
  #listRegions(regions: readonly RegionCandidate[], from: number, list: Shortlist): number {
    const { health } = this.#context;
    let first: RegionCandidate | undefined;
    let index = from;
    for (list.length = 0; index < regions.length && list.length < SHORTLIST_MAX; index += 1) {
      const region = regions[index] as RegionCandidate;
      if (first && (first.hasRoom !== region.hasRoom || !isEquallyNear(first.rttMs, region.rttMs)))
        break;
      if (!this.#hasTurn(health.weight(region.cell, region.generation, this.#query.nowMs)))
        continue;
      first ??= region;
      const choice = list.add(index, health.need(region));
      choice.load = Math.max(0, health.words[choice.record + HEALTH.regionLoad] as number);
      choice.load += activeStreams(health, choice.record, this.#query.nowMs);
      choice.rttMs = region.rttMs;
    }
    return index;
  }

  /** Returns true for a `weight` fraction of picks. */
  #hasTurn(weight: number): boolean {
    return weight === 1 || this.#random.next() < weight;
  }

  /** Makes a candidate win its share of ties, although it is always the least recently picked. */
  #drawTurn(choice: Choice, groupSize: number): void {
    const draw = this.#random.next() - 1 / Math.min(groupSize, SHORTLIST_MAX);
    choice.turn = draw * Number.MAX_VALUE;
  }
}

/** Returns whether two RTTs differ by at most 5 ms, which covers a region's zones, or by 10%. */
export function isEquallyNear(nearerMs: number, fartherMs: number): boolean {
  return fartherMs - nearerMs <= Math.max(5, nearerMs / 10);
}

/** Returns the offset after the last candidate that is as near as the one at `from`. */
function groupEnd(floats: Float32Array, from: number, end: number): number {
  const nearestMs = floats[from + CANDIDATE.rtt] as number;
  let low = 1;
  let high = (end - from) / CANDIDATE.words;
  while (low < high) {
    const middle = (low + high) >> 1;
    const rttMs = floats[from + middle * CANDIDATE.words + CANDIDATE.rtt] as number;
    if (isEquallyNear(nearestMs, rttMs)) low = middle + 1;
    else high = middle;
  }
  return from + low * CANDIDATE.words;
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

/** Number of farther groups that a pick considers for overflow. */
const OVERFLOW_GROUPS_MAX = 3;
/** After this many candidates at their soft limit, the rest of a group is assumed to be at it too. */
const OVER_SOFT_MAX = 64;
/** Must be a power of two. */
const PIN_HINTS = 2 ** 15;
