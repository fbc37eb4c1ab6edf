/**
 * Lists the control services, and combines their declarations.
 *
 * Commands and the main thread import this file for the declarations. Only the replica's thread loads the
 * implementations.
 */
import type { MetricDeclaration } from "#base/shared-memory/metric-slots.ts";
import { ACME_DECLARATIONS } from "./certificates/acme/declarations.ts";
import { CERTIFICATES_DECLARATIONS } from "./certificates/stored/declarations.ts";
import { CHECKS_DECLARATIONS } from "./apps/checks/declarations.ts";
import { CORROSION_DECLARATIONS } from "./sources/corrosion/declarations.ts";
import { DEPLOYS_DECLARATIONS } from "./deploys/declarations.ts";
import { DIAGNOSIS_DECLARATIONS } from "./monitoring/diagnosis/declarations.ts";
import { EDGES_DECLARATIONS } from "./monitoring/edges/declarations.ts";
import { ENROLLMENT_DECLARATIONS } from "./hosts/enrollment/declarations.ts";
import { GRANTS_DECLARATIONS } from "./hosts/grants/declarations.ts";
import { MEMBERS_DECLARATIONS } from "./members/declarations.ts";
import { LIFECYCLE_DECLARATIONS } from "./lifecycle/declarations.ts";
import { OBJECTS_DECLARATIONS } from "./apps/objects/declarations.ts";
import { PURGES_DECLARATIONS } from "./apps/purges/declarations.ts";
import { SOURCES_DECLARATIONS } from "./sources/declarations.ts";
import { TOKENS_DECLARATIONS } from "./apps/tokens/declarations.ts";
import { RESTRICTED_HOSTS_DECLARATIONS, UPLINK_DECLARATIONS } from "./hosts/uplink/declarations.ts";
import { USAGE_DECLARATIONS } from "./monitoring/usage/declarations.ts";
import type { ServiceDeclarations, ServiceError, ServiceTable } from "./service-declarations.ts";
import type { ControlService } from "./service.ts";

interface ServiceEntry extends ServiceDeclarations {
  readonly load: () => Promise<ControlService>;
}

/**
 * The services, in the order in which they start. Services with API routes, and those that they
 * need, come first.
 */
