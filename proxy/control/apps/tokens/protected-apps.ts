/**
 * Keeps an app token from publishing a deleted protected app again, which would then lack its access rules.
 *
 * The store rejects such writes while it has the guard of the deletion, but that expires. The host therefore
 * records whether each token's app was protected when it last had a row, which also covers a deletion while
 * the host is stopped. For a cluster token that record is also a row, which members that join later receive.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { guardedRulesOf } from "#model/rows/route-guards.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { TableFollower } from "#replica/store/thread/table-follower.ts";
import type { ApiTokens } from "./api-tokens.ts";
import type { ClusterTokens } from "./cluster/cluster-tokens.ts";
import type { AppState } from "./cluster/row-repair.ts";

/** Follows the rows of the apps that have host tokens or cluster tokens. `add` reads further apps. */
export async function followProtectedApps(
  store: Pick<StoreClient, "watchTable" | "select">,
  tokens: ApiTokens | null,
  log: Logger,
  shared: { readonly cluster: ClusterTokens; readonly node: string } | null = null,
): Promise<{ add(apps: readonly string[]): void; stop(): void }> {
  const isOfHost = (app: string): boolean => tokens?.apps.has(app) === true;
  const hasToken = (app: string): boolean =>
    isOfHost(app) || shared?.cluster.apps.has(app) === true;
  const read = async (apps: readonly string[]): Promise<void> => {
    if (apps.length === 0) return;
    const rows = await store.select(SETTINGS, [JSON.stringify(apps)]);
    const states = rows.map(([id, settings, owner]): [string, AppState] => [
      String(id),
      { isProtected: guardedRulesOf(settings).length > 0, isOwn: owner === shared?.node },
    ]);
    shared?.cluster.recordApps(new Map(states));
    if (!apps.some(isOfHost)) return;
    await tokens?.recordProtection(new Map(states.map(([id, one]) => [id, one.isProtected])));
  };
  const follower = new TableFollower({
    store,
    table: "apps",
    readAll: () => Promise.resolve(),
    readKeys: (keys) => read((JSON.parse(keys) as string[][]).flat().filter(hasToken)),
    onError(error, times) {
      const text = `cannot record which apps are protected, so their tokens may be able to publish them again after a deletion; retrying: ${errorText(error)}`;
      if (times > 0) log.warn?.("protected-apps-not-saved", text, { times });
    },
  });
  await follower.start();
  const add = (apps: readonly string[]): void => follower.add(apps.map((app) => [app]));
  if (tokens !== null) tokens.onAppToken = (app) => add([app]);
  add([...(tokens?.apps ?? [])]);
  return { add, stop: () => follower.stop() };
}

const SETTINGS =
  "SELECT id, settings, node_id FROM patina_apps WHERE id IN (SELECT value FROM json_each(?))";
