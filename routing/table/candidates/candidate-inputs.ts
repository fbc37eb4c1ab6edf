/**
 * Records the inputs other than rows that the lists of candidate upstreams depend on: the Patina
 * build, the edge's location and the edge's own addresses. They are stored as JSON in routing table
 * memory, so that a process that loads a saved table can determine which candidates to rebuild.
 */
import type { OwnAddresses, EdgeLocation } from "../../types.ts";
import type { Names } from "../memory/names.ts";
import { ROOT, type TableMemory } from "../memory/table-memory.ts";
import type { HostAddress } from "./host-addresses.ts";

export interface CandidateInputs {
  /**
   * Identifies the Patina build. Another build may derive different candidates from the same rows.
   */
  readonly build: string;
  readonly standpoint: EdgeLocation;
  readonly own: OwnAddresses;
  /** See `RoutingTableOptions`. Absent if it is false. */
  readonly isRegional?: boolean;
  /** The hosts whose addresses have excluded a service. Absent if there are none. */
  readonly hosts?: readonly HostAddress[];
}

/** Reads the stored inputs. Returns null for a new table. */
export function readCandidateInputs({ words }: TableMemory, names: Names): CandidateInputs | null {
  const text = names.text(words[ROOT.madeFor] as number);
  if (text === "") return null;
  const {
    listeners,
    hostAddresses,
    bridges = [],
    ...by
  } = JSON.parse(text) as WrittenOwn & CandidateInputs;
  return { ...by, own: { listeners, hostAddresses: new Set(hostAddresses), bridges } };
}

/** Stores the inputs in table memory, replacing the previous ones. */
export function writeCandidateInputs(
  { words }: TableMemory,
  names: Names,
  { own, ...by }: CandidateInputs,
): void {
  const before = words[ROOT.madeFor] as number;
  words[ROOT.madeFor] = names.intern(JSON.stringify({ ...by, ...writtenOwn(own) }));
  names.release(before);
}

/** Returns whether two sets of listeners, interface addresses and bridges are equal. */
export function isSameOwn(one: OwnAddresses, other: OwnAddresses): boolean {
  return JSON.stringify(writtenOwn(one)) === JSON.stringify(writtenOwn(other));
}

/** Returns whether two locations have the same region and coordinates. */
export function isSameStandpoint(one: EdgeLocation, other: EdgeLocation): boolean {
  const [here, there] = [one.coordinates, other.coordinates];
  return (
    one.region === other.region &&
    here?.latitude === there?.latitude &&
    here?.longitude === there?.longitude
  );
}

type WrittenOwn = Omit<OwnAddresses, "hostAddresses"> & {
  readonly hostAddresses: readonly string[];
};

function writtenOwn({ listeners, hostAddresses, bridges = [] }: OwnAddresses): WrittenOwn {
  return {
    listeners,
    hostAddresses: [...hostAddresses].toSorted(),
    ...(bridges.length > 0 && { bridges }),
  };
}
