/**
 * `patina regions`: lists the regions in the global cluster, takes them out of service or returns them
 * to it, and removes them.
 */
import { PatinaError } from "#base/errors.ts";
import { guardToId } from "#model/rows/route-guards.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { usageError } from "../../errors.ts";
import type { SqlValue } from "#replica/types.ts";
import { ownerOf } from "#routing/regions/global-rows.ts";
import { deleteNode, disposeOfObjects } from "../../enrollment/removed-objects.ts";
import { adminRequest } from "../admin.ts";
import { type ApiOptions, callApi, requireSuccess } from "../client/api-client.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { globalApiTarget, type GlobalOptions } from "../client/targets.ts";
import { formatListing } from "../../terminal/listing.ts";

interface Region {
  readonly region: string;
  readonly state: string;
  readonly gateways: number;
  /** Number of gateways that are up, but whose routing table may be out of date. */
  readonly gatewaysBehind: number;
  readonly gatewaysDown: number;
  readonly apps: number;
}

/** The part of a replica's status that shows which members are up. */
interface Membership {
  readonly actor: string;
  readonly members: readonly { readonly actor: string; readonly state: string }[];
}

/** Lists each region with its state and its numbers of gateways and apps. */
export async function list(options: GlobalOptions & { readonly json?: boolean }): Promise<void> {
  const regions = await readRegions(options);
  if (options.json === true) return printJson(regions);
  const rows = regions.map(({ region, state, gateways, gatewaysBehind, gatewaysDown, apps }) => [
    visibleText(region),
    visibleText(state),
    `${gateways} gateways` +
      (gatewaysBehind > 0 ? `, ${gatewaysBehind} behind` : "") +
      (gatewaysDown > 0 ? `, ${gatewaysDown} down` : ""),
    `${apps} apps`,
  ]);
  print(formatListing(rows));
  if (rows.length === 0)
    remark(
      "no region has announced itself yet; a region is listed once one of its edges has joined" +
        " the global cluster",
    );
  if (regions.some(({ state }) => state === UNKNOWN)) {
    remark(
      `state ${UNKNOWN} means that apps are listed in a region, but no edge has announced this` +
        " region; to remove it, run patina regions rm REGION",
    );
  }
}

/** Sets whether a region receives requests from other regions (`in`) or not (`out`). */
export async function set(
  region: string,
  state: "in" | "out",
  options: GlobalOptions,
): Promise<void> {
  const known = await query("SELECT region FROM patina_regions ORDER BY region", options);
  const name = findRegion(
    region,
    known.map(([one]) => String(one)),
  );
  const body = [["UPDATE patina_regions SET state = ? WHERE region = ?", [state, name]]];
  const target = globalApiTarget(options);
  await requireSuccess(await callApi(target, { method: "POST", path: "/v1/transactions", body }));
  print(`the region ${visibleText(name)} is now ${state === "in" ? "in" : "out of"} service`);
}

/** Deletes the global rows of a region whose edges are all down. It is safe to repeat after a failure. */
export async function remove(
  region: string,
  options: GlobalOptions & { readonly objects?: "delete" },
): Promise<void> {
  const name = findRegion(
    region,
    (await query(ALL_REGIONS, options)).map(([one]) => String(one)),
  );
  const api = globalApiTarget(options);
  const owner = ownerOf(name);
  const edges = await query([EDGES, [name]], options);
  const membership = (await adminRequest("Status", { ...options, global: true })) as Membership;
  const obstacle = removalObstacle(name, edges, membership);
  if (obstacle !== null) throw usageError(obstacle);
  for (const [id] of edges) await deleteNode(String(id), api);
  const guards = guardToId({ appId: "*", kind: "regions", id: name.toLowerCase() }, "");
  await deleteAll([DELETE_CAPACITY, [name]], api);
  await deleteAll([DELETE_APP_ROWS, [owner, guards]], api);
  if (options.objects === "delete") {
    const lines = await disposeOfObjects(owner, "delete", api);
    print(lines.filter((line) => !line.startsWith("machines")));
    await deleteAll([DELETE_APP_ROWS, [owner, "*"]], api);
  }
  for (const table of ["patina_gateways", "patina_regions"])
    await deleteAll([`DELETE FROM ${table} WHERE region = ?`, [name]], api);
  print(`the region ${visibleText(name)} has been removed`);
  const [[count] = []] = await query([COUNT_OBJECTS, [owner, owner]], options);
  if (Number(count) === 0) return;
  print(
    "Its apps and hostnames remain, and other regions still apply their access rules. To delete them," +
      " run this command with --objects delete.",
  );
}

function findRegion(region: string, known: readonly string[]): string {
  const name = known.find((one) => one.toLowerCase() === region.toLowerCase());
  if (name !== undefined) return name;
  const text = `unknown region ${visibleText(region)}; known regions: ${known.map(visibleText).join(", ")}`;
  throw usageError(text);
}

/** Returns why a region cannot be removed yet, or null. A running edge would publish it again. */
export function removalObstacle(
  region: string,
  edges: readonly (readonly SqlValue[])[],
  { actor, members }: Membership,
): string | null {
  const all = [{ actor, state: "alive" }, ...members];
  const [running, suspect] = ["alive", "suspect"].map((state) =>
    edges
      .filter(([, actorId]) => all.some((one) => one.actor === actorId && one.state === state))
      .map(([id]) => visibleText(String(id)))
      .join(", "),
  );
  const subject = `the region ${visibleText(region)}`;
  if (running)
    return `${subject} still has running edges: ${running}; stop them, and run this command on an edge of another region`;
  if (suspect)
    return `${subject} has edges that do not respond, but have not been declared down yet: ${suspect}; try again in a few minutes`;
  return null;
}

