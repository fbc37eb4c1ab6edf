/** Prints what rules and filters do with the request that `patina explain` asks about. */
import type { RequestPlan } from "#proxy/table-builder/request-explanation.ts";
import type { ExplainedRequest } from "#replica/types.ts";
import { alignColumns } from "../../terminal/text-table.ts";

export function planLines(plan: RequestPlan, request: ExplainedRequest): string[] {
  const { rule, response, target, filters, destinations } = plan;
  const lines: string[] = [];
  if (rule !== null) lines.push(`rule: routes.${rule.index}${rule.name ? ` (${rule.name})` : ""}`);
  if (filters.length > 0) {
    const rows = filters.map(({ app, name, effect }) => [`  ${app}`, name, effect]);
    lines.push("filters:", ...alignColumns(rows));
  }
  if (response !== null)
    return [
      ...lines,
      `the edge responds with ${response.status}`,
      ...response.lines.map((line) => `  ${line}`),
    ];
  if (target !== request.target) lines.push(`the upstream receives ${target}`);
  if (destinations.length === 0) return lines;
  if (destinations.length === 1 && destinations[0]?.isForbidden === false) return lines;
  const rows = destinations.map(
    ({ share, app, service, version, excludedVersions, isForbidden }) => [
      `  ${Number((share * 100).toFixed(2))}%`,
      service === "" ? app : `${app}/${service}`,
      version === ""
        ? excludedVersions.map((one) => `not ${one}`).join(", ")
        : `version ${version}`,
      isForbidden ? "502: not allowed by its route_from" : "",
    ],
  );
  return [...lines, "destinations (the machines of the first follow):", ...alignColumns(rows)];
}
