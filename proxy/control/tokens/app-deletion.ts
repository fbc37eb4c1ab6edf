/** Warns an admin who deletes a protected app about the tokens that could publish it again. */
import { guardedRulesOf } from "#base/rows/route-guards.ts";
import type { ObjectBackend } from "../objects/object-backend.ts";
import type { ApiTokens } from "./api-tokens.ts";

/** The store rejects such writes only while it has the guard of the deletion, which expires. */
export function warnAboutTokens(
  backend: ObjectBackend,
  tokens: Pick<ApiTokens, "namesOfApp"> | null,
): ObjectBackend {
  if (tokens === null) return backend;
  return {
    ...backend,
    async remove(kind, id, conditions) {
      const app = kind === "apps" ? await backend.get(kind, id) : null;
      const written = await backend.remove(kind, id, conditions);
      const names = guardedRulesOf(app?.settings).length === 0 ? [] : tokens.namesOfApp(id);
      if (names.length === 0) return written;
      const warning =
        `revoke the app's tokens (${names.join(", ")}), because they can create a new app with this ID and` +
        " no access rules after an hour, once the app has no hostnames or machines";
      return { ...written, warnings: [...(written.warnings ?? []), warning] };
    },
  };
}
