/** Finds all objects that are linked to some others, by their declarations or by their rows in the store. */
import { parseSiteRecordId, siteRecordId } from "#model/rows/site-records.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { PAGE_ROWS } from "#replica/store/thread/table-follower.ts";
import { authAppOf } from "../../apps/objects/auth-app.ts";
import { idInKey, objectKey } from "../../apps/objects/object-key.ts";
import type { Publisher } from "../../apps/objects/publisher.ts";
import { isSiteMachine } from "../sites/site-machines.ts";
import { appIdOf, type SourceName } from "../source-update.ts";
import type { DeclarationIndex } from "./declaration-index.ts";
import { forEachObject } from "./each-object.ts";

interface ScopeBuilderOptions {
  readonly source: SourceName;
  readonly index: DeclarationIndex;
  readonly publisher: Publisher;
  readonly store: Pick<StoreClient, "select">;
}

export class ScopeBuilder {
  readonly #options: ScopeBuilderOptions;

  constructor(options: ScopeBuilderOptions) {
    this.#options = options;
  }

  /** Adds the linked objects to `keys`. Rejects if the store fails. */
  async expand(keys: Set<string>): Promise<void> {
    let added = [...keys];
    const add = (key: string): void => {
      if (!keys.has(key)) added.push(key);
      keys.add(key);
    };
    while (added.length > 0) {
      // The iteration includes the keys that it adds.
      for (const key of added) for (const other of this.#neighborsOf(key)) add(other);
      const visited = added;
      added = [];
      for (const key of await this.#readLinks(visited)) add(key);
    }
  }

  #neighborsOf(key: string): string[] {
    const { index, publisher } = this.#options;
    const id = idInKey("apps", key);
    if (id === null) return index.neighborsOf(key);
    const record = parseSiteRecordId(id);
    if (record !== null) return [objectKey("apps", record.appId)];
    // The ID of a long site's auth app is a hash, so only a link leads back to the site.
    const authKey = objectKey("apps", authAppOf(id));
    const hasAuthApp = this.#isClaimed(authKey) || index.declarationsOf(authKey).length > 0;
    index.link(authKey, hasAuthApp ? key : null);
    return [...index.neighborsOf(key), objectKey("apps", siteRecordId(id, publisher.nodeId))];
  }

  /** Links the hostnames and the undeclared machines to their stored apps. Returns the objects found. */
  async #readLinks(keys: readonly string[]): Promise<string[]> {
    const { index } = this.#options;
    const hostnames = keys.flatMap((key) => idInKey("hostnames", key) ?? []);
    const machines = keys.flatMap((key) => idInKey("machines", key) ?? []);
    const appByHostname = await this.#readApps(hostnames);
    const found = [...appByHostname.values()];
    for (const id of hostnames) {
      const key = objectKey("hostnames", id);
      const isKnown = index.has(key) || this.#isClaimed(key);
      index.link(key, (isKnown && appByHostname.get(id)) || null);
    }
    const undeclared = machines.filter((id) => {
      const key = objectKey("machines", id);
      if (!index.has(key) && this.#isClaimed(key)) return true;
      index.link(key, null);
      return false;
    });
    return [...found, ...(await forEachObject(undeclared, (id) => this.#readMachine(id))).flat()];
  }

  async #readApps(hostnames: readonly string[]): Promise<Map<string, string>> {
    const appByHostname = new Map<string, string>();
    for (let at = 0; at < hostnames.length; at += PAGE_ROWS) {
      const page = JSON.stringify(hostnames.slice(at, at + PAGE_ROWS));
      for (const [id, appId] of await this.#options.store.select(APPS_OF_HOSTNAMES, [page]))
        appByHostname.set(String(id), objectKey("apps", String(appId)));
    }
    return appByHostname;
  }

  async #readMachine(id: string): Promise<string[]> {
    const { index, publisher } = this.#options;
    const stored = await publisher.backend.get("machines", id);
    const appKey = stored && objectKey("apps", stored.appId);
    index.link(objectKey("machines", id), appKey);
    if (stored === null || appKey === null) return [];
    // A replaced machine cannot stay if another app has its address, but sites may share one.
    if (isSiteMachine({ kind: "machines", id })) return [appKey];
    const isOfOtherApp = (key: string): boolean =>
      this.#isClaimed(key) &&
      index.declarationsOf(key).some(({ document }) => appIdOf(document) !== stored.appId);
    const sharing = stored.services.flatMap(
      ({ address }) => Iterator.from(index.machinesAt(address)).find(isOfOtherApp) ?? [],
    );
    return [appKey, ...sharing];
  }

  #isClaimed(key: string): boolean {
    const { publisher, source } = this.#options;
    return publisher.origins.get(key)?.claim?.source === source;
  }
}

const APPS_OF_HOSTNAMES =
  "SELECT hostname, app_id FROM patina_hostnames WHERE hostname IN (SELECT value FROM json_each(?))";
