/**
 * Selects a machine for requests whose choice of machine is restricted or biased by app settings, a
 * sticky session or headers from a trusted client.
 *
 * Each constraint is implemented as an ordinary load-balancing pass ("pick") over a filtered set of
 * candidates, so limits and health checks always apply. A preference is honoured only if it yields
 * a healthy machine with capacity. Required and forced constraints have no fallback.
 */
import type { CandidateFilter, PickSlot, PickTraits, TableReader } from "../table/table-reader.ts";
import type { Candidate } from "../types.ts";
import { FailingSessions, type SessionRequest } from "./failing-sessions.ts";

/**
 * The routing constraints of a request. Region names are lower case. An empty list, an empty string
 * or -1 means no constraint.
 */
export interface Steering {
  /** Regions that the app's settings allow. Nothing overrides this list or `excludedRegions`. */
  readonly requiredRegions: readonly string[];
  readonly excludedRegions: readonly string[];
  readonly forcedRegions: readonly string[];
  readonly forcedMachine: string;
  readonly avoidedMachine: string;
  /** Only machines of this version may be picked. A forced machine is exempt. */
  readonly version: string;
  readonly excludedVersions: readonly string[];
  /** Preferred regions, most preferred first. */
  readonly preferredRegions: readonly string[];
  readonly preferredMachine: string;
  /** Hash (`tagOf`) of a preferred machine's ID. */
  readonly machineTag: number;
  /**
   * Whether the request waits while that machine is at its hard limit, because no other knows its
   * session.
   */
  readonly waitsForTag: boolean;
  /** If set, replaces `version` and `excludedVersions` for the machine that `machineTag` names. */
  readonly tagVersions: VersionSet | null;
  /**
   * Hash (`tagOf`) of a session key. Every edge sends requests with the same hash to the same
   * machine.
   */
  readonly sessionTag: number;
}

/** The listed machine versions or, if `isExcluding` is set, all others. */
export interface VersionSet {
  readonly isExcluding: boolean;
  readonly versions: readonly string[];
}

export const NO_STEERING: Steering = {
  requiredRegions: [],
  excludedRegions: [],
  forcedRegions: [],
  forcedMachine: "",
  avoidedMachine: "",
  version: "",
  excludedVersions: [],
  preferredRegions: [],
  preferredMachine: "",
  machineTag: -1,
  waitsForTag: false,
  tagVersions: null,
  sessionTag: -1,
};

interface SteeredRequest extends PickTraits, Partial<SessionRequest> {
  /** The request's host, or an internal name that selects an app directly (see `appRouteOf`). */
  readonly route: string;
  readonly steering: Steering;
}

/** Picks candidates subject to `Steering` constraints. Each thread needs its own instance. */
export class SteeredPicker implements CandidateFilter {
  pinTag = -1;
  readonly #table: TableReader;
  readonly #sessions: FailingSessions;
  #request: SteeredRequest = { route: "", isLocal: false, steering: NO_STEERING };
  #excluded: readonly string[] = [];
  #nowMs = 0;
  /**
   * Filter for the current pick, together with `#region` and `#machine`. An empty `#region` matches
   * any region.
   */
  #goal: Goal = "any";
  #region = "";
  #machine = "";
  #hasMetMachine = false;
  #searchedRegions: readonly string[] | null = null;
  /** The last region that the current pass has checked, because neighboring candidates usually share it. */
  #lastRegion: string | null = null;
  #admitsLastRegion = false;
  /** Collects the candidates' regions while the first of many preferred regions is tried. */
  #seenRegions: Set<string> | null = null;
  /**
   * Best rendezvous score so far. `#scoreLimit` is the score of the last machine that could not
   * serve the session.
   */
  #score = 0;
  #scoreLimit = 0;

  constructor(table: TableReader) {
    this.#table = table;
    this.#sessions = new FailingSessions(table);
  }

