/**
 * Handles the hostnames of a deleted site that another host still declares under another app, as it does after
 * the first hostname has changed only here. Such a hostname returns to that app if the app has the same access
 * rules. Otherwise the deleted site stays, because deleting a file must not restore an old password.
 */
import { encodeSiteRecord, siteRecordId } from "#model/rows/site-records.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { HostnameDocument } from "#replica/store/write/objects.ts";
import type { Origin } from "#replica/store/write/origins.ts";
import { DIGEST_INTERIM } from "../../../apps/objects/claim-digests.ts";
import { objectKey } from "../../../apps/objects/object-key.ts";
import type { Publisher } from "../../../apps/objects/publisher.ts";
import { readSettings, unmetRules } from "../../docker/label-settings.ts";
import { authAppOf } from "../../../apps/objects/auth-app.ts";
import { forEachObject } from "../../passes/each-object.ts";
import type { Wanted } from "../../source-update.ts";
import { findDeclaringSites, type SitesReview } from "./site-states.ts";

export class ReturnedHostnames {
  readonly #publisher: Publisher;
  readonly #store: Pick<StoreClient, "select">;
  /** The deleted apps to which edges may still route a returned hostname. */
  readonly #unconfirmed = new Set<string>();

  constructor(publisher: Publisher, store: Pick<StoreClient, "select">) {
    this.#publisher = publisher;
    this.#store = store;
  }

  /** Skips the objects of the deleted sites that are still in use. Rejects if the store fails. */
  async review(
    wanted: ReadonlyMap<string, Wanted>,
    obsolete: readonly Origin[],
    review: SitesReview,
  ): Promise<void> {
    const { backend, nodeId } = this.#publisher;
    const orphans = await this.#findOrphans(wanted, obsolete);
    const declaring = await findDeclaringSites(this.#store, new Set(orphans.keys()), nodeId);
    const kept = new Set<string>();
    for (const [id, { stored, unit }] of orphans) {
      const sites = declaring.get(id) ?? [];
      const [heir] = sites;
      if (heir === undefined || sites.some(({ appId }) => appId === stored.appId)) continue;
      if (await this.#hasRulesOf(heir.appId, stored.appId)) {
        await this.#handOver(stored, heir.appId, unit);
        // The next pass includes the heir, and decides whether this host keeps the hostname.
        review.skipped.add(objectKey("hostnames", id));
        continue;
      }
      kept.add(stored.appId);
      review.problems.push(
        `${unit}: the deleted site ${stored.appId} stays, because ${heir.host} declares ${id} with other` +
          " access rules; update or delete that host's file",
      );
    }
    for (const appId of this.#unconfirmed)
      if (await review.waits.hasReachedEdges(appId, "returned")) this.#unconfirmed.delete(appId);
    const apps = new Set([...kept, ...this.#unconfirmed].flatMap((id) => [id, authAppOf(id)]));
    for (const { kind, id } of apps.size > 0 ? obsolete : []) {
      const stored = await backend.get(kind, id);
      if (apps.has(stored !== null && "appId" in stored ? stored.appId : id))
        review.skipped.add(objectKey(kind, id));
    }
  }

  /** Returns this host's hostnames of the sites that it no longer declares. */
  async #findOrphans(wanted: ReadonlyMap<string, Wanted>, obsolete: readonly Origin[]) {
    const { backend, nodeId, origins } = this.#publisher;
    const orphans = new Map<string, { stored: HostnameDocument; unit: string }>();
    await forEachObject(obsolete, async ({ kind, id, claim }) => {
      const stored = kind === "hostnames" ? await backend.get(kind, id) : null;
      if (stored?.nodeId !== nodeId || wanted.has(objectKey("apps", stored.appId))) return;
      if (origins.has(objectKey("apps", siteRecordId(stored.appId, nodeId))))
        orphans.set(id, { stored, unit: claim?.unit ?? "" });
    });
    return orphans;
  }

  async #hasRulesOf(heirId: string, appId: string): Promise<boolean> {
    const { backend } = this.#publisher;
    const [heir, app] = await Promise.all([
      backend.get("apps", heirId),
      backend.get("apps", appId),
    ]);
    if (heir === null) return false;
    return unmetRules(readSettings(app?.settings), readSettings(heir.settings).values).length === 0;
  }

  /** A record without a definition makes this host keep the hostname until the site's owner takes it over. */
  async #handOver(stored: HostnameDocument, appId: string, unit: string): Promise<void> {
    const publisher = this.#publisher;
    const claim = { source: "files", unit, digest: DIGEST_INTERIM };
    const id = siteRecordId(appId, publisher.nodeId);
    const name = encodeSiteRecord({
      declared: null,
      published: null,
      settings: null,
      former: [],
      hostnames: [],
    });
    if (!publisher.origins.has(objectKey("apps", id)))
      await publisher.putClaimed("apps", { id, name }, claim);
    await publisher.putClaimed("hostnames", { ...stored, appId }, claim);
    this.#unconfirmed.add(stored.appId);
  }
}
