/** Warns an admin who deletes a protected app about the tokens that remain valid. */
import { guardedRulesOf } from "#model/rows/route-guards.ts";
import type { ObjectBackend } from "../objects/object-backend.ts";
import type { ApiTokens } from "./api-tokens.ts";

/** The tokens cannot publish the deleted app, but would control a new app with the same ID. */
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
      const warning = `revoke the app's tokens (${names.join(", ")}), or they will have access to the next app with this ID`;
      return { ...written, warnings: [...(written.warnings ?? []), warning] };
    },
  };
}
