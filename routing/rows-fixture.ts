/** Builds change stream rows for test machines and apps. */
import type { ChangeStreamEvent } from "#replica/types.ts";
import type { RowChange } from "./types.ts";

export interface MachineFacts {
  readonly app?: string;
  readonly node?: string;
  readonly region?: string;
  readonly state?: string;
  readonly ip?: string;
  readonly port?: number;
  readonly protocol?: string;
  readonly soft?: number;
  readonly hard?: number;
}

/**
 * Returns the rows of a machine with one service. Without `node`, its distance is estimated from
 * its region and connects do not change it.
 */
export function machineRows(id: string, facts: MachineFacts = {}): RowChange[] {
  const { app = "a", region = "ams", state = "started", port = 80, protocol = "http" } = facts;
  const limits = { soft_limit: facts.soft ?? 0, hard_limit: facts.hard ?? 0 };
  const address = `${facts.ip ?? "127.0.0.1"}:${port}`;
  const service = { machine_id: id, name: "web", address, protocol };
  return [
    rowOf("machines", [id], { id, app_id: app, node_id: facts.node ?? "", region, state }),
    rowOf("services", [id, "web"], { ...service, ...limits }),
  ];
}

/** Returns a row that routes `<app>.test` to the app. */
export function hostnameRow(app = "a"): RowChange {
  return rowOf("hostnames", [`${app}.test`], { hostname: `${app}.test`, app_id: app });
}

export function settingsRow(settings: object, id = "a"): RowChange {
  return rowOf("apps", [id], { id, settings: JSON.stringify(settings) });
}

export function rowOf(table: string, key: readonly string[], row: RowChange["row"]): RowChange {
  return { table, key, row, actorId: "a", version: 1 };
}

export function rowsEvent(rows: readonly RowChange[]): ChangeStreamEvent {
  return { kind: "rows", rows, watermark: { databaseId: "d", dbVersion: 1 } };
}
