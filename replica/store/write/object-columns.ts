/** Converts between the fields of the objects in `objects.ts` and the columns of their rows. */
import { splitVia } from "#model/rows/service-via.ts";
import type { SqlValue } from "../../types.ts";
import { storeError } from "../errors.ts";
import type { CheckDefinition } from "./check-definition.ts";
import { keyOf } from "./check-definitions.ts";

export type Row = Readonly<Record<string, SqlValue>>;

/** Maps a document's fields to table columns. */
interface Shape {
  readonly key: string;
  readonly owner: string;
  readonly columns: Readonly<Record<string, string>>;
}

export const SHAPES: Readonly<Record<"nodes" | "apps" | "hostnames" | "machines", Shape>> = {
  nodes: {
    key: "id",
    owner: "id",
    columns: {
      actorId: "actor_id",
      region: "region",
      kind: "kind",
      latitude: "latitude",
      longitude: "longitude",
      address: "address",
    },
  },
  apps: {
    key: "id",
    owner: "node_id",
    columns: { name: "name", defaultService: "default_service", settings: "settings" },
  },
  hostnames: {
    key: "hostname",
    owner: "node_id",
    columns: { appId: "app_id", service: "service" },
  },
  machines: {
    key: "id",
    owner: "node_id",
    columns: { appId: "app_id", region: "region", state: "state" },
  },
};

export function rowValues(shape: Shape, document: object, nodeId: string | null): Row {
  const values: Record<string, SqlValue> = nodeId === null ? {} : { node_id: nodeId };
  const fields = document as Readonly<Record<string, SqlValue | undefined>>;
  for (const field in shape.columns) values[shape.columns[field] as string] = fields[field] ?? null;
  return values;
}

export function integer(value: number, name: string): bigint {
  if (!Number.isSafeInteger(value)) throw storeError("STORE_OBJECT", `${name} must be an integer`);
  return BigInt(value);
}

export function toRow(row: unknown): Row {
  return row as Row;
}

/** Returns the ID of the app that has a hostname or machine, or "" if there is no such row. */
export function appIdOf(row: Row | null): string {
  const appId = row?.["app_id"];
  return typeof appId === "string" ? appId : "";
}

export function toService(row: Row) {
  return {
    name: String(row["name"]),
    ...splitVia(String(row["address"])),
    protocol: String(row["protocol"]),
    softLimit: Number(row["soft_limit"]),
    hardLimit: Number(row["hard_limit"]),
  };
}

export function toCheck(row: Row, definitions: ReadonlyMap<string, CheckDefinition>) {
  const [service, name] = [String(row["service"]), String(row["name"])];
  const definition = definitions.get(keyOf({ service, name }));
  const status = String(row["status"]);
  return { service, name, status, ...(definition === undefined ? {} : { definition }) };
}
