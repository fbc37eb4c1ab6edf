/** Checks each step of a request in the order in which a client meets them, for `patina explain`. */
import { DELETED_RULE, describeBrokenRule, SUSPENDED_RULE } from "#model/rows/suspensions.ts";
import { waitsForCertificate } from "#base/net/https-state.ts";
import { redirectsToHttps } from "#base/net/public-names.ts";
import { normaliseHost, splitHostPort } from "#base/net/host-port.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import type { DiagnosisQuery } from "#replica/admin/admin-commands.ts";
import { mayCheck } from "#routing/rules/app-consent.ts";
import { appRouteOf } from "#routing/table/app-routes.ts";
import type { PatinaConfig } from "../../../config/config.ts";
import { limitKeysOf } from "../../../exchange/errors.ts";
import { REQUEST_ERRORS } from "../../../filters/settings.ts";
import { certificateStep } from "./certificate-step.ts";
import { clientErrorSteps } from "./client-error-step.ts";
import { probeEntrance } from "./entrance-probe.ts";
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
  const isForwarded = !route.plan?.response && rules.every(({ result }) => result !== "failed");
  const [arrival, auth, upstreams] = await Promise.all([
    isPortClaim(query.host) ? [] : arrivalSteps(edge, route, query),
    isForwarded ? authSteps(edge, route, query) : [],
    query.probe && isForwarded ? probeUpstreams(edge, route) : [],
  ]);
  const path = [...arrival, ...rules, ...auth, ...upstreams];
  // A failed step, such as a missing certificate, already explains why redirects lead to no 2xx response.
  const isBroken = path.some(({ step, result }) => result === "failed" && step !== "dns");
  return [
    ...path,
    ...failureSteps(edge, route, query),
    ...(isForwarded ? await clientErrorSteps(edge, route, query) : []),
    ...(isForwarded && !isBroken ? loopSteps(edge, route) : []),
  ];
}

