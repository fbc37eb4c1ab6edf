/** The rules of the file source. It replaces other objects of its host, and only it can publish the dashboard. */
import { errorText } from "#base/errors.ts";
import type { DashboardSite } from "../../monitoring/dashboard/dashboard-site.ts";
import { usesDashboard } from "../../apps/objects/publisher.ts";
import type { SourcePolicy } from "../source-policy.ts";
import type { Declaration } from "../source-update.ts";
import { FileSteps, type MemberFiles } from "./file-steps.ts";

/** `dashboard` is undefined unless this host is an edge whose API requires a token. */
export function createFilesPolicy(
  dashboard: DashboardSite | undefined,
  member: MemberFiles = {},
): Required<Pick<SourcePolicy, "isAuthoritative" | "createSteps" | "admit">> {
  return {
    isAuthoritative: true,
    createSteps: (context) => new FileSteps(context, member),
    async admit({ declarations }) {
      const admitted = new Map(declarations);
      const problems: string[] = [];
      const hostnames = new Set<string>();
      for (const [unit, all] of declarations) {
        const sites = new Set(
          all.flatMap((one) => (usesDashboard(one.document) ? (one.site ?? []) : [])),
        );
        if (sites.size === 0) continue;
        const isOfDashboard = ({ site }: Declaration): boolean => sites.has(site ?? "");
        if (dashboard === undefined) {
          admitted.set(
            unit,
            all.filter((one) => !isOfDashboard(one)),
          );
          problems.push(
            `${unit}: the dashboard is not published, because that needs an edge whose API requires a token`,
          );
        }
        for (const one of all)
          if (one.kind === "hostnames" && isOfDashboard(one)) hostnames.add(one.document.id);
      }
      await dashboard?.setHostnames(hostnames).catch((error: unknown) => {
        problems.push(`the dashboard's socket cannot be opened: ${errorText(error)}`);
      });
      return { admitted, problems, appByProblem: new Map(), isWaiting: false };
    },
  };
}
