/** Authenticates the API's scoped tokens, and serves the routes that manage them. */
import { isApiOpen } from "#replica/api/api-access.ts";
import type { ControlService, ServiceHooks } from "../../service.ts";
import { ApiTokens } from "./api-tokens.ts";
import { AppDeletions } from "./app-deletions.ts";
import { followProtectedApps } from "./protected-apps.ts";
import { TOKEN_ROUTES, type TokenState } from "./token-routes.ts";

export const TOKENS_SERVICE: ControlService<TokenState> = {
  name: "tokens",
  routes: TOKEN_ROUTES,
  describe: () => import("./operations.ts"),
  async start({ config, replica, log, resources }) {
    const { store, direct, completeness } = replica;
    const tokens = isApiOpen(config.api)
      ? null
      : await ApiTokens.open(`${config.db.path}.tokens`, log);
    const awaitRows = () => completeness.awaitComplete();
    const { node } = config.replica;
    const deletions = await AppDeletions.start({ store, direct, awaitRows, node, tokens, log });
    resources.defer(() => deletions.stop());
    const follower = tokens && (await followProtectedApps(store, tokens, log));
    resources.defer(() => follower?.stop());
    return { ...acceptTokens(tokens), deletions };
  },
};

/** Returns the service's instance. It aborts a request when its token is revoked or expires. */
export function acceptTokens(tokens: ApiTokens | null): TokenState & ServiceHooks {
  return {
    tokens,
    authenticate(secret, response) {
      const token = tokens?.find(secret);
      if (!tokens || !token) return null;
      response.once(
        "close",
        tokens.watch(token, () => response.destroy()),
      );
      return token;
    },
  };
}
