/** Suggests why an app has 4xx responses but no 2xx response. The edge counts these responses without recording them. */
import type { DiagnosisQuery } from "#replica/admin/admin-commands.ts";
import { appRouteOf } from "#routing/table/app-routes.ts";
import type { ExplainedRoute } from "../../../table-builder/route-views.ts";
import { type DiagnosedEdge, type Step, suspected } from "./steps.ts";

export async function clientErrorSteps(
  edge: DiagnosedEdge,
  route: ExplainedRoute,
  { host, request }: DiagnosisQuery,
): Promise<Step[]> {
  const { owner, plan } = route;
  if (owner === null || !edge.hasOnlyRejected(owner.app)) return [];
  const ofOwner = route.app === owner.app ? route : await edge.routeOf(appRouteOf(owner.app));
  const rules = settingOf(ofOwner, "routes") as readonly ExplainedRule[] | undefined;
  const rule = plan?.rule ? rules?.[plan.rule.index] : undefined;
  const sentHost =
    rule?.upstream_host || (settingOf(route, "upstream_host") as string | undefined) || host;
  // The query can contain a secret.
  const [path = "/"] = (plan?.target ?? "/").split("?");
  const prefix = rule?.match
    ?.map((one) => one.path_prefix ?? "/")
    .find((one) => one !== "/" && path.startsWith(one));
  const hostRemedy = `${sentHost} to the app's allowed hosts, or set \`upstream_host\``;
  return [
    suspected(
      "requests",
      `this edge has sent 4xx responses for ${owner.app}, but no 2xx response; the app receives Host ${sentHost} and the path ${path}`,
      prefix !== undefined && plan?.target === request?.target
        ? `If the app does not expect ${prefix}, set \`strip_prefix\` in the rule. Otherwise, add ${hostRemedy}`
        : `Add ${hostRemedy}. Also check that the app serves ${path}`,
    ),
  ];
}

interface ExplainedRule {
  readonly match?: readonly { readonly path_prefix?: string }[];
  readonly upstream_host?: string;
}

function settingOf(route: ExplainedRoute | null, wanted: string): unknown {
  return route?.settings.find(({ name }) => name === wanted)?.value;
}
