/**
 * Enforces the token scopes that routes declare. Everything that a route does not list is denied, so a
 * new route or query parameter needs an admin token until its `allow` names it.
 */
import { PatinaError } from "#base/errors.ts";
import type { ApiBackend } from "../api-types.ts";
import { type ApiToken, isClusterToken } from "./api-request.ts";
import { isCorrosionPath } from "./error-bodies.ts";
import type { ApiRoute } from "./route-table.ts";

/** Throws `TOKEN_SCOPE` unless the scope allows the request. `route` is undefined if none matches. */
export function assertRouteAllowed(
  scope: ApiToken["scope"],
  route: ApiRoute | undefined,
  { method, url }: { readonly method: string; readonly url: URL },
): void {
  if (scope === "admin") return;
  const parameters = route?.allow?.[scope];
  if (parameters === undefined) {
    throw scopeError(`a token with the scope "${scope}" cannot ${method} ${url.pathname}`);
  }
  for (const name of url.searchParams.keys()) {
    if (parameters.includes(name)) continue;
    throw scopeError(`a token with the scope "${scope}" cannot use the parameter ${name} here`);
  }
}

/** Throws `TOKEN_SCOPE` for a request that only `api.addr` accepts. */
export function assertClusterRequest(token: ApiToken | null, route: ApiRoute | undefined): void {
  if (!isClusterToken(token)) {
    const fix = "create one with `patina tokens create --cluster`";
    throw scopeError(`this address accepts only cluster tokens; ${fix}`);
  }
  if (route !== undefined && isCorrosionPath(route.path))
    throw scopeError(`${route.path} is served only on a host's api.addr`);
}

/** Returns the backend for app tokens, which denies SQL because it cannot be confined to one app. */
export function withoutDatabase(backend: ApiBackend): ApiBackend {
  const denied = Object.fromEntries(Object.keys(backend).map((name) => [name, denyOperation]));
  const { actorId, versions } = backend;
  return { ...(denied as unknown as ApiBackend), actorId, versions };
}

function denyOperation(): never {
  throw scopeError("an app token cannot perform this operation");
}

export function scopeError(message: string): PatinaError {
  return new PatinaError("TOKEN_SCOPE", message);
}