export const SERVICES: readonly ServiceEntry[] = [
  // It decides whether the services with `needsOwnName` start.
  { load: async () => (await import("./hosts/copies/service.ts")).COPIES_SERVICE },
  {
    ...MEMBERS_DECLARATIONS,
    load: async () => (await import("./members/service.ts")).MEMBERS_SERVICE,
  },
  {
    ...UPLINK_DECLARATIONS,
    load: async () => (await import("./hosts/uplink/agent/service.ts")).UPLINK_SERVICE,
  },
  {
    ...CHECKS_DECLARATIONS,
    load: async () => (await import("./apps/checks/service.ts")).CHECKS_SERVICE,
  },
  {
    ...OBJECTS_DECLARATIONS,
    load: async () => (await import("./apps/objects/service.ts")).OBJECTS_SERVICE,
  },
  {
    ...GRANTS_DECLARATIONS,
    load: async () => (await import("./hosts/grants/service.ts")).GRANTS_SERVICE,
  },
  {
    ...TOKENS_DECLARATIONS,
    load: async () => (await import("./apps/tokens/service.ts")).TOKENS_SERVICE,
  },
  {
    ...CERTIFICATES_DECLARATIONS,
    load: async () => (await import("./certificates/stored/service.ts")).CERTIFICATES_SERVICE,
  },
  // It must start before the replica joins its cluster.
  { load: async () => (await import("./hosts/expiry/service.ts")).EXPIRY_SERVICE },
  {
    ...PURGES_DECLARATIONS,
    load: async () => (await import("./apps/purges/service.ts")).PURGES_SERVICE,
  },
  {
    ...EDGES_DECLARATIONS,
    load: async () => (await import("./monitoring/edges/service.ts")).EDGES_SERVICE,
  },
  {
    ...USAGE_DECLARATIONS,
    load: async () => (await import("./monitoring/usage/service.ts")).USAGE_SERVICE,
  },
  { load: async () => (await import("./monitoring/requests/service.ts")).REQUESTS_SERVICE },
  { load: async () => (await import("./deploys/handover-route.ts")).HANDOVER_SERVICE },
  {
    ...DEPLOYS_DECLARATIONS,
    load: async () => (await import("./deploys/service.ts")).DEPLOYS_SERVICE,
  },
  {
    ...LIFECYCLE_DECLARATIONS,
    load: async () => (await import("./lifecycle/apps-service.ts")).APP_LIFECYCLE_SERVICE,
  },
  { load: async () => (await import("./lifecycle/drains-service.ts")).DRAINS_SERVICE },
  { load: async () => (await import("./sources/apply/service.ts")).APPLY_SERVICE },
  { load: async () => (await import("./apps/regions/service.ts")).REGIONS_SERVICE },
  { load: async () => (await import("./monitoring/problems/service.ts")).PROBLEMS_SERVICE },
  {
    ...DIAGNOSIS_DECLARATIONS,
    load: async () => (await import("./monitoring/diagnosis/service.ts")).DIAGNOSIS_SERVICE,
  },
  { load: async () => (await import("./monitoring/dashboard/service.ts")).DASHBOARD_SERVICE },
  { load: async () => (await import("./openapi/service.ts")).OPENAPI_SERVICE },
  { load: async () => (await import("./hosts/removals/service.ts")).REMOVALS_SERVICE },
  { load: async () => (await import("./hosts/path-mtu/service.ts")).PATH_MTU_SERVICE },
  { load: async () => (await import("./hosts/own-address/service.ts")).OWN_ADDRESS_SERVICE },
  {
    ...ACME_DECLARATIONS,
    load: async () => (await import("./certificates/acme/service.ts")).ACME_SERVICE,
  },
  { load: async () => (await import("./certificates/internal-ca/service.ts")).INTERNAL_CA_SERVICE },
  { load: async () => (await import("./apps/limits/service.ts")).LIMITS_SERVICE },
  {
    ...RESTRICTED_HOSTS_DECLARATIONS,
    load: async () => (await import("./hosts/uplink/member/service.ts")).RESTRICTED_HOSTS_SERVICE,
  },
  { load: async () => (await import("./hosts/addresses/service.ts")).ADDRESSES_SERVICE },
  { load: async () => (await import("./autostart/service.ts")).AUTOSTART_SERVICE },
  {
    ...CORROSION_DECLARATIONS,
    load: async () => (await import("./sources/corrosion/service.ts")).CORROSION_SERVICE,
  },
  {
    ...SOURCES_DECLARATIONS,
    load: async () => (await import("./sources/service.ts")).SOURCES_SERVICE,
  },
  // The Docker source first corrects the addresses that containers have swapped.
  { load: async () => (await import("./hosts/relay/service.ts")).RELAY_SERVICE },
  { load: async () => (await import("./sources/kubernetes/service.ts")).KUBERNETES_SERVICE },
  {
    ...ENROLLMENT_DECLARATIONS,
    load: async () => (await import("./hosts/enrollment/service.ts")).ENROLLMENT_SERVICE,
  },
  { load: async () => (await import("./hosts/discovery/service.ts")).DISCOVERY_SERVICE },
];

export const SERVICE_METRICS: readonly MetricDeclaration[] = SERVICES.flatMap(
  ({ metrics = [] }) => metrics,
);

export const SERVICE_ERRORS: ReadonlyMap<string, ServiceError> = new Map(
  SERVICES.flatMap(({ errors = {} }) => Object.entries(errors)),
);

export const SERVICE_TABLES: readonly ServiceTable[] = SERVICES.flatMap(
  ({ tables = [] }) => tables,
);

/** Loads the implementations, in the order of `SERVICES`. */
export function loadServices(): Promise<ControlService[]> {
  return Promise.all(SERVICES.map(({ load }) => load()));
}
