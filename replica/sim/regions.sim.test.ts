/**
 * Regions publish their apps to each other under faults in the regional and global clusters. After
 * healing, every edge must know every app's regions, and no region may store another region's
 * machines.
 */
import { expect, test } from "vitest";
import { NO_STEERING } from "#routing/pick/steering.ts";
import { roundsOf } from "#tests/support/rounds.ts";
import type { Candidate } from "#routing/types.ts";
import {
  eventuallyMembersAgree,
  eventuallyNothingIsMissing,
  eventuallyRowsAgree,
} from "./checkers.ts";
import type { SimCluster } from "./region-cluster-fixture.ts";
import { readTable, writeOf } from "./region-rows-fixture.ts";
import { APPS, CLAIMED, REGIONS, RegionsWorld, type EdgeHost } from "./regions-fixture.ts";

/** Set PATINA_REGIONS_SEEDS=500 for a long run. PATINA_REGIONS_FIRST=42 sets the first seed. */
const SEEDS = roundsOf("PATINA_REGIONS_SEEDS", { usual: 6, full: 60 });
const FIRST = roundsOf("PATINA_REGIONS_FIRST", { usual: 1, full: 1 });

test("after healing, edges know each app's regions, store only local machines, and pick no removed machine", () => {
  const marks = new Set<string>();
  const failed: string[] = [];
  for (let seed = FIRST; seed < FIRST + SEEDS; seed += 1) {
    const world = new RegionsWorld(seed);
    const found = run(world).slice(0, SHOWN_MAX);
    for (const mark of world.trace.marks) marks.add(mark);
    const repeat = `PATINA_REGIONS_FIRST=${seed} PATINA_REGIONS_SEEDS=1 npm test -- regions.sim`;
    if (found.length > 0) failed.push(`seed ${seed}:`, ...found, repeat);
  }
  expect(failed).toEqual([]);
  // One seed covers only some of the faults.
  if (SEEDS > 5) expect(FAULTS.filter((fault) => !marks.has(fault))).toEqual([]);
}, 3_600_000);

test("an edge that starts after the first edge has died permanently publishes its region's apps", () => {
  const world = new RegionsWorld(3);
  const { queue, edges, regions } = world;
  const [first, second, ...others] = edges as [EdgeHost, EdgeHost, ...EdgeHost[]];
  const publish = (id: string): void => {
    const machine = { app_id: APPS[0], node_id: "", region: first.region, state: "started" };
    const service = { protocol: "http", address: "198.51.100.1:80" };
    const writes = [writeOf("machines", [id], machine), writeOf("services", [id, "web"], service)];
    regions[0]?.replicas[0]?.write(writes);
  };
  world.start();
  queue.runUntil(20_000);
  first.crash();
  queue.runUntil(50_000);
  second.crash();
  second.start();
  queue.runUntil(65_000);
  publish("late");
  queue.runUntil(70_000);
  expect(startedIn(regions[0] as SimCluster, APPS[0])).toEqual(["late"]);
  expect(others.flatMap((edge) => wrongPlaces(world, edge, APPS[0]))).toEqual([]);
});

test("the same seed produces an identical run", () => {
  const hashes = [1, 2].map(() => {
    const world = new RegionsWorld(3);
    run(world);
    return world.trace.hash;
  });
  expect(hashes[0]).toBe(hashes[1]);
});

/** Runs a simulation to its end and returns the violations. */
function run(world: RegionsWorld): string[] {
  const { queue } = world;
  world.start();
  world.startFaults();
  queue.runUntil(world.faultsMs);
  world.heal();
  const healedMs = queue.nowMs;
  for (;;) {
    queue.runUntil(queue.nowMs + 1_000);
    const open = violations(world);
    if (open.length > 0 && queue.nowMs > healedMs + SETTLED_MAX_MS) return open;
    if (open.length > 0) continue;
    queue.runUntil(queue.nowMs + QUIET_MS);
    return [
      ...violations(world),
      ...[...world.regions, world.global].flatMap(({ broken }) => broken),
    ];
  }
}

function violations(world: RegionsWorld): string[] {
  const clusters = [...world.regions, world.global];
  const open = [eventuallyNothingIsMissing, eventuallyMembersAgree, eventuallyRowsAgree].flatMap(
    (checker) => clusters.flatMap((cluster) => checker(cluster)),
  );
  if (open.length > 0) return open;
  return [
    ...misplacedMachines(world),
    ...wrongNames(world),
    ...world.edges.flatMap((edge) => [
      ...APPS.flatMap((app) => wrongPlaces(world, edge, app)),
      ...[...APPS.map((app) => `${app}.test`), ...CLAIMED].flatMap((host) =>
        wrongPicks(world, edge, host),
      ),
    ]),
  ];
}

