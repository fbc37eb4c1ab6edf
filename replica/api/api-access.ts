/** Derives from an `[api]` section whether the API requires a token, and which one. */
import { assert } from "#base/errors.ts";

interface ApiAccess {
  readonly authz?: Authz | undefined;
}

interface Authz {
  readonly "bearer-token"?: string | undefined;
  readonly required?: boolean | undefined;
}

/** Returns whether the API accepts requests without a token. */
export function isApiOpen({ authz }: ApiAccess): boolean {
  return authz?.required === false;
}

/** Returns the admin token of a running host's API, or null if the API is open. */
export function adminTokenOf(api: ApiAccess): string | null {
  if (isApiOpen(api)) return null;
  const token = api.authz?.["bearer-token"];
  assert(token !== undefined, "an effective config has an admin token");
  return token;
}

/** Returns the global API's config. It can change every region's routes, so it inherits the token. */
export function globalApiOf<Api extends ApiAccess>({ authz }: ApiAccess, global: Api): Api {
  // A global API with its own `authz` does not inherit `required = false`.
  const own = global.authz && { "bearer-token": authz?.["bearer-token"], ...global.authz };
  return { ...global, authz: own ?? authz };
}
