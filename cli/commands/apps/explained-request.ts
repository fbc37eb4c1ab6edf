/** Prints what rules and filters do with the request that `patina explain` asks about. */
import type { Outcome, RequestPlan } from "#proxy/data-plane/dry-run/request-plan.ts";
import type { ExplainedRequest } from "#replica/types.ts";
import { alignColumns } from "../../terminal/text-table.ts";

export function planLines(plan: RequestPlan, request: ExplainedRequest): string[] {
  const { rule, response, target, filters, destinations } = plan;
  const lines: string[] = [];
  if (filters.length > 0) {
    const rows = filters.map(({ app, name, effect }) => [`  ${app}`, name, effect]);
    lines.push("filters:", ...alignColumns(rows));
  }
  if (response !== null && response.lines.length > 0)
    lines.push("headers of the edge's response:", ...response.lines.map((line) => `  ${line}`));
  const route = routeLines({ rule, target, destinations }, request);
  // An edge of the previous release, which runs until an upgrade has finished, sends neither field.
  const isStopped = plan.outcome?.summary !== plan.admitted?.outcome.summary;
  if (isStopped && route.length > 0) lines.push("if the request gets further:");
  return [...lines, ...route];
}

/** Returns the last lines of the output, where a terminal keeps them in view. */
export function outcomeLines({ summary, assumptions }: Outcome): string[] {
  const rows = assumptions.map(({ subject, message }) => [
    `  ${subject.replaceAll("_", " ")}`,
    subject === "client_address" ? `${message}; pass the address with --client` : message,
  ]);
  const caveats = rows.length === 0 ? [] : ["the result depends on:", ...alignColumns(rows)];
  return [...caveats, `result: ${summary}`];
}

function routeLines(
  { rule, target, destinations }: Pick<RequestPlan, "rule" | "target" | "destinations">,
  request: ExplainedRequest,
): string[] {
  const lines: string[] = [];
  if (rule !== null) lines.push(`rule: routes.${rule.index}${rule.name ? ` (${rule.name})` : ""}`);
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
