/** Generates the databases of three regions and of their global cluster, without running a host. */
import { randomBytes, X509Certificate } from "node:crypto";
import { printRecord } from "#proxy/certificates/records.ts";
import { makeCustomCertificate } from "#proxy/testing/custom-certificates.ts";
import type { FullChangeset } from "#replica/types.ts";
import { ownerOf, REGION_APPS } from "#routing/regions/global-rows.ts";
import { actorOf, insertOf, type Row } from "../new-edge/platform.ts";

export const REGIONS = ["ams", "iad", "syd"] as const;
export type Region = (typeof REGIONS)[number];

export interface Platform {
  /** Number of apps in each region. */
  readonly apps: number;
  readonly machinePort: number;
  /** The record of every stored certificate. */
  readonly record: string;
}

/** Every app has the hostname `ID.test`. */
export function appOf(region: Region, index: number): string {
  return `${region}-${String(index).padStart(7, "0")}`;
}

/** Yields a region's apps, each with a setting, a hostname, a certificate and a machine. */
export function regionalData(
  region: Region,
  { apps, machinePort, record }: Platform,
): Iterable<FullChangeset> {
  return versionsOf(region, apps, (app, index) => {
    const node_id = `host-${index % HOST_NAMES}`;
    const service = { node_id, address: `127.0.0.1:${machinePort}`, protocol: "http" };
    return [
      ...nameRows(app, node_id),
      certificateRow(app, record),
      { table: "machines", key: [app], values: { app_id: app, node_id, region, state: "started" } },
      { table: "services", key: [app, "web"], values: service },
    ];
  });
}

/** Yields the global rows. Those of the first region's apps are omitted, so that its edge publishes them. */
export function* globalData({ apps, record }: Platform): Iterable<FullChangeset> {
  for (const region of REGIONS) {
    yield* versionsOf(region, apps, (app) => {
      if (region === REGIONS[0]) return [certificateRow(app, record)];
      const capacity = { table: REGION_APPS, key: [app, region], values: { room: 2n } };
      return [certificateRow(app, record), ...nameRows(app, ownerOf(region)), capacity];
    });
  }
}

function* versionsOf(region: Region, apps: number, rowsOf: (app: string, index: number) => Row[]) {
  const actorId = actorOf(REGIONS.indexOf(region));
  for (let index = 0; index < apps; index += 1)
    yield insertOf(actorId, index + 1, rowsOf(appOf(region, index), index));
}

function nameRows(app: string, node_id: string): Row[] {
  const settings = JSON.stringify({ response_headers: { "x-app": app } });
  return [
    { table: "apps", key: [app], values: { settings, node_id } },
    { table: "hostnames", key: [`${app}.test`], values: { app_id: app, node_id } },
  ];
}

function certificateRow(app: string, record: string): Row {
  return {
    table: "patina_certificates",
    key: [`${app}.test`, "uploaded"],
    values: { record },
  };
}

const HOST_NAMES = 2_000;
const { pem } = await makeCustomCertificate({ subject: "CN=leaf", names: ["leaf.test"] });
/** No handshake uses the certificates, so all are copies of one, with a key of a realistic length. */
export const RECORD = printRecord(Date.now(), {
  leaf: new X509Certificate(pem).raw.toString("base64"),
  chain: null,
  key: randomBytes(200).toString("base64"),
  notBeforeMs: Date.now(),
  notAfterMs: Date.now() + 90 * 86_400_000,
});
