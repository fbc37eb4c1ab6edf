/** Connects the API's object backends to the revocation in `app-deletions.ts`. */
import { newDeletionId } from "#model/rows/app-deletions.ts";
import { scopeError } from "#replica/api/server/route-access.ts";
import type { AppGrant } from "../../token-info.ts";
import type { ObjectBackend } from "../objects/object-backend.ts";
import type { TokenState } from "./token-routes.ts";

/** Returns a backend whose deletion of an app also revokes the app's tokens. Sources do not use it. */
export function withRevocation(backend: ObjectBackend, state: TokenState | null): ObjectBackend {
  return {
    ...backend,
    async remove(kind, id, conditions) {
      if (kind !== "apps") return await backend.remove(kind, id, conditions);
      // An app without settings needs no row, but its tokens must end too.
      const needsRow = !state?.tokens?.apps.has(id) && !state?.cluster?.apps.has(id);
      const deletion = { id: newDeletionId(Date.now()), needsRow };
      const written = await backend.remove(kind, id, { ...conditions, deletion });
      await state?.deletions?.revokeEnded([id]);
      return written;
    },
  };
}

/**
 * Returns a backend that checks a token again after reading an app. One sync can deliver both a deletion and the
 * next app with that ID, which a request in progress would otherwise read before the token is revoked.
 */
export function whileValid(
  backend: ObjectBackend,
  grant: AppGrant,
  state: TokenState | null,
): ObjectBackend {
  return {
    ...backend,
    async get(kind, id) {
      const stored = await backend.get(kind, id);
      if (kind !== "apps") return stored;
      await state?.deletions?.revokeEnded([grant.app]);
      const issuer = "cluster" in grant ? state?.cluster : state?.tokens;
      if (issuer?.isRevoked(grant) === true) throw scopeError("the token has been revoked");
      return stored;
    },
  };
}
