/**
 * Finds apps and their hostnames with SQL. The queries run on a query thread, so a scan of every app
 * delays neither requests nor replication.
 */
import { decodeTcpService } from "#base/rows/tcp-claims.ts";
import { PatinaError } from "#base/errors.ts";
import { LONG_ROW_PREFIX } from "#base/settings/long-settings.ts";
import type { SearchQuery } from "../../../table-builder/views/dashboard-backend.ts";
import type {
  AppDetail,
  AppMatch,
  AppSearch,
} from "../../../table-builder/views/dashboard-types.ts";
import { reservedName } from "../../../../replica/store/schema/own-tables.ts";
import type { SqlValue, Statement } from "../../../../replica/types.ts";
import { readHostname } from "../../../../routing/table/table-rows.ts";

export type Query = (statement: Statement) => Promise<readonly (readonly SqlValue[])[]>;

export interface AppRecord extends Pick<AppDetail, "name" | "node" | "updated_at"> {
  readonly hostnames: readonly { readonly hostname: string; readonly service: string | null }[];
}

export class AppCatalog {
  /** The regional database is first, and its rows take priority. */
  readonly #databases: readonly Query[];

  /** `global` reads the global cluster's database, which has the apps of other regions. */
  constructor(regional: Query, global: Query | null) {
    this.#databases = global === null ? [regional] : [regional, global];
  }

  async search(query: SearchQuery): Promise<AppSearch> {
    const found = await this.#inEach((database) => findApps(database, query));
    const exact = found.flatMap((one) => one.exact);
    const ids = [...new Set([...exact, ...found.flatMap((one) => one.others).toSorted()])];
    const page = ids.slice(0, query.limit);
    if (page.length === 0) return { apps: [], has_more: false };
    const described = await this.#inEach((database) => describeApps(database, page, query.text));
    const apps = page.map((id): AppMatch => {
      const all = described.flatMap((byId) => byId.get(id) ?? []);
      const hostnames = [...new Set(all.flatMap((one) => one.hostnames))].slice(0, LISTED_MAX);
      const { machines = 0, started = 0 } = all[0] ?? {};
      return {
        id,
        name: all.find(({ name }) => name !== "")?.name ?? "",
        hostnames,
        machines,
        started,
        serving: null,
      };
    });
    return { apps, has_more: ids.length > page.length };
  }

  /** Returns an app's row and its first `limit` hostnames. `node` is null if it has no row. */
  async read(app: string, limit: number): Promise<AppRecord> {
    const found = await this.#inEach(async (database) => ({
      rows: await database({ sql: APP_ROW, params: [app] }),
      hostnames: await database({ sql: APP_HOSTNAMES, params: [app, BigInt(limit)] }),
    }));
    const [name, node, updatedAt] = found.flatMap(({ rows }) => rows)[0] ?? [];
    const services = new Map<string, string | null>();
    for (const [hostname, service = null] of found.flatMap(({ hostnames }) => hostnames)) {
      const stored = readHostname({ app_id: app, service }).service;
      services.getOrInsert(String(hostname), decodeTcpService(stored)?.name ?? stored);
    }
    const hostnames = [...services.keys()].toSorted().slice(0, limit);
    return {
      name: String(name ?? ""),
      node: node === undefined ? null : String(node),
      updated_at: Number(updatedAt) || null,
      hostnames: hostnames.map((hostname) => ({
        hostname,
        service: services.get(hostname) ?? null,
      })),
    };
  }

  /** Omits the global database while its replica is down, because a region works without it. */
  async #inEach<Result>(read: (database: Query) => Promise<Result>): Promise<Result[]> {
    const results = await Promise.allSettled(this.#databases.map((database) => read(database)));
    return results.flatMap((result) => {
      if (result.status === "fulfilled") return [result.value];
      if (result.reason instanceof PatinaError && result.reason.code === "EDGE_SILENT") return [];
      throw result.reason;
    });
  }
}

