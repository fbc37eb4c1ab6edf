/**
 * Keeps an app token from publishing a deleted protected app again, which would then lack its access rules.
 *
 * The store rejects such writes while it has the guard of the deletion, but that expires. The host therefore
 * records whether each token's app was protected when it last had a row, which also covers a deletion while
 * the host is stopped.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { guardedRulesOf } from "#model/rows/route-guards.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { TableFollower } from "#replica/store/thread/table-follower.ts";
import type { ApiTokens } from "./api-tokens.ts";

/** Follows the rows of the apps that have tokens on this host. */
export async function followProtectedApps(
  store: Pick<StoreClient, "watchTable" | "select">,
  tokens: ApiTokens,
  log: Logger,
): Promise<{ stop(): void }> {
  const read = async (apps: readonly string[]): Promise<void> => {
    if (apps.length === 0) return;
    const rows = await store.select(SETTINGS, [JSON.stringify(apps)]);
    await tokens.recordProtection(
      new Map(rows.map(([id, settings]) => [String(id), guardedRulesOf(settings).length > 0])),
    );
  };
  const follower = new TableFollower({
    store,
    table: "apps",
    readAll: () => Promise.resolve(),
    readKeys: (keys) =>
      read((JSON.parse(keys) as string[][]).flat().filter((id) => tokens.apps.has(id))),
    onError(error, times) {
      const text = `cannot record which apps are protected, so their tokens may be able to publish them again after a deletion; retrying: ${errorText(error)}`;
      if (times > 0) log.warn?.("protected-apps-not-saved", text, { times });
    },
  });
  await follower.start();
  tokens.onAppToken = (app) => follower.add([[app]]);
  follower.add([...tokens.apps].map((app) => [app]));
  return follower;
}

const SETTINGS =
  "SELECT id, settings FROM patina_apps WHERE id IN (SELECT value FROM json_each(?))";
