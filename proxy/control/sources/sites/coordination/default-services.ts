/**
 * Gives a site its default service before its first named backend is published, and keeps it until the last
 * one is gone. Without a default, that backend would receive requests for every path, so it could neither
 * precede nor outlast the rule that leads to it.
 */
import type { AppDocument, MachineDocument } from "#replica/store/write/objects.ts";
import { SITE_PATH_SERVICE } from "#routing/pick/service-choice.ts";
import { DIGEST_INTERIM } from "../../../apps/objects/claim-digests.ts";
import { objectKey } from "../../../apps/objects/object-key.ts";
import type { Publisher } from "../../../apps/objects/publisher.ts";
import { sampleMachines } from "../../app-holds.ts";
import { forEachObject } from "../../passes/each-object.ts";
import type { Wanted } from "../../source-update.ts";
import { isSiteMachine } from "../site-machines.ts";
import type { SitesReview } from "./site-states.ts";

export class DefaultServices {
  readonly #publisher: Publisher;
  /** The apps whose new default has not reached the edges. */
  readonly #added = new Set<string>();
  /** The hosts that have had a named backend of each app that keeps its former default. */
  #kept = new Map<string, readonly string[]>();

  constructor(publisher: Publisher) {
    this.#publisher = publisher;
  }

  /** Adds the stored default to the apps in `wanted` that still need it. Other hosts' backends count too. */
  async keep(wanted: Map<string, Wanted>, review: SitesReview): Promise<void> {
    const kept = new Map<string, readonly string[]>();
    const machinesOf = groupMachines(wanted);
    await forEachObject(this.#changedApps(wanted), async ([key, app]) => {
      const next = app.document as AppDocument;
      if (next.defaultService) return;
      const defaultService = (await this.#publisher.backend.get("apps", next.id))?.defaultService;
      if (!defaultService || servicesOf(machinesOf(next.id)).join() !== defaultService) return;
      const machines = await sampleMachines(this.#publisher.backend, { appId: next.id });
      const ofSites = machines.filter(({ id }) => isSiteMachine({ kind: "machines", id }));
      const named = ofSites.filter((one) =>
        servicesOf([one]).some((name) => name !== defaultService),
      );
      const hosts = [
        ...new Set([...(this.#kept.get(key) ?? []), ...named.map(({ nodeId }) => nodeId)]),
      ];
      if (hosts.length === 0) return;
      if (named.length === 0 && (await review.waits.hasReachedEdges(next.id, "unnamed", hosts)))
        return;
      kept.set(key, hosts);
      review.scope.revisit([next.id]);
      wanted.set(key, {
        ...app,
        document: { ...next, defaultService },
        digest: `${app.digest}+default`,
      });
    });
    this.#kept = kept;
  }

  /** Writes only the new default of a live site, which changes no route, and skips its machines until the edges have it. */
  async add(wanted: ReadonlyMap<string, Wanted>, review: SitesReview): Promise<void> {
    const { backend, nodeId } = this.#publisher;
    const machinesOf = groupMachines(wanted);
    await forEachObject(this.#changedApps(wanted), async ([key, { document, unit }]) => {
      const { id, defaultService } = document as AppDocument;
      if (!defaultService || review.skipped.has(key)) return;
      const stored = await backend.get("apps", id);
      if (stored?.nodeId !== nodeId || stored.defaultService) return;
      // The reconciler must check whether the site may replace another source's app.
      if (this.#publisher.origins.get(key)?.claim?.source !== "files") return;
      if (servicesOf(machinesOf(id)).every((name) => name === defaultService)) return;
      if (servicesOf(await sampleMachines(backend, { appId: id })).join() !== defaultService)
        return;
      await this.#publisher.putClaimed(
        "apps",
        { ...stored, defaultService },
        { source: "files", unit, digest: DIGEST_INTERIM },
      );
      this.#added.add(id);
    });
    for (const appId of this.#added) {
      if (await review.waits.hasReachedEdges(appId, "default")) this.#added.delete(appId);
      else for (const { id } of machinesOf(appId)) review.skipped.add(objectKey("machines", id));
    }
  }

  #changedApps(wanted: ReadonlyMap<string, Wanted>): [string, Wanted][] {
    const { origins } = this.#publisher;
    return [...wanted].filter(
      ([key, { kind, site, digest }]) =>
        kind === "apps" && site !== undefined && origins.get(key)?.claim?.digest !== digest,
    );
  }
}

/** Returns a function that lists the declared machines of an app. */
function groupMachines(wanted: ReadonlyMap<string, Wanted>): (appId: string) => MachineDocument[] {
  const machines = wanted
    .values()
    .flatMap(({ document }) => ("services" in document ? [document] : []));
  const byApp = Map.groupBy(machines, ({ appId }) => appId);
  return (appId) => byApp.get(appId) ?? [];
}

/** Returns the distinct services that could receive any request. */
function servicesOf(machines: readonly MachineDocument[]): string[] {
  const names = machines.flatMap(({ services }) => services.map(({ name }) => name));
  return [...new Set(names)].filter((name) => !name.startsWith(SITE_PATH_SERVICE));
}
