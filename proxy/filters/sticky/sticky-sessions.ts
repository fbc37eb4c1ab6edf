/**
 * Sends a session's requests to the same machine, by an ID of the machine, a header of the client
 * or a cookie of the edge, in that order. It runs on every edge, and the edge that reaches the
 * machine labels the ID or sets the cookie. A rerouted request has a session only by such an ID,
 * and only in an app that it has not visited yet.
 */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { headerName, plainName, sentText } from "#model/settings/foreign-syntax.ts";
import { token, type ValueReader } from "#model/settings/setting-values.ts";
import { tagOf } from "#routing/pick/steering.ts";
import { CHANGED_REQUEST } from "#routing/rules/rule-effects.ts";
import { ruleRequestOf } from "#routing/rules/rule-request.ts";
import { CONTINUE, defineFilter, type Filter, type RequestView } from "../../exchange/filter.ts";
import { addLabel, issuedHeaderName, removeLabel } from "./issued-session.ts";
import type { MachineLabel } from "./machine-label.ts";
import { editsAny, receiveSession, sendSession } from "./forwarded-session.ts";
import { StickyCookie } from "./sticky-cookie.ts";

/**
 * Reads the attributes of a `Set-Cookie` header (RFC 6265 section 4.1), separated by semicolons. The
 * empty string restores the built-in default.
 */
const cookieAttributes: ValueReader<string> = {
  jsonSchema: { type: "string" },
  allowed:
    'cookie attributes such as "Path=/; Max-Age=3600; SameSite=Strict", from Path, Domain, Max-Age,' +
    " SameSite, Secure, HttpOnly and Partitioned, in at most 512 characters",
  read: (written) => {
    if (typeof written !== "string" || written.length > LENGTH_MAX) return undefined;
    const attributes = written
      .split(";")
      .map((one) => one.trim())
      .filter(Boolean);
    const text = attributes.join("; ");
    const isValid = text.length <= LENGTH_MAX && attributes.every((one) => ATTRIBUTE.test(one));
    return isValid ? text : undefined;
  },
};

const LENGTH_MAX = 512;
const ATTRIBUTE =
  /^(?:path=\/[!-~]*|domain=[a-z0-9.-]+|max-age=[1-9]\d{0,9}|samesite=(?:strict|lax|none)|secure|httponly|partitioned)$/i;

export const stickySessions = defineFilter({
  name: "sticky sessions",
  settings: {
    sticky_cookie: defineSetting(token, {
      writers: ["token", "namespace"],
      label: "owned",
      syntax: plainName,
    }),
    sticky_cookie_attributes: defineSetting(cookieAttributes, {
      writers: ["token", "namespace"],
      label: "owned",
      syntax: sentText,
    }),
    sticky_header: defineSetting(token, {
      writers: ["token", "namespace"],
      label: "owned",
      syntax: headerName,
    }),
    sticky_issued_header: defineSetting(issuedHeaderName, {
      writers: ["token", "namespace"],
      label: "owned",
      syntax: headerName,
    }),
  },
  onInvalid: "ignore",
  compile(settings): Filter | null {
    const header = settings.sticky_header?.toLowerCase() ?? "";
    const { sticky_cookie: name = "", sticky_cookie_attributes: attributes = "" } = settings;
    const issued = settings.sticky_issued_header?.toLowerCase() ?? "";
    if (header === "" && name === "" && issued === "") return null;
    const cookie = name === "" ? null : new StickyCookie(name, attributes);
    const isRelayed = editsAny(settings, cookie === null ? [header] : [header, "cookie"]);
    return {
      onRequest(request) {
        const isEdge = request.peer.isEdge === true;
        if ((isRelayed || issued !== "") && isEdge && receiveSession(request)) return CONTINUE;
        const label = issued === "" ? null : removeLabel(request, issued);
        if (label !== null && (!request.isRerouted || request.isFirstVisit)) {
          bind(request, label, true);
          if (!isEdge) sendSession(request);
          return CONTINUE;
        }
        if (request.isRerouted) return CONTINUE;
        steer(request, header, cookie);
        if (isRelayed && !isEdge) sendSession(request);
        return CONTINUE;
      },
      onResponse(request, response) {
        const { upstream } = response;
        if (issued !== "" && !upstream.isGateway) addLabel(response, issued);
        if (cookie === null || request.isRerouted || upstream.isGateway) return CONTINUE;
        if (tagOf(upstream.machineId) === request.steering.machineTag) return CONTINUE;
        const { scheme, peer } = request;
        const isHttps =
          scheme === "" ? peer.listener.isTls : scheme === "https" || scheme === "wss";
        response.addHeader("set-cookie", cookie.write(upstream, isHttps));
        return CONTINUE;
      },
    };
  },
});

/** The header takes priority over the cookie. */
function steer(request: RequestView, header: string, cookie: StickyCookie | null): void {
  const { steering } = request;
  // A header that another app's rule has changed is treated like the client's.
  const facts = request.get(CHANGED_REQUEST) === undefined ? request : ruleRequestOf(request).facts;
  const session = header === "" ? "" : facts.headerValues(header).join();
  if (session !== "") {
    request.steering = { ...steering, sessionTag: tagOf(session) };
    return;
  }
  const bound = cookie?.read(ruleRequestOf(request)) ?? null;
  if (bound !== null) bind(request, bound, false);
}

function bind(request: RequestView, bound: MachineLabel, waitsForTag: boolean): void {
  const { steering } = request;
  // With a cluster per region, only the edges of the machine's region know the machine.
  const preferredRegions = [...(bound.region ? [bound.region] : []), ...steering.preferredRegions];
  request.steering = { ...steering, machineTag: bound.machineTag, waitsForTag, preferredRegions };
}
