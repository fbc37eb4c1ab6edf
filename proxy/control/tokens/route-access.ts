/**
 * Lists the requests that read-only tokens and app tokens may send. Everything else is denied, so a
 * new route, method or query parameter needs an admin token until it is added here.
 */
import { PatinaError } from "#base/errors.ts";
import type { Grant } from "./token-documents.ts";

/** Throws `TOKEN_SCOPE` unless the scope allows the request. */
export function assertRouteAllowed(scope: Grant["scope"], method: string, url: URL): void {
  if (scope === "admin") return;
  const line = `${method} ${url.pathname}`;
  const rule = RULES[scope].find(({ pattern }) => pattern.test(line));
  if (rule === undefined) throw scopeError(`a token with the scope "${scope}" cannot ${line}`);
  for (const name of url.searchParams.keys()) {
    if (rule.parameters.includes(name)) continue;
    throw scopeError(`a token with the scope "${scope}" cannot use the parameter ${name} here`);
  }
}

export function scopeError(message: string): PatinaError {
  return new PatinaError("TOKEN_SCOPE", message);
}

interface Rule {
  readonly pattern: RegExp;
  readonly parameters: readonly string[];
}

/** `line` is a regular expression for the method and the path, in which `ID` matches one segment. */
function allow(line: string, ...parameters: string[]): Rule {
  return { pattern: new RegExp(`^${line.replaceAll("ID", "[^/]+")}$`), parameters };
}

const SHARED = [
  allow("GET /v1/(apps|hostnames|machines)/?", "after", "limit", "app"),
  allow("GET /v1/(apps|hostnames|machines)/ID"),
  allow("GET /v1/requests/?", "app", "kind", "limit"),
  allow("GET /v1/requests/ID"),
  allow("GET /v1/wait", "version", "timeout"),
  // `dashboard-routes.ts` confines an app token to its app in these requests.
  allow("GET /v1/whoami"),
  allow("GET /v1/search", "q", "limit"),
  allow("GET /v1/apps/ID/(detail|traffic)"),
  allow("GET /v1/apps/ID/machines", "after", "limit"),
  allow("GET /v1/history", "app", "since", "before", "cursor", "limit"),
  // `usage-routes.ts` confines these requests to an app token's app.
  allow("GET /v1/usage", "after", "limit", "app"),
  allow("GET /v1/metrics/apps", "app"),
];

const RULES: Readonly<Record<"read" | "app", readonly Rule[]>> = {
  read: [
    ...SHARED,
    allow("GET /v1/nodes(/|/ID)?", "after", "limit"),
    allow("GET /v1/certificates(/|/ID)?", "after", "limit"),
    allow("GET /v1/status"),
    allow("GET /v1/(fleet|stalls|quarantine)"),
    allow("GET /v1/explain", "url", "method", "header", "client"),
    allow("GET /v1/blocklist"),
    allow("GET /v1/health", "gaps", "p99_lag", "max_queue", "queue_size", "failure_status"),
    allow("POST /v1/table_stats"),
    allow("POST /v1/queries", "timeout"),
    allow("POST /v1/subscriptions", "from", "skip_rows"),
    allow("GET /v1/subscriptions/ID", "from", "skip_rows"),
    allow("POST /v1/updates/ID"),
  ],
  // `app-backend.ts` confines these requests to the token's app.
  app: [
    ...SHARED,
    allow("PUT /v1/(apps|hostnames|machines)/ID", "strict"),
    allow("PATCH /v1/apps/ID"),
    allow("DELETE /v1/(hostnames|machines)/ID"),
    allow("POST /v1/machines/ID/(cordon|uncordon)"),
    allow("POST /v1/machines/ID/drain", "timeout"),
  ],
};
