/** Checks each step of a request in the order in which a client meets them, for `patina explain`. */
import { normaliseHost, splitHostPort } from "#base/net/host-port.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import type { DiagnosisQuery } from "#replica/admin/admin-commands.ts";
import type { PatinaConfig } from "../../../config/config.ts";
import type { RequestPlan } from "../../../data-plane/dry-run/request-plan.ts";
import { limitKeysOf } from "../../../exchange/errors.ts";
import { REQUEST_ERRORS } from "../../../filters/settings.ts";
import { certificateStep } from "./certificate-step.ts";
import { clientErrorSteps } from "./client-error-step.ts";
import { probeEntrance } from "./entrance-probe.ts";
import { accessSteps, authSteps, isSentToHttps, routeSteps } from "./plan-steps.ts";
import { failureText, isServerFailure, recentFailures } from "./request-failures.ts";
import type { ExplainedRoute } from "../../../table-builder/route-views.ts";
import { type DiagnosedEdge, failed, note, ok, type Step, suspected } from "./steps.ts";
import { probeUpstreams } from "./upstream-probe.ts";

export async function requestSteps(
  edge: DiagnosedEdge,
  route: ExplainedRoute,
  query: DiagnosisQuery,
): Promise<Step[]> {
  const rules = route.owner === null ? [] : [...accessSteps(route), ...routeSteps(route)];
  const isAnsweredByRule = Boolean(route.plan?.admitted.outcome.filter);
  const isForwarded = !isAnsweredByRule && rules.every(({ result }) => result !== "failed");
  const [arrival, auth, upstreams] = await Promise.all([
    isPortClaim(query.host) ? refusalSteps(route.plan) : arrivalSteps(edge, route, query),
    isForwarded ? authSteps(edge, route.plan, query.probe === true) : [],
    query.probe && isForwarded ? probeUpstreams(edge, route) : [],
  ]);
  const path = [...arrival, ...rules, ...auth, ...upstreams];
  // A failed step, such as a missing certificate, already explains why redirects lead to no 2xx response.
  const isBroken = path.some(({ step, result }) => result === "failed" && step !== "dns");
  return [
    ...path,
    ...(isForwarded ? hangSteps(edge, route) : []),
    ...failureSteps(edge, route, query, upstreams),
    ...(isForwarded ? await clientErrorSteps(edge, route, query) : []),
    ...(isForwarded && !isBroken ? loopSteps(edge, route) : []),
  ];
}

/** Follows the edge's own redirect to HTTPS, because a browser would. */
export async function certificateSteps(
  edge: DiagnosedEdge,
  plan: RequestPlan | undefined,
  host: string,
): Promise<Step[]> {
  const isHttps = plan?.scheme === "https" || isSentToHttps(plan);
  if (!isHttps || edge.config.proxy.tls.addr === undefined || plan?.hostname === "") return [];
  return [await certificateStep(edge, nameOf(host))];
}

async function arrivalSteps(
  edge: DiagnosedEdge,
  { owner, plan }: ExplainedRoute,
  query: DiagnosisQuery,
): Promise<Step[]> {
  const { config } = edge;
  const { http, tls } = config.proxy;
  const name = nameOf(query.host);
  const listener = (plan?.scheme ?? "http") === "http" ? http : tls.addr;
  const steps =
    listener === undefined
      ? [missingHttps(config)]
      : [
          ...refusalSteps(plan),
          ...(query.probe ? await probeEntrance(edge, name, listener) : []),
          ...(plan?.outcome.kind === "no_connection" ? [] : portSteps(query, listener)),
          ...proxyHeaderSteps(edge),
        ];
  if (owner === null)
    return [
      ...steps,
      failed(
        "hostname",
        `${name} is not published on this edge`,
        "Compare its spelling with `patina routes`, or publish it",
      ),
    ];
  if (isSentToHttps(plan)) steps.push(...redirectSteps(config, name));
  return [...steps, ...(await certificateSteps(edge, plan, query.host))];
}

/** Reports a connection that no listener accepts. */
function refusalSteps(plan: RequestPlan | undefined): Step[] {
  const { kind, filter, error, summary = "" } = plan?.outcome ?? {};
  if (kind !== "no_connection" || filter !== null || error !== null) return [];
  return [failed("listener", summary, "Check the port, and run `patina status` on this edge")];
}

function missingHttps({ proxy }: PatinaConfig): Step {
  const text = "this edge has no HTTPS listener";
  if (proxy.trusted_proxies.length > 0)
    return note("listener", `${text}, so a proxy in front of it must terminate TLS`);
  return failed("listener", text, "Set `proxy.tls.addr` and add a certificate, or use plain HTTP");
}

function portSteps({ host, request, isSchemeAssumed }: DiagnosisQuery, listener: string): Step[] {
  const port = Number(/:(\d+)$/.exec(host)?.[1] ?? (request?.scheme === "https" ? 443 : 80));
  if (isSchemeAssumed || port === splitHostPort(listener).port) return [];
  return [
    note(
      "listener",
      `the URL has port ${port}, but this edge serves ${request?.scheme} on ${listener}; this works only if the port is forwarded`,
    ),
  ];
}

