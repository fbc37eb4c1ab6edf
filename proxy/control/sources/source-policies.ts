/** Lists the policy of each source. */
import type { DashboardSite } from "../dashboard/dashboard-site.ts";
import type { Publisher } from "../objects/publisher.ts";
import type { AppHolds } from "./app-holds.ts";
import { createDockerPolicy } from "./docker/docker-policy.ts";
import { createFilesPolicy } from "./files/files-policy.ts";
import type { SourcePolicies } from "./source-policy.ts";

/** Includes the sources that are not configured, because their objects stay published. */
export function createSourcePolicies(
  publisher: Publisher,
  holds: AppHolds,
  dashboard?: DashboardSite,
): SourcePolicies {
  return {
    files: createFilesPolicy(dashboard),
    docker: createDockerPolicy(publisher, holds),
    consul: { isAuthoritative: false },
  };
}
