/**
 * Converts a Consul agent's services and checks to rows, and plans the statements that update this
 * node's rows to match. Only rows that differ are written. The tables are those of Corrosion's
 * `consul sync`. Rows with a `source` belong to another writer and are not touched.
 *
 * A change in a check's output is ignored, because most checks produce different output on every
 * run. A check can opt in through its notes: `{"hash_include": ["status", "output"]}`. With
 * `{"critical_as_warning": true}`, a critical status is stored as a warning.
 */
import { z } from "zod";
import { tryParseJson } from "#base/text/json.ts";
import { agentChecks, agentServices } from "#proxy/control/sources/consul/consul-agent.ts";

/** A row without its `node` and `updated_at` columns. */
export type ConsulRow = Readonly<Record<string, string | number>> & { readonly id: string };

/** A row reported by the Consul agent, and the columns whose changes cause a write. */
export interface SeenRow {
  readonly row: ConsulRow;
  readonly watched: readonly string[];
}

/** A statement and its parameters, in the format of `/v1/transactions`. */
export type ConsulStatement = readonly [sql: string, params: readonly (string | number)[]];

export interface ConsulTable {
  readonly kind: "services" | "checks";
  readonly name: string;
  /** Column names, starting with `id` and excluding `node` and `updated_at`. */
  readonly columns: readonly string[];
  /** Path of the endpoint in the Consul agent's API. */
  readonly path: string;
  /** Parses a response from the Consul agent. Throws if it is invalid. */
  readonly read: (answer: unknown) => readonly SeenRow[];
}

/** The directives in a check's notes. As in Corrosion, one invalid directive disables both. */
const directives = z
  .object({
    hash_include: z.array(z.enum(["status", "output"])).nullish(),
    critical_as_warning: z.boolean().optional(),
  })
  .catch({});

export const CONSUL_TABLES: readonly ConsulTable[] = [
  {
    kind: "services",
    name: "consul_services",
    columns: ["id", "name", "tags", "meta", "port", "address"],
    path: "/v1/agent/services",
    read: (answer) =>
      Object.values(agentServices.parse(answer)).map((service) => ({
        row: {
          id: service.ID,
          name: service.Service,
          tags: JSON.stringify(service.Tags ?? []),
          meta: JSON.stringify(sortedByKey(service.Meta ?? {})),
          port: service.Port,
          address: service.Address,
        },
        watched: ["name", "tags", "meta", "port", "address"],
      })),
  },
  {
    kind: "checks",
    name: "consul_checks",
    columns: ["id", "service_id", "service_name", "name", "status", "output"],
    path: "/v1/agent/checks",
    read: (answer) =>
      Object.values(agentChecks.parse(answer)).map((check) => {
        const notes = directives.parse(tryParseJson(check.Notes ?? ""));
        const isDowngraded = check.Status === "critical" && notes.critical_as_warning === true;
        return {
          row: {
            id: check.CheckID,
            service_id: check.ServiceID,
            service_name: check.ServiceName,
            name: check.Name,
            status: isDowngraded ? "warning" : check.Status,
            output: check.Output,
          },
          watched: ["service_name", "service_id", ...(notes.hash_include ?? ["status"])],
        };
      }),
  },
];

/** The writes that one sync round makes to one table. */
interface TablePlan {
  readonly statements: readonly ConsulStatement[];
  readonly upserted: number;
  readonly deleted: number;
  /** The table's rows by ID after the statements have been executed. */
  readonly rowById: ReadonlyMap<string, ConsulRow>;
}

/**
 * Plans the statements that make this node's rows match the Consul agent's, in O(rows). With
 * `isFull`, it compares all columns instead of only the watched ones.
 */
export function planTable(
  table: ConsulTable,
  request: {
    readonly node: string;
    readonly known: ReadonlyMap<string, ConsulRow>;
    readonly seen: readonly SeenRow[];
    readonly isFull: boolean;
    readonly hasSource: boolean;
    /** IDs of rows that must not be deleted, although the Consul agent did not report them. */
    readonly kept: ReadonlySet<string>;
    /** Wall-clock time in milliseconds. */
    readonly nowMs: number;
  },
): TablePlan {
  const { node, known, seen, isFull, hasSource, kept, nowMs } = request;
  const rowById = new Map<string, ConsulRow>();
  const statements: ConsulStatement[] = [];
  for (const { row, watched } of seen) {
    const before = known.get(row.id);
    const columns = isFull ? table.columns : watched;
    if (before !== undefined && columns.every((column) => before[column] === row[column])) {
      rowById.set(row.id, before);
      continue;
    }
    rowById.set(row.id, row);
    const values = table.columns.map((column) => row[column] ?? "");
    statements.push([upsertOf(table, hasSource), [node, ...values, nowMs]]);
  }
  const upserted = statements.length;
  for (const [id, row] of known) {
    if (rowById.has(id)) continue;
    if (kept.has(id)) rowById.set(id, row);
    else statements.push([deleteOf(table, hasSource), [node, id]]);
  }
  return { statements, upserted, deleted: statements.length - upserted, rowById };
}

function upsertOf({ name, columns }: ConsulTable, hasSource: boolean): string {
  const all = ["node", ...columns, "updated_at"];
  const set = all.slice(2).map((column) => `${column} = excluded.${column}`);
  return (
    `INSERT INTO ${name} (${all.join(", ")}) VALUES (${all.map(() => "?").join(", ")})` +
    ` ON CONFLICT (node, id) DO UPDATE SET ${set.join(", ")}${hasSource ? " WHERE source IS NULL" : ""}`
  );
}

function deleteOf({ name }: ConsulTable, hasSource: boolean): string {
  return `DELETE FROM ${name} WHERE node = ? AND id = ?${hasSource ? " AND source IS NULL" : ""}`;
}

function sortedByKey(meta: Readonly<Record<string, string>>): Record<string, string> {
  const keys = Object.keys(meta).toSorted();
  return Object.fromEntries(keys.map((key) => [key, meta[key] ?? ""]));
}
