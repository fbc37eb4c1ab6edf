/** Derives from an `[api]` section whether the API requires a token, and which one. */
import { assert } from "#base/errors.ts";
import type { ApiConfig } from "../config.ts";

/** Returns whether the API accepts requests without a token. */
export function isApiOpen({ authz }: Pick<ApiConfig, "authz">): boolean {
  return authz?.required === false;
}

/** Returns the admin token of a running host's API, or null if the API is open. */
export function adminTokenOf(api: ApiConfig): string | null {
  if (isApiOpen(api)) return null;
  const token = api.authz?.["bearer-token"];
  assert(token !== undefined, "an effective config has an admin token");
  return token;
}
