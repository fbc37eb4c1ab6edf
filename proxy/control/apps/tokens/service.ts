/** Authenticates the API's host tokens and cluster tokens, and serves the routes that manage them. */
import { isApiOpen } from "#replica/api/api-access.ts";
import { MEMBERS_SERVICE } from "../../members/service.ts";
import type {
  ControlContext,
  ControlService,
  ServiceHooks,
  ServiceRequest,
} from "../../service.ts";
import { isClusterSecret, type AppGrant } from "../../token-info.ts";
import { ApiTokens } from "./api-tokens.ts";
import { AppDeletions } from "./app-deletions.ts";
import type { ClusterTokens, ClusterTokensOptions } from "./cluster/cluster-tokens.ts";
import { traceRequest } from "./history/recording-backend.ts";
import type { KeySource } from "./cluster/token-rows.ts";
import { TokenHistory } from "./history/token-history.ts";
import { followProtectedApps } from "./protected-apps.ts";
import { TOKEN_ROUTES, type TokenState } from "./token-routes.ts";

export const TOKENS_SERVICE: ControlService<TokenState> = {
  name: "tokens",
  routes: TOKEN_ROUTES,
  describe: () => import("./operations.ts"),
  async start(context) {
    const { config, replica, log, resources, queryEdge } = context;
    const { store, direct, completeness, actorId } = replica;
    const { node } = config.replica;
    const members = context.find(MEMBERS_SERVICE);
    const listOthers = async () =>
      (await members?.list())?.filter(({ name }) => name !== node) ?? [];
    const path = `${config.db.path}.tokens`;
    const tokens = isApiOpen(config.api) ? null : await ApiTokens.open(path, log);
    const keySource = Promise.withResolvers<KeySource>();
    const cluster = await openClusterTokens(context, keySource.promise, {
      revocationsPath: `${path}-revoked`,
      listOthers,
    });
    resources.defer(() => cluster?.stop());
    const awaitRows = () => completeness.awaitComplete();
    const member = { node, direct, log };
    const deletions = await AppDeletions.start({ ...member, store, awaitRows, tokens, cluster });
    resources.defer(() => deletions.stop());
    const shared = cluster && { cluster, node };
    const follower = (tokens ?? cluster) && (await followProtectedApps(store, tokens, log, shared));
    resources.defer(() => follower?.stop());
    await cluster?.start(async (apps) => {
      follower?.add(apps);
      await deletions.revokeEnded(apps);
    });
    const history = await TokenHistory.open({
      ...member,
      actorId,
      listOthers,
      path: `${path}-history`,
    });
    const stop = () => history.stop();
    return {
      ...acceptTokens(tokens, { cluster, history }),
      deletions,
      listHosts: async () => [node, ...(await listOthers()).map(({ name }) => name)],
      queryEdge,
      setKeySource: keySource.resolve,
      stop,
    };
  },
};

/** Returns the service's instance. It aborts a request when its token is revoked or expires. */
export function acceptTokens(
  tokens: ApiTokens | null,
  parts: Pick<TokenState, "cluster" | "history"> = {},
): TokenState & ServiceHooks {
  const { cluster, history } = parts;
  return {
    tokens,
    ...parts,
    traceRequest: history && ((request) => traceRequest(request as ServiceRequest, history)),
    authenticate(secret, response) {
      const abort = () => void response.destroy();
      const ofCluster = isClusterSecret(secret) ? cluster?.find(secret) : null;
      const token = ofCluster ?? tokens?.find(secret);
      if (!token) return null;
      const stopWatching = ofCluster
        ? cluster?.watch(ofCluster, abort)
        : tokens?.watch(token, abort);
      response.once("close", () => stopWatching?.());
      history?.recordRequest(token, response);
      return token;
    },
  };
}

/** Returns the app tokens of the host and of the cluster, including expired ones. */
export function listAppTokens(state: TokenState | null): readonly AppGrant[] {
  const own = state?.tokens?.appTokens ?? [];
  const shared = state?.cluster?.appTokens ?? [];
  if (own.length === 0) return shared;
  return shared.length === 0 ? own : [...own, ...shared];
}

/** Returns null unless this host is a member of a cluster whose CA can sign tokens. */
async function openClusterTokens(
  { config, cluster, replica, synced, log }: ControlContext,
  keySource: Promise<KeySource>,
  options: Pick<ClusterTokensOptions, "revocationsPath" | "listOthers">,
): Promise<ClusterTokens | null> {
  const { signer, uplink, gossip } = config;
  const caFile = gossip.standalone || gossip.plaintext ? undefined : gossip.tls?.ca_file;
  if (cluster === "global" || uplink !== undefined || caFile === undefined) return null;
  const { ClusterTokens } = await import("./cluster/cluster-tokens.ts");
  const { node } = config.replica;
  const loadKeys = signer === undefined ? null : async () => await (await keySource)();
  const { completeness } = replica.status() as { completeness: { cause: string | null } };
  const isRestored = completeness.cause === "restored";
  return new ClusterTokens({
    ...options,
    node,
    replica,
    synced,
    isRestored,
    caFile,
    loadKeys,
    log,
  });
}
