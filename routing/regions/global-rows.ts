/**
 * Translates the global cluster's rows about other regions into ordinary routing table rows. The
 * global cluster links the edges of all regions, and a gateway is an edge that accepts requests
 * from other regions.
 *
 * | Global row           | Representation in the routing table                                    |
 * |----------------------|------------------------------------------------------------------------|
 * | `patina_region_apps` | an entry in the app's list of regions                                  |
 * | `patina_gateways`    | a machine of the pseudo-app `gateways/REGION` or `behind/REGION`       |
 * | `patina_regions`     | hostnames for those apps, or for an empty app if the region is out     |
 * | `nodes`              | the host `global/ID`, with the edge's actor ID in the global cluster   |
 * | `apps`, `hostnames`  | unchanged, plus another region's guard or a copy of its block list     |
 *
 * A gateway is therefore picked like any machine, using distance and connect backoff. No request
 * can use these internal hostnames, because they contain a slash.
 */
import { BLOCK_LIST_ROWS, PLATFORM_BLOCK_LIST_ROWS } from "#model/rows/block-list.ts";
import { GATEWAY_PROTOCOL } from "#model/rows/http-protocols.ts";
import type { RowChange } from "#replica/types.ts";
import { OWNING_REGION, regionGuardKey, regionGuardRow } from "./region-guards.ts";

/**
 * An app's capacity in a region: `none` (no machines), `full` (all machines at their soft limit) or
 * `some` (spare capacity).
 */
export const ROOM = { none: 0, full: 1, some: 2 } as const;
export type Room = (typeof ROOM)[keyof typeof ROOM];

/** Name of the SQL table that lists which regions run each app. */
export const REGION_APPS = "patina_region_apps";

/**
 * The SQL tables of the global (cross-region) cluster that routing reads, each with its primary key
 * columns.
 */
export const GLOBAL_TABLES: Readonly<Record<string, readonly string[]>> = {
  nodes: ["id"],
  apps: ["id"],
  hostnames: ["hostname"],
  patina_region_apps: ["app_id", "region"],
  patina_gateways: ["node_id"],
  patina_regions: ["region"],
};

/**
 * Returns the internal hostname, which is also the app ID, that routes to a region's gateways (the
 * edges that accept requests from other regions).
 */
export function gatewaysOf(region: string): string {
  return `${GATEWAYS}${region.toLowerCase()}`;
}

/**
 * Returns the internal hostname that routes to those gateways (entry points) of a region whose
 * routing table may be out of date.
 */
export function gatewaysBehindOf(region: string): string {
  return `${BEHIND}${region.toLowerCase()}`;
}

/**
 * Returns the machine ID that represents an edge as a gateway, which accepts requests from other
 * regions.
 */
export function gatewayOf(nodeId: string): string {
  return `gateway/${nodeId}`;
}

/**
 * Returns the node ID that represents an edge's membership in the global (cross-region) cluster.
 */
export function globalNodeOf(nodeId: string): string {
  return `${GLOBAL_NODES}${nodeId}`;
}

/** Returns whether a node ID was created by `globalNodeOf`. */
export function isGlobalNode(id: string): boolean {
  return id.startsWith(GLOBAL_NODES);
}

/**
 * Returns the owner ID under which a region publishes its apps and hostnames, instead of a host's
 * node ID.
 */
export function ownerOf(region: string): string {
  return `region/${region}`;
}

/** Returns whether an app ID names an internal app whose machines are a region's gateways. */
export function isGatewayApp(appId: string): boolean {
  return appId.startsWith(GATEWAYS) || appId.startsWith(BEHIND);
}

/**
 * Translates a change from the global (cross-region) cluster into routing table rows. App and
 * region rows about the edge's own region are dropped, because its machines are routed directly.
 */
export function tableRowsOf(change: RowChange, ownRegion: string): readonly RowChange[] {
  const { table, key, row } = change;
  const isOwn = (region: string): boolean => region.toLowerCase() === ownRegion.toLowerCase();
  switch (table) {
    case "nodes": {
      const id = globalNodeOf(String(key[0] ?? ""));
      return [{ ...change, key: [id], row: row && { ...row, id } }];
    }
    case "apps":
      return [change, ...protectionRows(change, ownRegion)];
    case REGION_APPS:
      return isOwn(String(key[1] ?? "")) ? [] : [change];
    case "patina_gateways":
      // Keep the own region's gateways too. Their state is used to choose the edge that publishes
      // the region's summary.
      return gatewayRows(change);
    case "patina_regions": {
      const region = String(key[0] ?? "");
      return isOwn(region) ? [] : regionRows(change, region);
    }
    default:
      return [change];
  }
}

/** Returns the rows by which another region's row of `apps` applies although this region has its own. */
function protectionRows(change: RowChange, ownRegion: string): readonly RowChange[] {
  const row = change.row?.["node_id"] === ownerOf(ownRegion) ? null : change.row;
  const id = PLATFORM_BLOCK_LIST_ROWS[BLOCK_LIST_ROWS.indexOf(String(change.key[0]))];
  if (id !== undefined) return [{ ...change, key: [id], row: row && { ...row, id } }];
  const key = regionGuardKey(change, OWNING_REGION);
  return key === null ? [] : [{ ...change, key, row: regionGuardRow(key, row) }];
}

function regionRows(change: RowChange, region: string): readonly RowChange[] {
  const { row } = change;
  const isOut = row?.["state"] === "out";
  return [gatewaysOf(region), gatewaysBehindOf(region)].map((hostname) => ({
    ...change,
    table: "hostnames",
    key: [hostname],
    row: row && { hostname, app_id: isOut ? OUT : hostname, service: null },
  }));
}

function gatewayRows(change: RowChange): readonly RowChange[] {
  const [id = ""] = change.key.map(String);
  const { row } = change;
  const region = String(row?.["region"] ?? "");
  const app_id = row?.["state"] === "behind" ? gatewaysBehindOf(region) : gatewaysOf(region);
  const machineId = gatewayOf(id);
  const machine = { id: machineId, app_id, node_id: globalNodeOf(id), region, state: "started" };
  const address = String(row?.["address"] ?? "");
  const service = { ...NO_LIMITS, machine_id: machineId, name: "gateway", address };
  return [
    { ...change, table: "machines", key: [machineId], row: row && machine },
    {
      ...change,
      table: "services",
      key: [machineId, "gateway"],
      row: row && { ...service, protocol: GATEWAY_PROTOCOL },
    },
  ];
}

const GLOBAL_NODES = "global/";
const GATEWAYS = "gateways/";
const BEHIND = "behind/";
/** An app without machines. */
const OUT = `${GATEWAYS}/out`;
const NO_LIMITS = { soft_limit: 0n, hard_limit: 0n };
