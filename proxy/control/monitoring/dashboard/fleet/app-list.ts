/** Builds a page of the list of apps from the databases, which have the names, and the routing table. */
import { PatinaError } from "#base/errors.ts";
import type { EdgeResults, QueryEdge } from "#proxy/table-builder/edge-query.ts";
import { findNamedApp, typedHostnameOf } from "../../app-names.ts";
import type { AppMatch, AppSearch } from "../api-schemas.ts";
import type { SearchQuery } from "../dashboard-backend.ts";
import type { AppCatalog } from "./app-catalog.ts";
import type { CatalogQuery } from "./app-search.ts";

interface ListSources {
  readonly catalog: AppCatalog;
  readonly ask: QueryEdge;
  readonly healthOf: (apps: readonly string[]) => Promise<EdgeResults["appHealth"]>;
  /** Returns the apps for which many recent requests have failed. */
  readonly failingApps: () => readonly string[];
}

export async function listApps(sources: ListSources, typed: SearchQuery): Promise<AppSearch> {
  const { catalog, ask, healthOf } = sources;
  const named = await findNamedApp(typed.text, ask).catch(undefinedIfStalled);
  const query: CatalogQuery = {
    ...typed,
    hostname: typedHostnameOf(typed.text),
    namedApp: (typed.app ?? named) === named ? (named ?? null) : null,
  };
  const failing = new Set(sources.failingApps());
  const withHealth = (apps: readonly AppMatch[], all: EdgeResults["appHealth"] = []) =>
    apps.map((app, at): AppMatch => {
      const problem = all[at]?.problem ?? (failing.has(app.id) ? "errors" : null);
      return { ...app, serving: all[at]?.serving ?? null, ...(problem && { problem }) };
    });
  if (query.isUnhealthy === true) {
    const { ids, next } = await findUnhealthy(sources, query, failing);
    const apps = withHealth(await catalog.describe(ids, query), await healthOf(ids));
    // An app may have recovered since the scan. The count of a large app proves nothing.
    const unhealthy = apps.filter(({ problem, serving }) => problem ?? serving === null);
    return { apps: unhealthy, has_more: next !== null, next };
  }
  const found = await catalog.search(query);
  const ids = found.apps.map(({ id }) => id);
  const health = named === undefined ? [] : await healthOf(ids).catch(undefinedIfStalled);
  return { ...found, apps: withHealth(found.apps, health) };
}

/** With a text, one call compares at most `COMPARED_MAX` apps, so its page can be short. */
async function findUnhealthy(
  { catalog, ask }: ListSources,
  query: CatalogQuery,
  failing: ReadonlySet<string>,
): Promise<{ ids: readonly string[]; next: string | null }> {
  const { app, limit, after = "" } = query;
  const count = query.text === "" ? limit : COMPARED_MAX;
  const scanned =
    app === null ? await ask({ kind: "unhealthyApps", after, limit: count + 1 }) : [app];
  if (scanned === null) throw new PatinaError("EDGE_SILENT", "the edge is stopping");
  const all = [...new Set(app === null ? [...scanned, ...failing] : scanned)]
    .filter((id) => id > after)
    .toSorted();
  const matching = await catalog.filter(all.slice(0, count), query);
  const last = matching.length > limit ? matching[limit - 1] : all.length > count && all[count - 1];
  return { ids: matching.slice(0, limit), next: last || null };
}

/** Keeps the list usable while the table thread is stalled. */
function undefinedIfStalled(error: unknown): undefined {
  if (error instanceof PatinaError && error.code === "EDGE_SILENT") return undefined;
  throw error;
}

const COMPARED_MAX = 5_000;
