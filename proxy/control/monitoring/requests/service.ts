/** Collects an edge's recent slow and failed requests, and serves the routes that list them. */
import { TOKENS_SERVICE } from "../../apps/tokens/service.ts";
import type { ControlService } from "../../service.ts";
import { EDGES_SERVICE } from "../edges/service.ts";
import { REQUEST_ROUTES, type RequestState } from "./request-routes.ts";
import { RequestStore } from "./request-store.ts";

export const REQUESTS_SERVICE: ControlService<RequestState> = {
  name: "requests",
  routes: REQUEST_ROUTES,
  describe: () => import("./operations.ts"),
  start({ config, shared: { requestRings: rings }, queryEdge, resources, find }) {
    const { replica, proxy } = config;
    const deletions = find(TOKENS_SERVICE)?.deletions;
    const common = { node: replica.node, edges: find(EDGES_SERVICE), deletions, queryEdge };
    if (rings.length === 0) return { ...common, store: null };
    const store = new RequestStore({ rings, slowMs: proxy.slow_request_ms, node: replica.node });
    resources.defer(() => store.close());
    return { ...common, store };
  },
};
