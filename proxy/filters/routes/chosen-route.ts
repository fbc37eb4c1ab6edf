/** Remembers the destination that rules have chosen for a request, and leads the request there. */
import { RULE_EFFECTS, type UpstreamOverrides } from "#routing/rules/rule-effects.ts";
import type { Destination } from "#routing/rules/split.ts";
import { PROXY_ERRORS } from "../../exchange/errors.ts";
import {
  CONTINUE,
  type REROUTE,
  type RequestSlot,
  type RequestView,
  type Verdict,
  type WAIT,
} from "../../exchange/filter.ts";
import { bytesOf } from "../../http/core/bytes.ts";
import { ROUTE_HEADER } from "../../http/edge-headers.ts";

interface NamedRoute extends Destination {
  readonly upstream?: UpstreamOverrides | null;
}

export interface ChosenRoute extends NamedRoute {
  /** No `split` applies any more, because one has been applied or a rule has named a version. */
  readonly isFinal: boolean;
  /** The request has been sent to this route, and the filter has not seen it there yet. */
  isArriving: boolean;
  /** A rule or split of another app has chosen the route. */
  readonly isForeign: boolean;
  /** The request has failed over to this version, and has not been suspended since. */
  isFailingOver: boolean;
}

export const CHOSEN: RequestSlot<ChosenRoute> = { name: "chosen route" };

/** Routes the request, or only steers it if its current route is the right one. */
export function follow(request: RequestView, destination: NamedRoute, isFinal: boolean): Verdict {
  const currentApp = request.app;
  const app = destination.app || currentApp;
  const { service, version, excludedVersions, sessionVersions, fallback } = destination;
  const isForeign = app !== currentApp;
  const isArriving = service !== "" || isForeign;
  const chosen = {
    app,
    service,
    version,
    excludedVersions,
    sessionVersions,
    fallback,
    upstream: destination.upstream ?? request.get(RULE_EFFECTS)?.upstream ?? null,
    isFinal,
    isArriving,
    isForeign,
    isFailingOver: false,
  };
  request.set(CHOSEN, chosen);
  return isArriving ? request.route(app, service) : arrive(request, chosen);
}

/** Restricts the request to the chosen versions, and names the route for the edge of another region. */
export function arrive(request: RequestView, chosen: ChosenRoute): typeof CONTINUE {
  const { version, excludedVersions, sessionVersions: tagVersions = null } = chosen;
  chosen.isArriving = false;
  if (hasVersions(chosen))
    request.steering = { ...request.steering, version, excludedVersions, tagVersions };
  if (chosen.upstream) request.overrideUpstream(chosen.upstream);
  if (request.peer.isEdge !== true) request.addHeaderLines(headerLineOf(chosen));
  return CONTINUE;
}

/**
 * Restarts a request with the split's fallback, if no machine of the chosen version could be reached in any
 * region. The filters run again, so that the cache stores the response under the version that sent it.
 */
export function failOver(request: RequestView, code: string): typeof CONTINUE | typeof REROUTE {
  const chosen = request.get(CHOSEN);
  if (chosen?.fallback === undefined) return CONTINUE;
  // Any other reset comes from the version itself, and a failover would hide a crashing canary.
  const isSilent = code === "UPSTREAM_RESET" && request.canLeaveSilentHost;
  if (!isSilent && !UNAVAILABLE.includes(code)) return CONTINUE;
  // The hostname may have moved to another app, whose rules have not seen the request.
  if (request.isRerouted || !request.canResend || request.app !== chosen.app) return CONTINUE;
  const { version, excludedVersions, sessionVersions } = chosen.fallback;
  const versions = { version, excludedVersions, sessionVersions, fallback: undefined };
  request.set(CHOSEN, { ...chosen, ...versions, isArriving: true, isFailingOver: true });
  return request.restart();
}

/**
 * Suspends a request that is failing over until the current call has returned. Its first pick can fail
 * while the client's connection is still parsing it, and the body cannot be sent until that has finished.
 */
export function suspend(request: RequestView, chosen: ChosenRoute): typeof WAIT {
  chosen.isFailingOver = false;
  return request.wait(Promise.resolve(), SUSPEND_MS_MAX, PROXY_ERRORS.ROUTE_NO_MACHINE);
}

/** The lines are cached, because encoding one costs about as much as matching the rule. */
function headerLineOf(chosen: ChosenRoute): Uint8Array {
  const { app, service, version, excludedVersions, sessionVersions: set, upstream } = chosen;
  // Each destination in an app's settings has its own array, which therefore identifies it.
  const cached = LINES.get(excludedVersions);
  if (cached?.app === app && cached.service === service && cached.upstream === upstream)
    return cached.line;
  const versions = version || excludedVersions.map((one) => `!${one}`).join(",");
  const value = `app=${app.replaceAll(/[^!-~]|;/g, "?")};service=${service};version=${versions}`;
  const session = set ? `;session=${set.isExcluding ? "!" : ""}${set.versions.join()}` : "";
  // Earlier releases cannot apply the overrides. With this prefix, they do not follow the route either.
  const prefix = upstream
    ? `upstream=${upstream.host},${upstream.responseMs},${upstream.bodyMs};`
    : "";
  const line = bytesOf(`${ROUTE_HEADER}: ${prefix}${value}${session}\r\n`);
  LINES.set(excludedVersions, { app, service, upstream, line });
  return line;
}

/** Returns the route that the first edge has named, or null if it has named none. */
export function routeOfFirstEdge(request: RequestView): NamedRoute | null {
  const [written = ""] = request.headerValues(ROUTE_HEADER);
  const [prefix = "", host = "", responseMs, bodyMs] = OVERRIDES.exec(written) ?? [];
  const [, app, service = "", versions = "", not, listed] =
    FIELDS.exec(written.slice(prefix.length)) ?? [];
  if (app === undefined) return null;
  const isExcluding = versions.startsWith("!");
  return {
    app,
    service,
    upstream:
      prefix === "" ? null : { host, responseMs: Number(responseMs), bodyMs: Number(bodyMs) },
    version: isExcluding ? "" : versions,
    excludedVersions: isExcluding ? versions.slice(1).split(",!") : [],
    sessionVersions:
      listed === undefined
        ? undefined
        : { isExcluding: not === "!", versions: listed.split(",").filter(Boolean) },
  };
}

export function hasVersions({ version, excludedVersions }: Destination): boolean {
  return version !== "" || excludedVersions.length > 0;
}

/** Errors after which no machine has acted on the request, or a retry was safe anyway. */
const UNAVAILABLE = [
  "ROUTE_NO_MACHINE",
  "ROUTE_NO_GATEWAY",
  "ROUTE_REGION_UNKNOWN",
  "ROUTE_REGION_LOOP",
  "ROUTE_HOST_DOWN",
  "UPSTREAM_CONNECT",
  "UPSTREAM_CONNECT_TIMEOUT",
  "UPSTREAM_GATEWAY",
];
const SUSPEND_MS_MAX = 1_000;
const LINES = new WeakMap<
  object,
  Pick<NamedRoute, "app" | "service"> & { upstream: unknown; line: Uint8Array }
>();
const OVERRIDES = /^upstream=([^,;]*),(\d+),(\d+);/;
const FIELDS = /^app=([^;]+);service=([^;]*);version=([^;]*)(?:;session=(!?)([^;]*))?/;
