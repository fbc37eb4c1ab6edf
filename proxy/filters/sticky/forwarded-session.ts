/**
 * Carries a request's session to the edge of another region. That edge normally reads the session's header
 * or cookie itself, but cannot if another filter of the first edge removes or replaces it.
 */
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { headerKeyOf } from "#routing/rules/rule-request.ts";
import type { Rule } from "#routing/rules/rule-settings.ts";
import type { RequestView } from "../../exchange/filter.ts";

/** Returns whether an app's settings or rules edit one of these request headers. */
export function editsAny(settings: AppSettings, names: readonly string[]): boolean {
  const hasAuth = (settings["basic_auth"] ?? settings["forward_auth"]) !== undefined;
  const rules = (settings["routes"] ?? []) as readonly Rule[];
  const maps = [
    settings["request_headers"],
    ...rules.flatMap((rule) => [rule.request_headers, rule.add_request_headers]),
  ];
  const edited = [...new Set(maps.flatMap((map) => Object.keys(map ?? {})))].map(headerKeyOf);
  if (hasAuth) edited.push("authorization");
  return names.some((name) => edited.includes(headerKeyOf(name)));
}

export function sendSession(request: RequestView): void {
  const { sessionTag, machineTag, waitsForTag } = request.steering;
  request.addHeader(SESSION_HEADER, `${sessionTag};${machineTag}${waitsForTag ? ";wait" : ""}`);
}

/** Steers the request by the first edge's session. Returns false if that edge has sent none. */
export function receiveSession(request: RequestView): boolean {
  const [, session, machine, wait] = TAGS.exec(request.headerValues(SESSION_HEADER).join()) ?? [];
  if (session === undefined) return false;
  request.steering = {
    ...request.steering,
    sessionTag: Number(session),
    machineTag: Number(machine),
    waitsForTag: wait !== undefined,
  };
  return true;
}

/** Clients cannot send this header. */
const SESSION_HEADER = "x-forwarded-session";
const TAGS = /^(-1|\d{1,10});(-1|\d{1,10})(;wait)?$/;
