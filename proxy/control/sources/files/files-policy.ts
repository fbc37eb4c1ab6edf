/** The rules of the file source. It replaces other objects of its host, and only it can publish the dashboard or the API. */
import { errorText } from "#base/errors.ts";
import type { DashboardSite } from "../../monitoring/dashboard/dashboard-site.ts";
import { objectKey } from "../../apps/objects/object-key.ts";
import { builtInAddressOf } from "../../apps/objects/publisher.ts";
import type { SourcePolicy } from "../source-policy.ts";
import type { Declaration } from "../source-update.ts";
import { FileSteps, type MemberFiles } from "./file-steps.ts";

/** `dashboard` is undefined unless this host is an edge whose API requires a token. */
export function createFilesPolicy(
  dashboard: DashboardSite | undefined,
  member: MemberFiles = {},
): Required<Pick<SourcePolicy, "isAuthoritative" | "createSteps" | "admit">> {
  /** The hostnames of the dashboard and the API, with their addresses. */
  const hostnames = new Map<string, string>();
  return {
    isAuthoritative: true,
    createSteps: (context) => new FileSteps(context, member),
    async admit({ declarations, scope }) {
      const admitted = new Map(declarations);
      const problems: string[] = [];
      for (const id of hostnames.keys())
        if (scope.keys.has(objectKey("hostnames", id))) hostnames.delete(id);
      for (const [unit, all] of declarations) {
        const sites = new Map<string | undefined, string>();
        for (const { document, site } of all) {
          const address = builtInAddressOf(document);
          if (address !== undefined && site !== undefined) sites.set(site, address);
        }
        if (sites.size === 0) continue;
        const isOfDashboard = ({ site }: Declaration): boolean => sites.has(site);
        if (dashboard === undefined) {
          admitted.set(
            unit,
            all.filter((one) => !isOfDashboard(one)),
          );
          problems.push(
            `${unit}: the dashboard or the API is not published, because that needs an edge whose API requires a token`,
          );
        }
        for (const { kind, site, document } of all) {
          const address = sites.get(site);
          if (kind === "hostnames" && address !== undefined) hostnames.set(document.id, address);
        }
      }
      await dashboard?.setHostnames(new Map(hostnames)).catch((error: unknown) => {
        problems.push(
          `the socket of the dashboard and the API cannot be opened: ${errorText(error)}`,
        );
      });
      return { admitted, problems, appByProblem: new Map(), isWaiting: false };
    },
  };
}
