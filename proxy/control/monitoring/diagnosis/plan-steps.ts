/** Turns the data plane's prediction of a request into the steps `access` and `route`, each with its fix. */
import { DELETED_RULE, describeBrokenRule, SUSPENDED_RULE } from "#model/rows/suspensions.ts";
import type { Outcome, Rejection, RequestPlan } from "../../../data-plane/dry-run/request-plan.ts";
import { REQUEST_ERRORS } from "../../../filters/settings.ts";
import type { ExplainedRoute } from "../../../table-builder/route-views.ts";
import { type DiagnosedEdge, failed, note, ok, type Step } from "./steps.ts";
import { probeUpstreams } from "./upstream-probe.ts";

/** Returns whether the edge redirects the request to HTTPS, or would if the host had a certificate. */
export function isSentToHttps(plan: RequestPlan | undefined): boolean {
  return plan?.outcome.filter === HTTPS_REDIRECT;
}

export function accessSteps(route: ExplainedRoute): Step[] {
  const { app: destination, plan, brokenRules, appWithoutSettings } = route;
  if (appWithoutSettings !== undefined) {
    return [
      failed(
        "access",
        `this edge has not received the settings of ${appWithoutSettings}, and proxy.require_app_settings is on`,
        'Publish the app with its settings, or with "settings": {} if it is public',
      ),
    ];
  }
  const broken = brokenRules.map((rule) =>
    failed("access", describeBrokenRule(rule), brokenRuleRemedy(rule, destination)),
  );
  return plan === undefined ? broken : [...broken, ...filterSteps(plan)];
}

/** Checks the machines of the app to which `forward_auth` would send its check. */
export async function authSteps(
  edge: DiagnosedEdge,
  plan: RequestPlan | undefined,
  shouldProbe: boolean,
): Promise<Step[]> {
  const { authRoute = null, rejections = [] } = plan?.admitted ?? {};
  const route = authRoute === null ? null : await edge.routeOf(authRoute);
  if (route === null) return [];
  const steps = [
    ...(rejections.some(({ error }) => error === "AUTH_UNAVAILABLE") ? [noMachineStep(route)] : []),
    ...(shouldProbe ? await probeUpstreams(edge, route) : []),
  ];
  return steps.map((one) => ({ ...one, step: "access", message: `forward auth: ${one.message}` }));
}

export function routeSteps(route: ExplainedRoute): Step[] {
  const { plan, candidates, owner } = route;
  const outcome = plan?.admitted.outcome;
  const [destination] = plan?.destinations ?? [];
  if (outcome?.kind === "machine" || outcome?.kind === "region")
    return candidates.length > 0 ? [] : [note("route", outcome.summary)];
  if (destination?.isForbidden === true) {
    return [
      failed(
        "route",
        `the app ${destination.app} does not exist, or does not accept requests from this rule`,
        `Check the spelling, and add the rule's app to the setting \`route_from\` of ${destination.app}`,
      ),
    ];
  }
  if (outcome?.filter) return ruleSteps(plan as RequestPlan, owner?.app);
  if (candidates.length === 0) return [noMachineStep(route)];
  return outcome?.error?.startsWith("ROUTE_") ? [unusableMachinesStep(outcome)] : [];
}

function brokenRuleRemedy(rule: string, app: string | null): string {
  if (rule === SUSPENDED_RULE) return `Run \`patina apps resume ${app}\``;
  if (rule === DELETED_RULE)
    return "Publish the app again, or delete its remaining hostnames and machines";
  return (
    `Run \`patina status\` for the cause. If hosts disagree about the rule, choose it on the app's owner with` +
    ` \`patina apps set ${app} ${rule}=...\`. If a later release has written it, upgrade this edge`
  );
}

function filterSteps(plan: RequestPlan): Step[] {
  const { outcome, admitted } = plan;
  if (outcome.filter === "block list") {
    const remedy = "If that is not intended, change it with `patina blocklist`";
    return [failed("access", "block list: closes this client's connections", remedy)];
  }
  if (admitted.outcome.error === "TCP_DENIED") {
    const text = "the app denies all TCP connections, because its access rules need HTTP";
    return [failed("access", text, "Move the TCP service to an app without such rules")];
  }
  const isRedirected = isSentToHttps(plan);
  // A preflight or an ACME challenge never meets the later filters, whereas a client follows a redirect.
  if (!isRedirected && outcome.status !== null && outcome.status < 300) return [];
  return admitted.rejections.flatMap((rejection) => {
    const { name, error } = rejection;
    const isAboutHttps =
      name === HTTPS_REDIRECT || (isRedirected && error === "CLIENT_CERT_REQUIRED");
    const isInAuthSteps = error === "AUTH_UNAVAILABLE" && admitted.authRoute !== null;
    return isAboutHttps || isInAuthSteps ? [] : rejectionStep(rejection);
  });
}

function rejectionStep({ app, name, effect, status, error, dependsOnClient }: Rejection): Step {
  const text = `${name}: ${effect}`;
  if (error === "AUTH_FORBIDDEN") {
    const remedy = `Check the spelling of the auth app, and add ${app} to its setting \`auth_from\``;
    return failed("access", `${text}, which does not accept checks from ${app}`, remedy);
  }
  if (status === 401 || status === 429 || (dependsOnClient && status < 500))
    return note("access", text);
  return failed("access", text, changeRemedy(app));
}

/** Describes a routing rule's own response. Another app's blocking rule is unlikely to be intended. */
function ruleSteps({ admitted, response }: RequestPlan, hostApp: string | undefined): Step[] {
  const { app, status } = admitted.outcome;
  if (status === null) return [];
  if (app !== null && app !== hostApp && status >= 400)
    return [failed("access", `routing rules: ${app} responds with ${status}`, changeRemedy(app))];
  // An earlier filter responds instead.
  if (response?.status !== status) return [];
  return [(status < 400 ? ok : note)("route", `the edge itself responds with ${status}`)];
}

function unusableMachinesStep({ error, assumptions }: Outcome): Step {
  const load = assumptions.findLast(({ subject }) => subject === "load");
  if (error === "ROUTE_QUEUE_TIMEOUT" && load !== undefined) return note("route", load.message);
  return failed(
    "route",
    `${error}: ${REQUEST_ERRORS[error ?? ""]?.meaning}`,
    "Check the URL's scheme, the steering headers, and the state of the machines that are listed above",
  );
}

function noMachineStep({ app, plan, excluded }: ExplainedRoute): Step {
  const [first] = excluded;
  if (first === undefined)
    return failed(
      "route",
      `the app ${app ?? plan?.destinations[0]?.app} has no machines`,
      "Check the spelling of the app in the hostname and in its machines, or publish a machine",
    );
  const text = `no machine of ${app} can receive requests; ${first.machine}: ${first.reason}`;
  return failed("route", text, exclusionRemedy(first));
}

function exclusionRemedy({ machine, reason }: ExplainedRoute["excluded"][number]): string {
  if (reason.endsWith("is cordoned"))
    return `Run \`patina machines uncordon ${machine}\` on its host`;
  if (reason.endsWith("has been removed")) return "Publish a machine of the app on another host";
  if (reason.includes("this edge's own"))
    return `Publish the address on which the app listens, because ${machine} points at the edge's own listener`;
  return "Start or correct the machine. `patina status` on its host shows why a health check fails";
}

function changeRemedy(app: string): string {
  return `If that is not intended, change it with \`patina apps set ${app}\``;
}

/** The name of the filter. */
const HTTPS_REDIRECT = "HTTPS redirect";
