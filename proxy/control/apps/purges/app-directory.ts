/** Reads the apps and hostnames that purges refer to from this host's database. */
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { isLong, runSettingsTask } from "../objects/settings-runner.ts";
import type { AppDirectory } from "./purge-warnings.ts";

export function createAppDirectory(
  store: Pick<StoreClient, "getObject" | "listObjects">,
): AppDirectory {
  return {
    async settingsOf(appId) {
      const app = await store.getObject("apps", appId);
      const column = app?.settings ?? "";
      if (isLong(column)) return await runSettingsTask("read", column, { texts: [column] });
      if (app !== null) return APP_SETTINGS.readColumn(column).settings;
      const first = { appId, after: "", limit: 1 };
      const lists = [store.listObjects("machines", first), store.listObjects("hostnames", first)];
      return (await Promise.all(lists)).some((list) => list.length > 0) ? {} : null;
    },
    appOf: async (hostname) => (await store.getObject("hostnames", hostname))?.appId ?? null,
  };
}
