/** Authenticates the API's scoped tokens, and serves the routes that manage them. */
import { isApiOpen } from "../../../../replica/api/api-access.ts";
import { LocalTargets } from "../../../relay/host/local-targets.ts";
import type { ControlService, ServiceHooks } from "../../service.ts";
import { ApiTokens } from "./api-tokens.ts";
import { containerWarningOf, portWarningOf } from "./port-warning.ts";
import { followProtectedApps } from "./protected-apps.ts";
import { TOKEN_ROUTES, type TokenState } from "./token-routes.ts";

export const TOKENS_SERVICE: ControlService<TokenState> = {
  name: "tokens",
  routes: TOKEN_ROUTES,
  describe: () => import("./operations.ts"),
  async start({ config, stateFolder, replica, log }) {
    if (isApiOpen(config.api)) return acceptTokens(null);
    const tokens = await ApiTokens.open(`${config.db.path}.tokens`, log);
    const follower = await followProtectedApps(replica.store, tokens, log);
    const targets = new LocalTargets(config, stateFolder);
    return {
      ...acceptTokens(tokens),
      warnAboutNetworks: (some) =>
        [portWarningOf, containerWarningOf]
          .flatMap((warningOf) => warningOf(some, config, targets) ?? [])
          .join(" ") || null,
      stop: () => follower.stop(),
    };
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