  /** Like `TableReader.pick`, but applies the request's steering constraints. */
  pick(request: SteeredRequest, excluded: readonly string[], nowMs: number): Readonly<PickSlot> {
    const { route, steering } = request;
    if (steering === NO_STEERING) return this.#table.pick(route, excluded, nowMs, request);
    this.#request = request;
    this.#nowMs = nowMs;
    const slot = this.#pickSteered(excluded);
    const { candidate } = slot;
    if (candidate === null || steering.forcedMachine !== "" || !isPinned(steering)) return slot;
    const at = this.#table.health.find(candidate.cell, candidate.generation);
    if (!this.#sessions.isReleased(at, request, nowMs)) return slot;
    return this.#pickWorking([...excluded, candidate.key]) ?? this.#pickSteered(excluded);
  }

  /** Picks another machine for a released session. Returns null if the others fail too. */
  #pickWorking(excluded: string[]): Readonly<PickSlot> | null {
    for (let choice = 0; choice < SESSION_CHOICES; choice += 1) {
      const slot = this.#pickSteered(excluded);
      if (!isHealthy(slot)) break;
      const { cell, generation, key } = slot.candidate as Candidate;
      const at = this.#table.health.find(cell, generation);
      if (!this.#sessions.isFailing(at, this.#nowMs)) return slot;
      excluded.push(key);
    }
    return null;
  }

  #pickSteered(excluded: readonly string[]): Readonly<PickSlot> {
    const { steering } = this.#request;
    this.#excluded = excluded;
    this.#region = "";
    this.#machine = steering.forcedMachine || steering.preferredMachine;
    this.#hasMetMachine = false;
    if (this.#machine !== "" || steering.machineTag >= 0) {
      const slot = this.#pickFor(this.#machine === "" ? "tag" : "machine");
      if (isHealthy(slot) || (steering.forcedMachine !== "" && this.#hasMetMachine)) return slot;
      if (steering.waitsForTag && this.#machine === "" && slot.reason === "allFull") return slot;
    }
    let regions = steering.preferredRegions;
    if (regions.length > FEW_REGIONS) {
      // A pass that finds nothing sees every candidate, so the regions without one need no pass.
      const seen = (this.#seenRegions = new Set<string>());
      const slot = this.#pickIn(regions[0] as string);
      this.#seenRegions = null;
      if (isHealthy(slot)) return slot;
      regions = regions.filter((region, at) => at > 0 && seen.has(region));
    }
    for (let at = 0; at < regions.length && at <= FEW_REGIONS; at += 1) {
      const region = at < FEW_REGIONS ? regions[at] : this.#firstHealthy(regions.slice(at));
      const slot = region === undefined ? null : this.#pickIn(region);
      if (slot !== null && isHealthy(slot)) return slot;
    }
    return this.#pickIn("");
  }

  admits({ region, machineId, isRegion, version = "" }: Candidate): boolean {
    const { steering } = this.#request;
    if (region !== this.#lastRegion) {
      this.#lastRegion = region;
      this.#admitsLastRegion = this.#admitsRegion(region.toLowerCase());
    }
    if (!this.#admitsLastRegion || machineId === steering.avoidedMachine) return false;
    // The edge in another region checks the versions of its own machines.
    if (!isRegion && steering.forcedMachine === "" && !this.#admitsVersion(version)) return false;
    switch (this.#goal) {
      case "any":
        return true;
      case "other-region":
        return isRegion;
      case "tag":
        return tagOf(machineId) === steering.machineTag;
      case "machine":
        this.#hasMetMachine ||= machineId === this.#machine;
        return machineId === this.#machine;
      case "scores":
        if (!isRegion) this.#rank(machineId);
        return false;
    }
  }

  #admitsRegion(region: string): boolean {
    this.#seenRegions?.add(region);
    if (this.#region !== "" && region !== this.#region) return false;
    if (this.#searchedRegions !== null && !hasRegion(this.#searchedRegions, region)) return false;
    return regionRefusal(this.#request.steering, region) === null;
  }

  #admitsVersion(version: string): boolean {
    const { steering } = this.#request;
    const set = this.#goal === "tag" ? steering.tagVersions : null;
    if (set === null) return admitsVersion(steering, version);
    return set.versions.includes(version) !== set.isExcluding;
  }

  /** Finds the first region with a healthy candidate by bisection, because each pass scans all candidates. */
  #firstHealthy(regions: readonly string[]): string | undefined {
    if (!this.#hasHealthyIn(regions)) return undefined;
    let rest = regions;
    while (rest.length > 1) {
      const half = rest.slice(0, rest.length >> 1);
      rest = this.#hasHealthyIn(half) ? half : rest.slice(half.length);
    }
    return rest[0];
  }

  #hasHealthyIn(regions: readonly string[]): boolean {
    this.#region = "";
    this.#searchedRegions = regions;
    const isForced = this.#request.steering.forcedMachine !== "";
    const slot = this.#pickFor(isForced ? "other-region" : "any");
    this.#searchedRegions = null;
    return isHealthy(slot);
  }

  #pickIn(region: string): Readonly<PickSlot> {
    const { forcedMachine, sessionTag } = this.#request.steering;
    this.#region = region;
    // A forced machine that is not in this routing table may be in another region's cluster.
    if (forcedMachine !== "") return this.#pickFor("other-region");
    this.#scoreLimit = TAG_MAX + 1;
    for (let choice = 0; sessionTag >= 0 && choice < SESSION_CHOICES; choice += 1) {
      this.#score = -1;
      this.#pickFor("scores");
      if (this.#score < 0) break;
      const slot = this.#pickFor("machine");
      if (isHealthy(slot)) return slot;
      this.#scoreLimit = this.#score;
    }
    return this.#pickFor("any");
  }

  /**
   * Scores a machine with rendezvous hashing, so that adding or removing a machine moves only that
   * machine's sessions.
   */
  #rank(machineId: string): void {
    const score = tagOf(machineId, this.#request.steering.sessionTag);
    if (score <= this.#score || score >= this.#scoreLimit) return;
    this.#score = score;
    this.#machine = machineId;
  }

  #pickFor(goal: Goal): Readonly<PickSlot> {
    const { route, steering } = this.#request;
    if (goal === "machine") this.pinTag = tagOf(this.#machine);
    else this.pinTag = goal === "tag" ? steering.machineTag : -1;
    this.#goal = goal;
    this.#lastRegion = null;
    return this.#table.pick(route, this.#excluded, this.#nowMs, this.#request, this);
  }
}

/**
 * The kind of candidate that the filter accepts. `scores` accepts none, and only scores every
 * machine.
 */
type Goal = "any" | "machine" | "tag" | "scores" | "other-region";

/**
 * Returns which of the request's region lists rules out a region, or null if the region is allowed.
 */
export function regionRefusal(
  steering: Steering,
  region: string,
): "excluded" | "required" | "forced" | null {
  const { excludedRegions, requiredRegions, forcedRegions } = steering;
  if (hasRegion(excludedRegions, region)) return "excluded";
  if (requiredRegions.length > 0 && !hasRegion(requiredRegions, region)) return "required";
  return forcedRegions.length > 0 && !hasRegion(forcedRegions, region) ? "forced" : null;
}

/**
 * Hashes a string to 30 bits with FNV-1a and a final mixing step. The result is stored in client
 * cookies and must be identical in all Patina versions, because a change would move every session.
 */
export function tagOf(text: string, seed = 0): number {
  let hash = 0x811c_9dc5 ^ seed;
  for (let at = 0; at < text.length; at += 1)
    hash = Math.imul(hash ^ text.charCodeAt(at), 0x0100_0193);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85eb_ca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2_ae35);
  return (hash ^ (hash >>> 16)) & TAG_MAX;
}

/** Returns whether the request names a machine or belongs to a session. */
export function isPinned(steering: Steering): boolean {
  const { machineTag, sessionTag, forcedMachine, preferredMachine } = steering;
  return machineTag >= 0 || sessionTag >= 0 || forcedMachine !== "" || preferredMachine !== "";
}

/** Returns whether the request is pinned, or prefers or avoids a machine or a region. */
export function isSteered(steering: Steering): boolean {
  const { avoidedMachine, forcedRegions, preferredRegions } = steering;
  const hasRegions = forcedRegions.length > 0 || preferredRegions.length > 0;
  return isPinned(steering) || avoidedMachine !== "" || hasRegions;
}

export function admitsVersion(
  steering: Pick<Steering, "version" | "excludedVersions">,
  version: string,
): boolean {
  if (steering.version !== "") return version === steering.version;
  return !steering.excludedVersions.includes(version);
}

/** Runs for every candidate, so a long list is looked up in a set. */
function hasRegion(regions: readonly string[], region: string): boolean {
  if (regions.length <= FEW_REGIONS) return regions.includes(region);
  return REGION_SETS.getOrInsertComputed(regions, setOf).has(region);
}

function setOf(regions: readonly string[]): ReadonlySet<string> {
  return new Set(regions);
}

function isHealthy({ candidate, reason }: PickSlot): boolean {
  return candidate !== null && reason !== "lastResort";
}

const TAG_MAX = 0x3fff_ffff;
/** A list of up to this many regions is searched one by one. */
const FEW_REGIONS = 4;
const REGION_SETS = new WeakMap<readonly string[], ReadonlySet<string>>();
/**
 * Number of machines to try for a session before falling back to any machine. Each try costs two
 * scans of the candidates.
 */
const SESSION_CHOICES = 3;
