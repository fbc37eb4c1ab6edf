/**
 * Approximate locations of common region names, for the dashboard's map. They are used only for a
 * region in which no host sets `replica.latitude` and `replica.longitude`, and do not affect routing.
 */
import type { Coordinates } from "#routing/types.ts";

/** Looks up a lower-case name. A numbered site or zone, such as `fra1`, is located at its airport. */
export function locateRegion(region: string): Coordinates | null {
  const airport = /^([a-z]{3})-?\d+[a-z]?$/.exec(region)?.[1];
  return LOCATIONS.get(region) ?? LOCATIONS.get(airport ?? "") ?? null;
}

/** Each entry has a latitude, a longitude, and the airport codes and cloud regions at that place. */
const PLACES: readonly (readonly [number, number, string])[] = [
  [52.3, 4.8, "ams europe-west4 westeurope"],
  [59.6, 17.9, "arn sto eu-north-1"],
  [33.6, -84.4, "atl"],
  [-37, 174.8, "akl"],
  [13.7, 100.7, "bkk"],
  [13.2, 77.7, "blr"],
  [4.7, -74.1, "bog"],
  [19.1, 72.9, "bom ap-south-1 asia-south1"],
  [42.4, -71, "bos"],
  [50.9, 4.5, "bru europe-west1"],
  [49, 2.5, "cdg par eu-west-3 europe-west9"],
  [-6.1, 106.7, "cgk ap-southeast-3"],
  [40, -82.9, "cmh us-east-2"],
  [55.6, 12.7, "cph"],
  [-34, 18.6, "cpt af-south-1"],
  [28.6, 77.1, "del"],
  [39.9, -104.7, "den"],
  [32.9, -97, "dfw dal"],
  [53.4, -6.3, "dub eu-west-1 northeurope"],
  [25.3, 55.4, "dxb me-central-1"],
  [40.7, -74.2, "ewr jfk lga nyc"],
  [-34.8, -58.5, "eze"],
  [50, 8.6, "fra eu-central-1 europe-west3"],
  [50.5, 12.4, "fsn"],
  [20.5, -103.3, "gdl"],
  [-22.8, -43.3, "gig"],
  [-23.4, -46.5, "gru sao sa-east-1 southamerica-east1"],
  [60.3, 25, "hel europe-north1"],
  [22.3, 113.9, "hkg ap-east-1 asia-east2"],
  [39, -77.5, "iad ash us-east-1 us-east4 eastus"],
  [37.5, 126.4, "icn sel ap-northeast-2"],
  [41.3, 28.7, "ist"],
  [-26.1, 28.2, "jnb"],
  [34.4, 135.2, "kix osa ap-northeast-3"],
  [33.9, -118.4, "lax us-west2"],
  [51.5, -0.5, "lhr lon eu-west-2 europe-west2 uksouth"],
  [38.8, -9.1, "lis"],
  [6.6, 3.3, "los"],
  [13, 80.2, "maa"],
  [40.5, -3.6, "mad"],
  [-37.7, 144.8, "mel"],
  [19.4, -99.1, "mex"],
  [25.8, -80.3, "mia"],
  [45.6, 8.7, "mxp mil eu-south-1"],
  [49.5, 11.1, "nbg nue"],
  [-1.3, 36.9, "nbo"],
  [35.8, 140.4, "nrt hnd tyo ap-northeast-1 asia-northeast1 japaneast"],
  [41.3, -95.9, "oma us-central1"],
  [42, -87.9, "ord chi"],
  [60.2, 11.1, "osl"],
  [44.6, 26.1, "otp"],
  [45.6, -122.6, "pdx us-west-2 us-west1"],
  [33.4, -112, "phx"],
  [20.6, -100.2, "qro"],
  [-33.4, -70.8, "scl"],
  [47.4, -122.3, "sea"],
  [1.4, 104, "sin sgp ap-southeast-1 asia-southeast1 southeastasia"],
  [37.4, -121.9, "sjc sfo us-west-1 westus"],
  [-33.9, 151.2, "syd ap-southeast-2 australia-southeast1 australiaeast"],
  [32, 34.9, "tlv"],
  [25.1, 121.2, "tpe asia-east1"],
  [48.1, 16.6, "vie"],
  [52.2, 21, "waw"],
  [45.5, -73.7, "yul ca-central-1"],
  [49.2, -123.2, "yvr"],
  [43.7, -79.6, "yyz tor"],
  [47.5, 8.5, "zrh"],
];

const LOCATIONS: ReadonlyMap<string, Coordinates> = new Map(
  PLACES.flatMap(([latitude, longitude, names]) =>
    names.split(" ").map((name) => [name, { latitude, longitude }] as const),
  ),
);
