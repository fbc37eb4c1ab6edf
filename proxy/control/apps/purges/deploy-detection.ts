/**
 * Decides whether a change of an app's machines is a deploy.
 *
 * With versions, a deploy is a change to the set of versions that receive traffic. A rolling deploy thus
 * counts twice. The second time matters most, because the old machines refill the cache until they stop.
 *
 * Without versions, a new machine may run new code or add capacity. It is a deploy when the oldest machines
 * of a service stop receiving traffic and newer ones remain. The last old machine is always the oldest, so
 * every deploy ends that way, whereas adding machines and removing them again does not.
 */

/** A machine that has a service and is not cordoned. */
export interface DeployedMachine {
  readonly id: string;
  /** The machine's version, or "". */
  readonly version: string;
  /** The time at which the machine was given this version. */
  readonly assignedAtMs: number;
  /** The names of its services, separated by commas. */
  readonly services: string;
  /** The addresses of its services, separated by commas. */
  readonly addresses: string;
  /** The machine is started and passes the health checks of a service. */
  readonly isServing: boolean;
}

export interface DeployState {
  /** The sorted versions that last received traffic. */
  readonly versions: readonly string[];
  /** The versions whose machines have been idle before, so that they can wake and stop without a purge. */
  readonly idleVersions: readonly string[];
  /** The machines without a version, or null if unknown. The oldest have the rank 0, and newer ones more. */
  readonly ranks: readonly (readonly [id: string, rank: number])[] | null;
}

export interface Observation {
  readonly machines: readonly DeployedMachine[];
  /** The machines at the previous observation, or none if this process has not made one. */
  readonly earlier: readonly DeployedMachine[];
  /** A request can start the app's stopped machines. */
  readonly hasAutostart: boolean;
}

/** `before` is null if the app's state is unknown. A deploy may then have been missed, so one is assumed. */
export function detectDeploy(
  before: DeployState | null,
  observation: Observation,
): { readonly state: DeployState; readonly isDeploy: boolean } {
  const known = before ?? NO_STATE;
  const earlierById = new Map(observation.earlier.map((machine) => [machine.id, machine]));
  const byVersion = compareVersions(known, observation);
  const byAge = compareAges(known, observation, earlierById);
  // A quick rollback leaves only a new timestamp.
  const isReassigned = observation.machines.some(({ id, version, assignedAtMs, isServing }) => {
    const earlier = earlierById.get(id);
    return isServing && earlier?.version === version && earlier.assignedAtMs !== assignedAtMs;
  });
  const { versions, idleVersions } = byVersion;
  return {
    state: { versions, idleVersions, ranks: byAge.ranks },
    isDeploy: byVersion.isDeploy || byAge.isDeploy || isReassigned,
  };
}

function compareVersions(before: DeployState, { machines, hasAutostart }: Observation) {
  const existing = new Set(machines.map(({ version }) => version));
  const serving = new Set(machines.flatMap(({ version, isServing }) => (isServing ? version : [])));
  const last = new Set(before.versions);
  // An idle version may have filled the cache since its last purge.
  const hasLostIdle = before.idleVersions.some((version) => !existing.has(version));
  // An app that scales to zero and back keeps its cache.
  const isKept = last.size > 0 && last.isSubsetOf(existing) && !hasLostIdle;
  if (serving.size === 0 && (isKept || existing.size === 0)) return { ...before, isDeploy: false };
  const current = serving.size > 0 ? serving : existing;
  const idle = new Set(before.idleVersions);
  const changed = current.symmetricDifference(last).difference(idle);
  const isNew = !current.isSubsetOf(last.union(idle));
  const stopped = last.difference(current).union(isNew ? new Set<string>() : idle);
  return {
    versions: [...current].toSorted(),
    idleVersions: hasAutostart ? [...stopped.intersection(existing)].toSorted() : [],
    isDeploy: hasLostIdle || changed.size > 0,
  };
}

function compareAges(
  before: DeployState,
  { machines, hasAutostart }: Observation,
  earlierById: ReadonlyMap<string, DeployedMachine>,
) {
  const known = new Map(before.ranks);
  const unversioned = machines.filter(({ version }) => version === "");
  // If the ages are unknown, all machines are equally old.
  const newRank =
    before.ranks === null
      ? 0
      : before.ranks.reduce((most, [, rank]) => Math.max(most, rank), 0) + 1;
  const rankOf = ({ id, addresses, isServing }: DeployedMachine): number => {
    const earlier = earlierById.get(id);
    // A machine that wakes can get a new address. One that moves while it serves has been replaced.
    const hasMoved = isServing && earlier?.isServing === true && earlier.addresses !== addresses;
    return hasMoved ? newRank : (known.get(id) ?? newRank);
  };
  const ranks: [string, number][] = [];
  let isDeploy = false;
  for (const group of Map.groupBy(unversioned, ({ services }) => services).values()) {
    const reachable = group.filter(({ isServing }) => isServing || hasAutostart);
    const oldest = reachable.reduce((least, one) => Math.min(least, rankOf(one)), Infinity);
    const shift = reachable.length === 0 ? 0 : oldest;
    isDeploy ||= shift > 0;
    for (const one of group) ranks.push([one.id, Math.max(0, rankOf(one) - shift)]);
  }
  return { ranks, isDeploy };
}

const NO_STATE: DeployState = { versions: [], idleVersions: [], ranks: null };
