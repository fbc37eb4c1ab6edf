/** The control services, in the order in which they start. Services with API routes come first. */
import { ACME_SERVICE } from "./acme/service.ts";
import { AUTOSTART_SERVICE } from "./autostart/service.ts";
import { CERTIFICATES_SERVICE } from "./certificates/service.ts";
import { CHECKS_SERVICE } from "./checks/service.ts";
import { CORROSION_SERVICE } from "./corrosion/service.ts";
import { DASHBOARD_SERVICE } from "./dashboard/service.ts";
import { ENROLLMENT_SERVICE } from "./enrollment/service.ts";
import { LIMITS_SERVICE } from "./limits/service.ts";
import { OBJECTS_SERVICE } from "./objects/service.ts";
import { OPENAPI_SERVICE } from "./openapi/service.ts";
import { PROBLEMS_SERVICE } from "./problems/service.ts";
import { PURGES_SERVICE } from "./purges/service.ts";
import { REMOVALS_SERVICE } from "./removals/service.ts";
import { REQUESTS_SERVICE } from "./requests/service.ts";
import { SOURCES_SERVICE } from "./sources/service.ts";
import { TOKENS_SERVICE } from "./tokens/service.ts";
import { USAGE_SERVICE } from "./usage/service.ts";
import type { ControlService } from "./service.ts";

export const SERVICES: readonly ControlService[] = [
  CHECKS_SERVICE,
  OBJECTS_SERVICE,
  TOKENS_SERVICE,
  CERTIFICATES_SERVICE,
  PURGES_SERVICE,
  USAGE_SERVICE,
  REQUESTS_SERVICE,
  PROBLEMS_SERVICE,
  DASHBOARD_SERVICE,
  OPENAPI_SERVICE,
  REMOVALS_SERVICE,
  ACME_SERVICE,
  LIMITS_SERVICE,
  AUTOSTART_SERVICE,
  CORROSION_SERVICE,
  SOURCES_SERVICE,
  ENROLLMENT_SERVICE,
];
