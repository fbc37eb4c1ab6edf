/** Serves the dashboard's page and its data, and makes an edge report its state to other edges. */
import { lazyImport } from "#base/lazy-import.ts";
import { isApiOpen } from "#replica/api/api-access.ts";
import type { ApiHandlers } from "#replica/api/server/api-server.ts";
import type { HostSessions } from "./api-schemas.ts";
import { TOKENS_SERVICE } from "../../apps/tokens/service.ts";
import { PROBLEMS_SERVICE } from "../problems/service.ts";
import type { ControlService } from "../../service.ts";
import { DASHBOARD_ROUTES, type DashboardState } from "./dashboard-routes.ts";
import { DashboardSite } from "./dashboard-site.ts";
import { FleetMember, relayForGlobalCluster } from "./fleet/fleet-member.ts";
import { EDGES_SERVICE } from "../edges/service.ts";
import { USAGE_SERVICE } from "../usage/service.ts";
import { DIAGNOSIS_SERVICE } from "../diagnosis/service.ts";

const loadPageRoute = lazyImport(() => import("./page-route.ts"));

/** Matches the requests for static files. The root path leads to the page only in a browser. */
export const findPage: NonNullable<ApiHandlers["findPage"]> = (message) => {
  const { url = "", headers } = message;
  const isRoot = url === "/" && headers.accept?.includes("text/html") === true;
  const path = isRoot ? url : /^\/dashboard(?:\/[^?]*)?(?=$|\?)/.exec(url)?.[0];
  if (path === undefined) return null;
  return async (response) => await (await loadPageRoute()).handlePage(message, response, path);
};

interface Dashboard extends DashboardState {
  /** Present on an edge whose API requires a token. */
  readonly site?: DashboardSite | undefined;
  /** Present on an edge. The service for restricted hosts starts later, and sets `list`. */
  readonly sessions?: { list?: () => Promise<HostSessions[]> };
}

export const DASHBOARD_SERVICE: ControlService<Dashboard> = {
  name: "dashboard",
  routes: DASHBOARD_ROUTES,
  describe: () => import("./operations.ts"),
  start({ config, mode, cluster, stateFolder, replica, shared, queryEdge, log, find, resources }) {
    const { node, region } = config.replica;
    const common = { findPage, hasAuth: !isApiOpen(config.api), edges: find(EDGES_SERVICE) };
    if (cluster === "global") {
      if (mode === "edge") resources.defer(relayForGlobalCluster(config, replica));
      return { ...common, data: null };
    }
    const problems = find(PROBLEMS_SERVICE);
    if (mode !== "edge" || problems === null) {
      return { ...common, data: { host: { node, region, kind: "worker" }, backend: null } };
    }
    const { metrics, usage } = shared;
    const sessions: Dashboard["sessions"] = {};
    const member = new FleetMember({
      config,
      stateFolder,
      replica,
      metrics,
      usage,
      problems,
      predict: async (query) => await find(DIAGNOSIS_SERVICE)?.predict(query),
      failingApps: () => find(DIAGNOSIS_SERVICE)?.failingApps() ?? [],
      listSessions: () => sessions.list?.(),
      ask: queryEdge,
      log,
    });
    resources.defer(() => member.stop());
    if (config.global !== undefined) problems.setRegions(() => member.problemsElsewhere());
    const site = common.hasAuth ? new DashboardSite(stateFolder, replica.serveApi) : undefined;
    resources.defer(() => site?.stop());
    return {
      ...common,
      site,
      sessions,
      tokenHistory: find(TOKENS_SERVICE)?.history,
      deletions: find(TOKENS_SERVICE)?.deletions,
      baselineOf: find(USAGE_SERVICE)?.baselineOf,
      data: { host: { node, region, kind: "edge" }, backend: () => member.backend() },
    };
  },
};
