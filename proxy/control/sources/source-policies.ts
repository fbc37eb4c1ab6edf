/** Lists the policy of each source. */
import type { DashboardSite } from "../monitoring/dashboard/dashboard-site.ts";
import type { Publisher } from "../apps/objects/publisher.ts";
import type { AppHolds } from "./app-holds.ts";
import { createDockerPolicy } from "./docker/docker-policy.ts";
import { LabelApps } from "./docker/label-apps.ts";
import { ANY_AUTH } from "./docker/traefik-rules.ts";
import type { MemberFiles } from "./files/file-steps.ts";
import { createFilesPolicy } from "./files/files-policy.ts";
import type { MemberApps } from "./restricted/member-apps.ts";
import type { SourcePolicies } from "./source-policy.ts";

/** Includes the sources that are not configured, because their objects stay published. */
export function createSourcePolicies(
  publisher: Publisher,
  holds: AppHolds,
  { dashboard, ...member }: MemberFiles & { dashboard?: DashboardSite | undefined },
): SourcePolicies {
  return {
    files: createFilesPolicy(dashboard, member),
    docker: createDockerPolicy(publisher, new LabelApps(publisher, holds)),
    consul: { isAuthoritative: false },
  };
}

/** Returns the policies of a restricted host. `apps` belongs to the source that uses them. */
export function createRestrictedPolicies(publisher: Publisher, apps: MemberApps): SourcePolicies {
  const files = createFilesPolicy(undefined);
  return {
    files: {
      ...files,
      async admit(state) {
        const { admitted, problems } = await files.admit(state);
        const admission = await apps.apply({ ...state, declarations: admitted });
        const { retained, warnings } = await apps.retain(admitted, publisher.backend);
        return {
          ...admission,
          retained,
          problems: [...problems, ...admission.problems],
          warnings: [...(admission.warnings ?? []), ...warnings],
        };
      },
    },
    // This host cannot see whether the operator or the edges' defaults supply authentication.
    docker: createDockerPolicy(publisher, apps, (id) => [...apps.listSettings(id), ANY_AUTH]),
    consul: { isAuthoritative: false, admit: (state) => apps.apply(state) },
  };
}
