/** Assigns a check for the syntax of other proxies to every string in rules and splits. */
import { clientKey, headerMap } from "#model/settings/setting-syntax.ts";
import {
  headerName,
  hostname,
  matchedField,
  matchedValue,
  method,
  plainName,
  rewrittenPath,
  rulePath,
  sentText,
  unchecked,
} from "#model/settings/foreign-syntax.ts";
import { pathRegex, regexRewrite, valueRegex } from "#model/settings/regex-syntax.ts";

const respond = { headers: headerMap, body: sentText };
const destination = { app: unchecked, service: unchecked, version: unchecked, respond };

export const ROUTES_SYNTAX = {
  name: unchecked,
  hostnames: hostname,
  match: {
    path: rulePath,
    path_prefix: rulePath,
    path_regex: pathRegex,
    method,
    headers: [headerName, matchedField],
    cookies: [plainName, matchedField],
    query: [plainName, matchedValue],
    headers_regex: [headerName, valueRegex],
    cookies_regex: [plainName, valueRegex],
    query_regex: [plainName, valueRegex],
  },
  listeners: { address: unchecked },
  to: destination,
  sticky: clientKey,
  redirect: { host: sentText, path: rewrittenPath },
  respond,
  replace_prefix: rewrittenPath,
  replace_path: rewrittenPath,
  rewrite_path: regexRewrite,
  upstream_host: sentText,
  request_headers: headerMap,
  add_request_headers: headerMap,
  response_headers: headerMap,
  add_response_headers: headerMap,
} as const;

export const SPLIT_SYNTAX = { to: destination, sticky: clientKey };