/** Follows the edge's own redirect to HTTPS, because a browser would. */
async function arrivalSteps(
  edge: DiagnosedEdge,
  { owner, service }: ExplainedRoute,
  query: DiagnosisQuery,
): Promise<Step[]> {
  const { config } = edge;
  const { http, tls } = config.proxy;
  const name = nameOf(query.host);
  const isTlsOff =
    tls.addr !== undefined &&
    waitsForCertificate(owner?.redirectsHttps, config.acme !== undefined) &&
    // The certificate step reports a data plane that does not respond.
    (await edge.httpsStateOf(normaliseHost(query.host)).catch(() => "missing")) === "off";
  const staysOnHttp =
    isTlsOff || (tls.redirect_http === "public" && !redirectsToHttps("public", name));
  const isHttps = query.isSchemeAssumed
    ? tls.addr !== undefined && !staysOnHttp
    : query.request?.scheme === "https";
  const listener = isHttps ? tls.addr : http;
  const steps =
    listener === undefined
      ? [missingHttps(config)]
      : [
          ...(query.probe ? await probeEntrance(edge, name, listener) : []),
          ...portSteps(query, listener),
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
  const isChallenge = query.request?.target.startsWith("/.well-known/acme-challenge/") === true;
  const isRedirected =
    !isHttps &&
    !isChallenge &&
    !isTlsOff &&
    redirectsToHttps(owner.redirectsHttps ?? tls.redirect_http, name);
  if (isRedirected) steps.push(...redirectSteps(config, name));
  const needsCertificate =
    (isHttps || isRedirected) && tls.addr !== undefined && service?.tcp !== "passthrough";
  return needsCertificate ? [...steps, await certificateStep(edge, name)] : steps;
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

function accessSteps(route: ExplainedRoute): Step[] {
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
    failed(
      "access",
      describeBrokenRule(rule),
      rule === SUSPENDED_RULE
        ? `Run \`patina apps resume ${destination}\``
        : rule === DELETED_RULE
          ? "Publish the app again, or delete its remaining hostnames and machines"
          : `Run \`patina status\` for the cause. If hosts disagree about the rule, choose it on the app's owner with` +
            ` \`patina apps set ${destination} ${rule}=...\`. If a later release has written it, upgrade this edge`,
    ),
  );
  // Each filter words its effect, which starts with a fixed verb.
  const filters = (plan?.filters ?? []).flatMap(({ app, name, effect }) => {
    const text = `${name}: ${effect}`;
    if (/^(?:requires|use --client)/.test(effect)) return note("access", text);
    if (!/^(?:denies|closes|holds|responds? with [45])/.test(effect)) return [];
    const command = name === "block list" ? "patina blocklist" : `patina apps set ${app}`;
    return failed("access", text, `If that is not intended, change it with \`${command}\``);
  });
  return [...broken, ...filters];
}

/** Checks the app to which the destination's `forward_auth` would send this request. */
async function authSteps(
  edge: DiagnosedEdge,
  { app, plan, settings }: ExplainedRoute,
  { probe }: DiagnosisQuery,
): Promise<Step[]> {
  const auth = settings.find(({ name }) => name === "forward_auth")?.value as
    | { readonly app: string; readonly service?: string }
    | undefined;
  const isRequired = plan?.filters.some(
    (one) => one.app === app && one.name === "forward auth" && one.effect.startsWith("requires"),
  );
  if (app === null || auth === undefined || !isRequired) return [];
  const route = await edge.routeOf(appRouteOf(auth.app, auth.service));
  if (route === null) return [];
  if (
    !mayCheck(
      app,
      auth.app,
      Object.fromEntries(route.settings.map(({ name, value }) => [name, value])),
    )
  )
    return [
      failed(
        "access",
        `forward auth: the app ${auth.app} does not accept checks from ${app}`,
        `Check the spelling of ${auth.app}, and add ${app} to its setting \`auth_from\``,
      ),
    ];
  const steps = [
    ...routeSteps({ ...route, app: auth.app }),
    ...(probe ? await probeUpstreams(edge, route) : []),
  ];
  return steps.map((one) => ({ ...one, step: "access", message: `forward auth: ${one.message}` }));
}

function routeSteps({ app, plan, candidates, excluded, settings }: ExplainedRoute): Step[] {
  if (plan?.response) {
    const { status } = plan.response;
    return [(status < 400 ? ok : note)("route", `the edge itself responds with ${status}`)];
  }
  if (plan?.destinations[0]?.isForbidden === true) {
    const target = plan.destinations[0].app;
    return [
      failed(
        "route",
        `the app ${target} does not accept requests from this rule`,
        `Add the rule's app to the setting \`route_from\` of ${target}`,
      ),
    ];
  }
  if (candidates.length > 0) return [];
  const [first] = excluded;
  if (first === undefined)
    return [
      failed(
        "route",
        `the app ${app ?? plan?.destinations[0]?.app} has no machines`,
        "Check the spelling of the app in the hostname and in its machines, or publish a machine",
      ),
    ];
  const text = `no machine of ${app} can receive requests; ${first.machine}: ${first.reason}`;
  const mayStart =
    settings.some(({ name, value }) => name === "auto_start_machines" && value === true) &&
    excluded.some(({ reason }) => /"(?:stopped|suspended|starting)"/.test(reason));
  if (mayStart)
    return [note("route", `no machine of ${app} is running, so a request will start one`)];
  return [failed("route", text, exclusionRemedy(first))];
}

function exclusionRemedy({ machine, reason }: ExplainedRoute["excluded"][number]): string {
  if (reason.endsWith("is cordoned"))
    return `Run \`patina machines uncordon ${machine}\` on its host`;
  if (reason.endsWith("has been removed")) return "Publish a machine of the app on another host";
  if (reason.includes("this edge's own"))
    return `Publish the address on which the app listens, because ${machine} points at the edge's own listener`;
  return "Start or correct the machine. `patina status` on its host shows why a health check fails";
}

/** Returns the latest distinct failures, including rejections such as an exceeded limit. */
function failureSteps(
  edge: DiagnosedEdge,
  { owner }: ExplainedRoute,
  { probe = false, request: asked }: DiagnosisQuery,
): Step[] {
  if (owner === null) return [];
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
    if (!isServerFailure(request) || !edge.isFailing(owner.app)) return note("requests", text);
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
  if (!wasProbed && /^UPSTREAM_(?:CONNECT|GATEWAY)/.test(error))
    return "Use --probe to test the connection. ";
  return /^UPSTREAM_(?:RESET|RESPONSE)$/.test(error)
    ? "Check that the service's protocol (http, https or h2c) matches the app, and read the app's log. "
    : "";
}

function nameOf(host: string): string {
  return normaliseHost(host).replace(/^\[(.*)\]$/, "$1");
}

const FAILURES_MAX = 3;