/** Reports machines that are stored in another region's database or in the global one. */
function misplacedMachines({ regions, global }: RegionsWorld): string[] {
  return [...regions, global].flatMap(({ replicas }, at) =>
    replicas.flatMap(({ address, store }) =>
      readTable(store, "machines")
        .filter(({ columns }) => columns["region"] !== REGIONS[at])
        .map(({ key }) => `${address} has machine ${key.join()}`),
    ),
  );
}

/** Reports hostnames in the global cluster that are missing or differ from the owning region's. */
function wrongNames({ regions, global }: RegionsWorld): string[] {
  const published = readTable(global.reference, "hostnames");
  const byRegion = regions.map(({ reference }) => readTable(reference, "hostnames"));
  const wrong = published.filter(({ key: [name], columns }) => {
    const owner = REGIONS.findIndex((region) => columns["node_id"] === `region/${region}`);
    const ours = byRegion[owner]?.find(({ key }) => key[0] === name);
    return ours?.columns["app_id"] !== columns["app_id"];
  });
  const missing = byRegion
    .flat()
    .filter(({ key }) => !published.some((one) => one.key[0] === key[0]));
  return [
    ...wrong.map(({ key, columns }) => `${key.join()} is published as ${JSON.stringify(columns)}`),
    ...missing.map(({ key }) => `${key.join()} is not published`),
  ];
}

/**
 * Compares an app's machines and regions in an edge's routing table with the regions' databases.
 */
function wrongPlaces({ regions }: RegionsWorld, edge: EdgeHost, app: string): string[] {
  const expected = regions.flatMap((cluster, at) => {
    const ids = startedIn(cluster, app);
    return REGIONS[at] === edge.region ? ids : ids.length > 0 ? [`region ${REGIONS[at]}`] : [];
  });
  const known = edge.process?.table
    .explain(`${app}.test`, 0)
    .candidates.map(({ candidate: { isRegion, region, machineId } }) =>
      isRegion ? `region ${region}` : machineId,
    );
  const [published, there] = [known ?? [], expected].map((ids) => ids.toSorted().join());
  return published === there
    ? []
    : [`${edge.name} has ${app} in [${published}], but it is in [${there}]`];
}

/** Checks every machine that a request could be routed to, by retrying as if each one failed. */
function wrongPicks({ regions, edges }: RegionsWorld, edge: EdgeHost, host: string): string[] {
  const found: string[] = [];
  for (const upstream of picksOf(edge, host, false)) {
    const { nodeId, isGateway, region } = upstream as Candidate;
    const gateway = isGateway ? edges.find(({ name }) => nodeId === `global/${name}`) : edge;
    const appId = gateway?.process?.table.appOf(host) ?? "";
    const machines = startedIn(regions[REGIONS.indexOf(region as "ams")] as SimCluster, appId);
    const picks = isGateway && gateway ? picksOf(gateway, host, true) : [upstream];
    // For a conflicting hostname, an edge routes by its own row and may pick a region that maps it
    // differently.
    if (picks.length === 0 && !CLAIMED.some((name) => name === host)) {
      found.push(`${edge.name} routes ${host} to ${nodeId}, which has no machine for it`);
    }
    for (const { machineId } of picks) {
      if (!machines.includes(machineId)) found.push(`${edge.name} picks ${machineId} for ${host}`);
    }
  }
  return found;
}

function picksOf({ process }: EdgeHost, host: string, isLocal: boolean) {
  const excluded: string[] = [];
  const request = { host, method: "GET", target: "/", isLocal, route: host, steering: NO_STEERING };
  const picked = [];
  for (let attempt = 0; attempt < PICKS_MAX; attempt += 1) {
    const pick = process?.router.pick({ ...request, attempt, excluded: [...excluded] });
    if (pick?.kind !== "upstream") break;
    picked.push(pick.upstream);
    excluded.push(pick.upstream.key);
  }
  return picked;
}

function startedIn({ reference }: SimCluster, app: string): string[] {
  return readTable(reference, "machines")
    .filter(({ columns }) => columns["app_id"] === app && columns["state"] === "started")
    .map(({ key }) => key.join());
}

const FAULTS = ["crash", "global partition", "global replica lost", "partition", "pause"];
/** Maximum number of violations to show per seed. */
const SHOWN_MAX = 10;
/** Time allowed after healing for every cluster to converge, plus a few rounds of publishing. */
const SETTLED_MAX_MS = 90_000;
/** Longer than the summary takes to notice that a published row is missing. */
const QUIET_MS = 12_000;
/** More than the total number of machines and gateways. */
const PICKS_MAX = 20;
