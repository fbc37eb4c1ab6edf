/** Test fixture: the routes of the control services, on parts that a test supplies. */
import type { ApiHandlers } from "#replica/api/server/api-server.ts";
import type { DashboardOptions } from "./monitoring/dashboard/dashboard-backend.ts";
import type { QueryEdge } from "../table-builder/edge-query.ts";
import type { UsageBackend } from "../usage/usage-types.ts";
import { apiHandlersOf } from "./control-plane.ts";
import { DASHBOARD_SERVICE, findPage } from "./monitoring/dashboard/service.ts";
import type { ObjectBackend } from "./apps/objects/object-backend.ts";
import { OBJECTS_SERVICE } from "./apps/objects/service.ts";
import type { RequestStore } from "./monitoring/requests/request-store.ts";
import { REQUESTS_SERVICE } from "./monitoring/requests/service.ts";
import type { ControlService } from "./service.ts";
import { loadServices } from "./services.ts";
import type { ApiTokens } from "./apps/tokens/api-tokens.ts";
import { acceptTokens, TOKENS_SERVICE } from "./apps/tokens/service.ts";
import { USAGE_SERVICE } from "./monitoring/usage/service.ts";

const SERVICES = await loadServices();

export interface ServiceParts {
  readonly bearerToken?: string | null;
  readonly tokens?: ApiTokens;
  readonly reservedDomains?: readonly string[];
  readonly hasDefaultAuth?: () => Promise<boolean>;
  readonly dashboardData?: DashboardOptions;
  readonly requests?: RequestStore;
  readonly queryEdge?: QueryEdge;
  readonly usage?: () => Promise<UsageBackend>;
}

/** Returns the handlers of all services. The routes of services that are not set up here return 404. */
export function serviceHandlers(backend: ObjectBackend, parts: ServiceParts): ApiHandlers {
  const { bearerToken = null, tokens = null, dashboardData: data = null } = parts;
  const { reservedDomains = [], hasDefaultAuth = () => Promise.resolve(false) } = parts;
  const publisher = { expiredHosts: { hasExpired: () => false }, hasDefaultAuth };
  return apiHandlersOf(
    new Map<ControlService, object | null>([
      ...SERVICES.map((service) => [service, null] as const),
      [OBJECTS_SERVICE, { backend, publisher, reservedDomains, findTokens: () => ({ tokens }) }],
      [TOKENS_SERVICE, acceptTokens(tokens)],
      [DASHBOARD_SERVICE, { data, hasAuth: bearerToken !== null, findPage }],
      [REQUESTS_SERVICE, { store: parts.requests ?? null, queryEdge: parts.queryEdge }],
      [USAGE_SERVICE, { loadBackend: parts.usage ?? null }],
    ]),
  );
}
