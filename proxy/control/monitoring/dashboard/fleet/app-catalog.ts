/**
 * Finds apps and their hostnames with SQL. The queries run on a query thread, so a scan of every app
 * delays neither requests nor replication.
 */
import { decodeTcpService } from "#model/rows/tcp-claims.ts";
import { PatinaError } from "#base/errors.ts";
import { patternsCovering } from "#base/net/hostname-patterns.ts";
import type { AppDetail, AppMatch, AppSearch } from "../api-schemas.ts";
import { readHostname } from "#routing/table/table-rows.ts";
import {
  type CatalogQuery,
  type Database,
  findAmong,
  findByPrefix,
  findContaining,
  findExact,
  isLarge,
  patternOf,
  type Query,
} from "./app-search.ts";

export interface AppRecord extends Pick<AppDetail, "name" | "node" | "updated_at"> {
  readonly hostnames: readonly { readonly hostname: string; readonly service: string | null }[];
}

export class AppCatalog {
  /** The regional database is first, and its rows take priority. */
  readonly #databases: Database[];

  /** `global` reads the global cluster's database, which has the apps of other regions. */
  constructor(regional: Query, global: Query | null) {
    this.#databases = [{ query: regional, cluster: "regional" }];
    if (global !== null) this.#databases.push({ query: global, cluster: "global" });
  }

  async search(query: CatalogQuery): Promise<AppSearch> {
    const { ids, isPartial } = await this.#find(query);
    const page = ids.slice(0, query.limit);
    const hasMore = ids.length > page.length;
    const extent = {
      has_more: hasMore,
      ...(query.after !== undefined && { next: hasMore ? (page.at(-1) ?? null) : null }),
      ...(query.isQuick === true && { is_partial: isPartial }),
    };
    return { apps: await this.describe(page, query), ...extent };
  }

  /** Returns those of `apps` that match the query's text, in the same order. */
  async filter(apps: readonly string[], query: CatalogQuery): Promise<readonly string[]> {
    if (query.text === "") return apps;
    const found = await this.#inEach((database) => findAmong(database, query, apps));
    const matching = new Set([...found.flat(), query.namedApp]);
    return apps.filter((app) => matching.has(app));
  }

  async describe(page: readonly string[], query: CatalogQuery): Promise<AppMatch[]> {
    if (page.length === 0) return [];
    const text = query.hostname ?? query.text;
    const described = await this.#inEach((database) => describeApps(database.query, page, text));
    return page.map((id): AppMatch => {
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
  }

  async #find(query: CatalogQuery): Promise<{ ids: string[]; isPartial: boolean }> {
    const { namedApp = null, after } = query;
    const named = namedApp !== null && byBytes(namedApp, after ?? "") > 0 ? [namedApp] : [];
    const run = async (find: typeof findExact): Promise<string[]> =>
      (await this.#inEach((database) => find(database, query))).flat().toSorted(byBytes);
    const isRanked = query.text !== "" && after === undefined;
    const exact = isRanked ? await run(findExact) : [];
    const mayStop = isRanked && query.isQuick === true && query.app === null;
    const isQuick = mayStop && (await this.#inEach(isLarge)).includes(true);
    const starting = isQuick ? await run(findByPrefix) : [];
    const isPartial = isQuick && named.length + starting.length > 0;
    const others = isPartial ? starting : await run(findContaining);
    const ids = [...new Set([...named, ...exact, ...others])];
    return { ids: isRanked ? ids : ids.toSorted(byBytes), isPartial };
  }

  /** Returns an app's row and its first `limit` hostnames. `node` is null if it has no row. */
  async read(app: string, limit: number): Promise<AppRecord> {
    const found = await this.#inEach(async ({ query }) => ({
      rows: await query({ sql: APP_ROW, params: [app] }),
      hostnames: await query({ sql: APP_HOSTNAMES, params: [app, BigInt(limit)] }),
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
  async #inEach<Result>(read: (database: Database) => Promise<Result>): Promise<Result[]> {
    const results = await Promise.allSettled(this.#databases.map((database) => read(database)));
    return results.flatMap((result) => {
      if (result.status === "fulfilled") return [result.value];
      if (result.reason instanceof PatinaError && result.reason.code === "EDGE_SILENT") return [];
      throw result.reason;
    });
  }
}

/** Compares IDs in the order of SQLite, which a cursor needs. */
function byBytes(one: string, other: string): number {
  return Buffer.from(one).compare(Buffer.from(other));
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
      " ORDER BY hostname = lower(?) DESC, hostname LIKE ? ESCAPE '\\' DESC," +
      " hostname IN (SELECT value FROM json_each(?)) DESC, hostname) AS position" +
      ` FROM patina_hostnames WHERE app_id IN (VALUES ${list})) WHERE position <= ${LISTED_MAX} ORDER BY position`,
    params: [text, patternOf(text), JSON.stringify(patternsCovering(text)), ...ids],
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

const APP_ROW = "SELECT name, node_id, updated_at FROM patina_apps WHERE id = ?";
const APP_HOSTNAMES =
  "SELECT hostname, service FROM patina_hostnames WHERE app_id = ? ORDER BY hostname LIMIT ?";
const LISTED_MAX = 3;
const COUNTED_MAX = 10_000;