/** Repeats a statement until it deletes nothing, because a transaction has a size limit. */
async function deleteAll(statement: readonly [string, unknown], api: ApiOptions): Promise<void> {
  for (;;) {
    const call = { method: "POST", path: "/v1/transactions", body: [statement] } as const;
    const { results } = JSON.parse(await requireSuccess(await callApi(api, call))) as {
      results: readonly { rows_affected: number }[];
    };
    if (results[0]?.rows_affected === 0) return;
  }
}

async function readRegions(options: GlobalOptions): Promise<readonly Region[]> {
  const gateways = await query(GATEWAYS, options);
  const status = await callApi(globalApiTarget(options), { method: "GET", path: "/v1/status" });
  const membership = JSON.parse(await requireSuccess(status)) as Membership;
  const counts = JSON.stringify(await countApps(options));
  return (await query([REGIONS, [counts]], options)).map(([region, state, apps]) => ({
    region: String(region),
    state: String(state),
    ...countGateways(
      gateways.filter(([one]) => one === region),
      membership,
    ),
    apps: Number(apps),
  }));
}

/** Returns a `region` and its number of `apps` for each region that has capacity rows. */
async function countApps(options: GlobalOptions): Promise<readonly object[]> {
  const response = await callApi(globalApiTarget(options), { method: "GET", path: "/v1/regions" });
  return (JSON.parse(await requireSuccess(response)) as { regions: object[] }).regions;
}

/** Counts rows of `GATEWAYS`. An edge that has stopped or crashed keeps its row, so membership decides. */
export function countGateways(
  rows: readonly (readonly SqlValue[])[],
  { actor, members }: Membership,
): Pick<Region, "gateways" | "gatewaysBehind" | "gatewaysDown"> {
  const live = members.filter(({ state }) => state === "alive" || state === "suspect");
  const liveIds = new Set<SqlValue | undefined>([actor, ...live.map((member) => member.actor)]);
  // The membership of an edge without a row in `nodes` is unknown.
  const up = rows.filter(([, , actorId]) => actorId === null || liveIds.has(actorId));
  return {
    gateways: rows.length,
    gatewaysBehind: up.filter(([, state]) => state === "behind").length,
    gatewaysDown: rows.length - up.length,
  };
}

async function query(
  body: string | readonly [string, unknown],
  options: GlobalOptions,
): Promise<(readonly SqlValue[])[]> {
  const target = globalApiTarget(options);
  const answer = await callApi(target, { method: "POST", path: "/v1/queries", body });
  const lines = (await requireSuccess(answer)).split("\n").filter((line) => line !== "");
  const events = lines.map((line) => JSON.parse(line) as QueryEvent);
  return events.flatMap(({ row, error }) => {
    if (error !== undefined) throw new PatinaError("API_REFUSED", error);
    return row === undefined ? [] : [row[1]];
  });
}

/** One line of the response from `/v1/queries`. */
interface QueryEvent {
  readonly row?: readonly [number, readonly SqlValue[]];
  readonly error?: string;
}

/** State shown for a region that has rows in `patina_region_apps` but none in `patina_regions`. */
const UNKNOWN = "unknown";
/** Includes the regions of which only apps or hostnames remain. */
const ALL_REGIONS = `SELECT region FROM patina_regions UNION SELECT region FROM patina_region_apps
  UNION SELECT region FROM patina_gateways
  UNION SELECT substr(node_id, ${ownerOf("").length + 1})
    FROM (SELECT node_id FROM patina_apps UNION SELECT node_id FROM patina_hostnames)
    WHERE node_id GLOB '${ownerOf("*")}'`;
const EDGES = "SELECT id, lower(actor_id) FROM patina_nodes WHERE region = ? AND kind = 'edge'";
const DELETE_CAPACITY = `DELETE FROM patina_region_apps WHERE (app_id, region) IN
  (SELECT app_id, region FROM patina_region_apps WHERE region = ? LIMIT 5000)`;
const DELETE_APP_ROWS = `DELETE FROM patina_apps WHERE id IN
  (SELECT id FROM patina_apps WHERE node_id = ? AND id GLOB ? LIMIT 5000)`;
const COUNT_OBJECTS = `SELECT EXISTS (SELECT 1 FROM patina_apps WHERE node_id = ?)
  + EXISTS (SELECT 1 FROM patina_hostnames WHERE node_id = ?)`;
const GATEWAYS = `SELECT g.region, g.state, nullif(lower(n.actor_id), '')
  FROM patina_gateways g LEFT JOIN patina_nodes n ON n.id = g.node_id`;
const REGIONS = `SELECT region, coalesce(state, '${UNKNOWN}'), apps
  FROM (SELECT region, sum(apps) AS apps
    FROM (SELECT value ->> 'region' AS region, value ->> 'apps' AS apps FROM json_each(?)
      UNION ALL SELECT region, 0 FROM patina_regions)
    GROUP BY region) r
  LEFT JOIN patina_regions USING (region) ORDER BY region`;
