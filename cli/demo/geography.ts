/**
 * The demo's locations and the round-trip times between them.
 *
 * Only the emulated network uses these values, to delay packets and connections. Routing has to
 * measure the delays as it would in production. The model, which Corrosion's simulation also uses,
 * is RTT = 4 ms + 1 ms per 75 km of great-circle distance.
 */
import { distanceKm } from "#routing/pick/distance.ts";

/** A city with a region code. */
export interface Place {
  readonly region: string;
  readonly city: string;
  readonly latitude: number;
  readonly longitude: number;
}

export const PLACES = {
  ams: { region: "ams", city: "Amsterdam", latitude: 52.37, longitude: 4.9 },
  nrt: { region: "nrt", city: "Tokyo", latitude: 35.68, longitude: 139.69 },
  iad: { region: "iad", city: "Ashburn", latitude: 39.04, longitude: -77.49 },
  syd: { region: "syd", city: "Sydney", latitude: -33.87, longitude: 151.21 },
} as const satisfies Record<string, Place>;

/** Returns the round-trip time between two places in whole milliseconds, or 0 within a region. */
export function roundTripMs(from: Place, to: Place): number {
  return from.region === to.region ? 0 : Math.round(4 + distanceKm(from, to) / 75);
}
