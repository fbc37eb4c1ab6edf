/**
 * Keeps a shared site's stricter access rule if one edit weakens it and replaces a backend, because the other
 * hosts' old backends still depend on the rule. The site's owner weakens it once every host has made the edit.
 */
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { AppDocument } from "#replica/store/write/objects.ts";
import type { Origin } from "#replica/store/write/origins.ts";
import { objectKey } from "../../../apps/objects/object-key.ts";
import type { Publisher } from "../../../apps/objects/publisher.ts";
import { forEachObject } from "../../passes/each-object.ts";
import type { PassScope } from "../../passes/pass-scope.ts";
import type { Wanted } from "../../source-update.ts";
import { isSiteMachine, serviceOf } from "../site-machines.ts";
import { isDeclaring } from "./site-role.ts";
import { readSiteStates, settingsDigestOf, type SitesReview } from "./site-states.ts";
import { withStricterSettings } from "./stricter-settings.ts";

export class HeldRules {
  readonly #publisher: Publisher;
  readonly #store: Pick<StoreClient, "select">;
  /** The sites whose edit has replaced a backend, until they have no rule to keep. */
  readonly sites = new Set<string>();

  constructor(publisher: Publisher, store: Pick<StoreClient, "select">) {
    this.#publisher = publisher;
    this.#store = store;
  }

  /**
   * Call it before the owners are assigned. Returns the sites whose owner awaits this host's edit. This host must not
   * record that edit while its old backend serves. Rejects if the store fails.
   */
  async detect(
    wanted: ReadonlyMap<string, Wanted>,
    obsolete: readonly Origin[],
    scope: PassScope,
  ): Promise<Set<string>> {
    const { backend, nodeId } = this.#publisher;
    for (const { kind, id, claim } of scope.claimed())
      if (kind === "apps" && claim?.digest.endsWith(HELD)) this.sites.add(id);
    const old = obsolete.filter(isSiteMachine);
    const declared = new Set(
      old.length > 0
        ? wanted
            .values()
            .flatMap(({ document }) => ("services" in document ? [serviceOf(document)] : []))
        : [],
    );
    const awaited = new Set<string>();
    await forEachObject(old, async ({ id }) => {
      const machine = await backend.get("machines", id);
      if (machine === null || !declared.has(serviceOf(machine))) return;
      this.sites.add(machine.appId);
      const hold = await this.#findHold(wanted.get(objectKey("apps", machine.appId)));
      if (hold?.isAgreed && hold.owner !== nodeId) awaited.add(machine.appId);
    });
    return awaited;
  }

  /** Call it after the owners are assigned. Restores the rules in `wanted`. Rejects if the store fails. */
  async apply(wanted: Map<string, Wanted>, review: SitesReview): Promise<void> {
    await forEachObject(this.sites, async (id) => {
      const key = objectKey("apps", id);
      const declared = wanted.get(key);
      const hold = await this.#findHold(declared);
      if (declared === undefined || hold === null || hold.hosts.length === 0) {
        this.sites.delete(id);
        return;
      }
      review.scope.revisit([id]);
      if (review.skipped.has(key) && !hold.isAgreed) return;
      wanted.set(key, { ...declared, document: hold.app, digest: declared.digest + HELD });
      const text = `${declared.unit}: the site ${id} keeps its stricter ${hold.names.join(" and ")}, which protects the old backends of other hosts; to finish the change, make the same edit on ${hold.hosts.join(", ")}`;
      review.problems.push(text);
      review.warnings.set(id, text);
    });
  }

  /** Returns the app with the published rules that a definition weakens, and the other hosts that lack the edit. */
  async #findHold(declared: Wanted | undefined) {
    if (declared?.site === undefined) return null;
    const next = declared.document as AppDocument;
    const stored = await this.#publisher.backend.get("apps", next.id);
    const stricter = stored && withStricterSettings(this.#publisher, next, stored.settings);
    if (!stored || !stricter) return null;
    const records = (await readSiteStates(this.#store, [next.id])).get(next.id)?.records ?? [];
    const digest = settingsDigestOf(next);
    const lacking = records.filter((one) => isDeclaring(one) && one.settings !== digest);
    return {
      ...stricter,
      owner: stored.nodeId,
      isAgreed: records.some(({ host, settings }) => host === stored.nodeId && settings === digest),
      hosts: lacking.map(({ host }) => host).filter((host) => host !== this.#publisher.nodeId),
    };
  }
}

/** Ends the digest of an app that is published with a rule which its definition has dropped. */
export const HELD = "+held";