function proxyHeaderSteps(edge: DiagnosedEdge): Step[] {
  const count = edge.config.proxy.proxy_protocol_from.length > 0 ? edge.rejectedProxyHeaders() : 0;
  if (count === 0) return [];
  return [
    suspected(
      "listener",
      `this edge has closed connections that had no valid PROXY header (${count} since it started)`,
      "Unless these are health checks, enable the PROXY protocol on the load balancer, or remove its address from `proxy.proxy_protocol_from`",
    ),
  ];
}

function redirectSteps(config: PatinaConfig, name: string): Step[] {
  const { addr, public_port: port } = config.proxy.tls;
  const text = `the edge redirects to https://${name}${port === 443 ? "" : `:${port}`}`;
  if (addr === undefined) return [ok("redirect", text), missingHttps(config)];
  if (splitHostPort(addr).port === port) return [ok("redirect", text)];
  return [
    note(
      "redirect",
      `${text}, but listens on ${addr}; forward the port, or set proxy.tls.public_port`,
    ),
  ];
}

function hangSteps(edge: DiagnosedEdge, { app }: ExplainedRoute): Step[] {
  const cause = app === null ? null : edge.hangOf(app);
  if (cause === null) return [];
  return [
    failed(
      "requests",
      `${cause}: it accepts requests, but clients have waited until they disconnected`,
      "Read the app's log, and restart it. This step passes once a request has succeeded",
    ),
  ];
}

/**
 * Returns the latest distinct failures, including rejections such as an exceeded limit. A failure is only a note
 * if another step has just checked its cause.
 */
function failureSteps(
  edge: DiagnosedEdge,
  { owner }: ExplainedRoute,
  { probe = false, request: asked }: DiagnosisQuery,
  probes: readonly Step[],
): Step[] {
  if (owner === null) return [];
  // A gateway that accepts connections reveals nothing about the machines behind it.
  const isConnected =
    probes.length > 0 && probes.every(({ step, result }) => step !== "gateway" && result === "ok");
  const recent = recentFailures(edge, owner.app);
  const latest = [...Map.groupBy(recent, failureText).values()].flatMap((same) => same.slice(0, 1));
  latest.sort((one, other) => Number(isServerFailure(other)) - Number(isServerFailure(one)));
  const errors: Readonly<Record<string, { readonly meaning: string }>> = REQUEST_ERRORS;
  return latest.slice(0, FAILURES_MAX).map((request) => {
    const { id, time, error, status } = request;
    const meaning =
      error === null ? "The upstream has sent this status." : (errors[error]?.meaning ?? "");
    const limits = limitKeysOf(error ?? "").join(" and ");
    const text = `${time} ${failureText(request)}. ${meaning}${limits && ` See ${limits}.`}`;
    if (error === "IP_DENIED" && !asked?.clientAddress)
      return suspected(
        "requests",
        text,
        "Use --client to check the visitor's address against `ip_allow` and `ip_deny`",
      );
    if (error !== null && status !== null && status >= 400 && status < 499)
      return suspected(
        "requests",
        text,
        `The edge has rejected a request with ${status}. If that is not intended, ${limits ? `raise ${limits}` : `inspect it with \`patina requests ${id}\``}`,
      );
    const isChecked =
      error !== null && (PREDICTED_ERRORS.has(error) || (isConnected && CONNECT_ERROR.test(error)));
    if (isChecked || !isServerFailure(request) || !edge.isFailing(owner.app))
      return note("requests", text);
    return failed(
      "requests",
      text,
      `${hintFor(error, probe)}\`patina requests ${id}\` shows each attempt`,
    );
  });
}

/** The edge does not record where redirects lead, so it cannot confirm a loop. */
function loopSteps(edge: DiagnosedEdge, { owner }: ExplainedRoute): Step[] {
  if (owner === null || !edge.hasOnlyRedirected(owner.app)) return [];
  return [
    suspected(
      "requests",
      `this edge has sent redirects for ${owner.app}, but no 2xx response, so clients may be in a redirect loop`,
      "If the app redirects to HTTPS, make it trust X-Forwarded-Proto. If a proxy in front of this edge terminates TLS, add it to `proxy.trusted_proxies`",
    ),
  ];
}

function hintFor(error: string | null, wasProbed: boolean): string {
  if (error === null) return "Read the app's log. ";
  if (!wasProbed && CONNECT_ERROR.test(error)) return "Use --probe to test the connection. ";
  return /^UPSTREAM_(?:RESET|RESPONSE)$/.test(error)
    ? "Check that the service's protocol (http, https or h2c) matches the app, and read the app's log. "
    : "";
}

function nameOf(host: string): string {
  return normaliseHost(host).replace(/^\[(.*)\]$/, "$1");
}

const FAILURES_MAX = 3;
const CONNECT_ERROR = /^UPSTREAM_(?:CONNECT|GATEWAY)/;
/** These errors follow from the current settings, certificates and machines, which the earlier steps check. */
const PREDICTED_ERRORS: ReadonlySet<string> = new Set([
  "ACCESS_RULE_INVALID",
  "APP_SETTINGS_MISSING",
  "AUTH_FORBIDDEN",
  "HTTPS_NOT_READY",
  "ROUTE_NO_MACHINE",
  "RULE_FORBIDDEN",
]);
