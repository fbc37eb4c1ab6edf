/**
 * Combines the rules that a site's `paths` expand to with the site's other rules. A rule without a destination,
 * such as one that sets a timeout, leaves a request with the backend that `paths` chooses.
 */
import { SITE_PATH_SERVICE } from "../pick/service-choice.ts";
import type { Rule } from "./rule-settings.ts";

export function isSitePathRule({ to, match }: Rule): boolean {
  const isPrefix = match?.length === 1 && Object.keys(match[0] ?? {}).join() === "path_prefix";
  return isPrefix && to?.[0]?.service?.startsWith(SITE_PATH_SERVICE) === true;
}

export function hasDestination({ to = [] }: Rule): boolean {
  return to.some(({ app, service }) => (app ?? service) !== undefined);
}

/** Returns `own` with the destination and the remaining effects of `ofPath`. `all` are the app's rules. */
export function combineRules(own: Rule, ofPath: Rule, all: readonly Rule[]): Rule {
  const { upstream_host: host, to = [{}], ...fields } = own;
  // A site whose main backend is an origin adds that `Host` to its rules, and ends with a rule that only sets it.
  const last = all.at(-1) ?? {};
  const isOfMain = Object.keys(last).length === 1 && last.upstream_host === host;
  const headers = HEADER_FIELDS.map((name) => [name, { ...ofPath[name], ...own[name] }] as const);
  return {
    ...ofPath,
    ...fields,
    ...Object.fromEntries(headers.filter(([, values]) => Object.keys(values).length > 0)),
    ...(host !== undefined && !isOfMain && { upstream_host: host }),
    to: to.map((one) => (one.respond === undefined ? { ...ofPath.to?.[0], ...one } : one)),
  };
}

const HEADER_FIELDS = [
  "request_headers",
  "add_request_headers",
  "response_headers",
  "add_response_headers",
] as const;
