/**
 * Defines the fleet: its regions, its hosts, and where each app runs.
 *
 * Apps are numbered by popularity, and have two machines each. Half of the apps have both in one region,
 * on different hosts. The others have one in each of two regions, so they fail over between regions.
 */
import type { HostName } from "#tests/network/lab/host.ts";

export const REGIONS = ["ams", "iad", "sin"] as const;
export type Region = (typeof REGIONS)[number];

export interface Placement {
  readonly app: number;
  readonly region: Region;
  readonly host: HostName;
}

export interface Machine extends Placement {
  /** A machine that replaces another gets a new ID and a new port. */
  readonly id: string;
  readonly port: number;
}

export const HOSTS = REGIONS.flatMap((region): HostName[] => [
  edgeOf(region),
  `${region}-worker1`,
  `${region}-worker2`,
]);

/** Health check of every machine in every stack. The values are Patina's defaults. */
export const CHECK = { path: "/healthz", interval: "10s", timeout: "2s", failures: 3 } as const;

/** Time that a healthy machine takes for a request, so that some requests are in flight during a fault. */
export const MACHINE_TIME_MS = 20;
/** Time that a slow machine takes for a request or a health check. It still passes the check. */
export const SLOW_MACHINE_TIME_MS = 1_000;

export function edgeOf(region: Region): HostName {
  return `${region}-edge1`;
}

export function roundTripMs(one: Region, other: Region): number {
  return ROUND_TRIPS_MS[one][other];
}

/** Returns the positions of an app's machines. The first is in the app's home region. */
export function placementsOf(app: number): Placement[] {
  const home = REGIONS[app % 3]!;
  const next = REGIONS[(app + 1) % 3]!;
  const isInOneRegion = Math.floor(app / 3) % 2 === 0;
  const second = isInOneRegion ? home : next;
  return [
    { app, region: home, host: `${home}-worker1` },
    { app, region: second, host: `${second}-worker2` },
  ];
}

/** Returns the regions that run an app, nearest first. */
export function regionsOf(app: number, from: Region): Region[] {
  const regions = new Set(placementsOf(app).map(({ region }) => region));
  return [...regions].toSorted((one, other) => roundTripMs(from, one) - roundTripMs(from, other));
}

/** Returns the numbers from 0 to `count - 1`. */
export function range(count: number): number[] {
  return Array.from({ length: count }, (_, index) => index);
}

const ROUND_TRIPS_MS = {
  ams: { ams: 0, iad: 80, sin: 160 },
  iad: { ams: 80, iad: 0, sin: 220 },
  sin: { ams: 160, iad: 220, sin: 0 },
} as const;