/** An app exists if it has a row, a hostname or a machine, so all three tables are searched. */
async function findApps(database: Query, { text, limit, app }: SearchQuery) {
  const values = { text, pattern: patternOf(text), app, limit: BigInt(limit + 1) };
  const idsOf = async (table: string, id: string, condition: string, rest: string) => {
    const own = app === null ? "" : ` AND ${id} = :app`;
    const sql =
      `SELECT DISTINCT ${id} FROM ${table} WHERE (${condition})${own} AND ${id} <> ''` +
      ` AND substr(${id}, 1, ${LONG_ROW_PREFIX.length}) <> '${LONG_ROW_PREFIX}' ${rest} LIMIT :limit`;
    const used = Object.entries(values).filter(([name]) => sql.includes(`:${name}`));
    const params = Object.fromEntries(used.map(([name, value]) => [`:${name}`, value]));
    return (await database({ sql, params })).map(([found]) => String(found));
  };
  const exact: string[] = [];
  const others = new Set<string>();
  for (const { table, id, columns, key } of SEARCHED) {
    if (text === "") {
      for (const found of await idsOf(table, id, "true", `ORDER BY ${id}`)) others.add(found);
      continue;
    }
    exact.push(...(await idsOf(table, id, key, "")));
    if (others.size > limit) continue;
    const condition = columns.map((column) => `${column} LIKE :pattern ESCAPE '\\'`).join(" OR ");
    // Reading the rows in stored order is much faster than reaching each through an index.
    const source = app === null && columns.length > 1 ? `${table} NOT INDEXED` : table;
    for (const found of await idsOf(source, id, condition, "")) others.add(found);
  }
  return { exact, others: [...others] };
}

async function describeApps(database: Query, ids: readonly string[], text: string) {
  const list = ids.map(() => "(?)").join(", ");
  const summaries = await database({
    sql:
      `WITH found (app) AS (VALUES ${list}) SELECT app, (SELECT name FROM patina_apps WHERE id = app),` +
      " (SELECT count(*) || ' ' || total(state = 'started') FROM" +
      ` (SELECT state FROM patina_machines WHERE app_id = app LIMIT ${COUNTED_MAX})) FROM found`,
    params: ids,
  });
  const hostnames = await database({
    sql:
      "SELECT app_id, hostname FROM (SELECT app_id, hostname, row_number() OVER (PARTITION BY app_id" +
      " ORDER BY hostname = lower(?) DESC, hostname LIKE ? ESCAPE '\\' DESC, hostname) AS position" +
      ` FROM patina_hostnames WHERE app_id IN (VALUES ${list})) WHERE position <= ${LISTED_MAX} ORDER BY position`,
    params: [text, patternOf(text), ...ids],
  });
  const byApp = Map.groupBy(hostnames, ([app]) => app);
  return new Map(
    summaries.map(([id = null, name, counts]) => {
      const [machines = 0, started = 0] = String(counts).split(" ").map(Number);
      const own = (byApp.get(id) ?? []).map(([, hostname]) => String(hostname));
      return [String(id), { name: String(name ?? ""), hostnames: own, machines, started }];
    }),
  );
}

function patternOf(text: string): string {
  return `%${text.replaceAll(/[%_\\]/g, "\\$&")}%`;
}

const SEARCHED = [
  { table: "apps", id: "id", columns: ["id", "name"], key: "id = :text" },
  {
    table: "hostnames",
    id: "app_id",
    columns: ["hostname", "app_id"],
    key: "hostname = lower(:text)",
  },
  { table: "machines", id: "app_id", columns: ["app_id"], key: "app_id = :text" },
].map((one) => ({ ...one, table: reservedName(one.table) }));
const APP_ROW = "SELECT name, node_id, updated_at FROM patina_apps WHERE id = ?";
const APP_HOSTNAMES =
  "SELECT hostname, service FROM patina_hostnames WHERE app_id = ? ORDER BY hostname LIMIT ?";
const LISTED_MAX = 3;
const COUNTED_MAX = 10_000;
