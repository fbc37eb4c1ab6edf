/**
 * A machine's shape is a string with everything that a write can only change urgently: the app, the
 * state, the names of the services, and the checks with their statuses. Writing a document that has the
 * stored shape therefore deletes no row and takes nothing out of service.
 */
import type Database from "better-sqlite3";
import { attributeRows } from "#model/rows/service-attributes.ts";
import { isCordonCheck } from "#model/rows/cordon.ts";
import { VERSION_ROW } from "#model/rows/machine-version.ts";
import { withNamesInFile } from "../schema/own-tables.ts";
import type { MachineDocument } from "./objects.ts";

export interface ShapePage {
  readonly shapes: readonly (readonly [machineId: string, shape: string])[];
  /** Position to pass for the next page, or null if this is the last page. */
  readonly next: bigint | null;
}

type Check = readonly [service: string, name: string, status: string];

export function shapeOf({ appId, state, version, services, checks }: MachineDocument): string {
  const rows = [...checks, ...attributeRows(services)].map(({ service, name, status }): Check => [
    service,
    name,
    status,
  ]);
  if (version !== undefined) rows.push([VERSION_ROW.service, VERSION_ROW.name, version]);
  return printShape([appId, state, services.map(({ name }) => name), rows]);
}

/** Returns the shapes of a node's machines. Pass 0 as `after` for the first page. */
export function readShapes(database: Database.Database, nodeId: string, after: bigint): ShapePage {
  const rows = database
    .prepare<[string, bigint], [bigint, string, string]>(withNamesInFile(database, PAGE))
    .raw()
    .all(nodeId, after);
  const shapes = rows.map(([, id, json]) => [id, printShape(JSON.parse(json) as Shape)] as const);
  return { shapes, next: rows[PAGE_ROWS - 1]?.[0] ?? null };
}

type Shape = readonly [appId: string, state: string, services: string[], checks: Check[]];

function printShape([appId, state, services, checks]: Shape): string {
  // A write never removes the cordon.
  const published = checks.filter(([service, name]) => !isCordonCheck({ service, name }));
  const statuses = published.map((check) => JSON.stringify(check));
  return JSON.stringify([appId, state, services.sort(), statuses.sort()]);
}

/** Number of machines per page, which occupies the store thread for a few milliseconds. */
const PAGE_ROWS = 500;
/** The casts are needed because SQL can store a blob in any of these columns, and JSON cannot. */
const PAGE = `SELECT m.rowid, m.id, json_array(CAST(m.app_id AS TEXT), CAST(m.state AS TEXT),
    json((SELECT json_group_array(CAST(name AS TEXT)) FROM patina_services WHERE machine_id = m.id)),
    json((SELECT json_group_array(json_array(CAST(service AS TEXT), CAST(name AS TEXT), CAST(status AS TEXT)))
      FROM patina_checks WHERE machine_id = m.id)))
  FROM patina_machines m WHERE m.node_id = ? AND m.rowid > ? ORDER BY m.rowid LIMIT ${PAGE_ROWS}`;
