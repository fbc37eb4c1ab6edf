/**
 * Delays a change to a live site until the machines that it adds can serve and have reached the edges. Those
 * machines are published first, which is safe because the published definition sends no requests to them.
 * The part of a change that tightens access is not delayed.
 */
import type { AppDocument, MachineDocument } from "#replica/store/write/objects.ts";
import type { Origin } from "#replica/store/write/origins.ts";
import { DIGEST_INTERIM } from "../../../apps/objects/claim-digests.ts";
import { useOf } from "../../../apps/objects/documents/service-use.ts";
import { objectKey } from "../../../apps/objects/object-key.ts";
import type { Publisher } from "../../../apps/objects/publisher.ts";
import { authAppOf } from "../../../apps/objects/auth-app.ts";
import { addressOf, isServing, type Machine } from "../../../deploys/machine-health.ts";
import { copyToApp } from "../../../deploys/moved-machines.ts";
import { sampleMachines } from "../../app-holds.ts";
import { forEachObject } from "../../passes/each-object.ts";
import { appIdOf, type Wanted } from "../../source-update.ts";
import { isSiteMachine } from "../site-machines.ts";
import { usesAuthServer } from "./service-use.ts";
import type { SiteDefinition, SitesReview } from "./site-states.ts";
import { withStricterSettings } from "./stricter-settings.ts";

interface StagingPass {
  readonly definitions: readonly SiteDefinition[];
  readonly wanted: ReadonlyMap<string, Wanted>;
  readonly obsolete: readonly Origin[];
}

interface Change {
  /** The machines that the change waits for. */
  readonly awaited: readonly Wanted[];
  /** The apps whose other objects stay as they are in the meantime. */
  readonly frozenApps: readonly string[];
  /** The hostnames that still lead to another app. */
  readonly moving: readonly Wanted[];
  /** The apps that lose those hostnames. */
  readonly losing: readonly string[];
}

export class StagedChanges {
  readonly #publisher: Publisher;
  /** The site to which each deleted app has lost its hostnames, until the edges have that change. */
  readonly #successors = new Map<string, string>();
  /** The sites whose change was delayed in the previous pass. */
  #delayed = new Set<string>();

  constructor(publisher: Publisher) {
    this.#publisher = publisher;
  }

  /** Skips the objects that must not change yet. Rejects if the store fails. */
  async review(pass: StagingPass, review: SitesReview): Promise<void> {
    const pending = pass.definitions.filter(({ app, hostnames }) =>
      [app, ...hostnames].some((one) => this.#isPending(one)),
    );
    const objects = pending.length > 0 ? [...pass.wanted.values()] : [];
    const bySite = Map.groupBy(objects, ({ site }) => site);
    const changes: Change[] = [];
    const moving = new Set<string>();
    const delayed = new Set<string>();
    const isDeleted = (appId: string): boolean => !pass.wanted.has(objectKey("apps", appId));
    const found = await forEachObject(pending, async (definition) => {
      const all = bySite.get(definition.app.document.id) ?? [];
      const machines = all.filter(({ kind }) => kind === "machines");
      return { definition, change: await this.#changeOf(definition, machines) };
    });
    for (const { definition, change } of found) {
      const { id } = definition.app.document;
      // A hostname that moves between two live sites has nothing to wait for.
      const isStaged = this.#delayed.has(id) || change.awaited.some((one) => this.#isPending(one));
      const isAlias = change.moving.length > 0 && !this.#isPending(definition.app);
      const isSettled = isAlias && !isStaged && !change.losing.some(isDeleted);
      if (change.awaited.length === 0 || isSettled) continue;
      for (const appId of change.frozenApps.filter(isDeleted)) this.#successors.set(appId, id);
      if (change.moving.length > 0) moving.add(id);
      const awaited = change.awaited.map(({ document }) => document as MachineDocument);
      const { waitMs, previous } = await this.#prepare(definition.app, change, isDeleted);
      const handover = review.waits.findHandover(id, awaited, { startMs: waitMs, previous });
      if (handover === null && moving.has(id))
        await this.#copyReplaced(definition.app, previous, { next: awaited, waitMs });
      // A change that cannot wait any longer must not precede its machines.
      for (const one of handover === null || waitMs === 0 ? awaited : [])
        review.skipped.delete(objectKey("machines", one.id));
      if (handover !== null) delayed.add(id);
      if (handover !== null) changes.push(change);
      else if (moving.has(id)) review.waits.wait(id);
      if (handover?.delay)
        review.problems.push(
          `${definition.app.unit}: the change to the site ${id} is not applied yet: ${handover.delay}`,
        );
    }
    this.#delayed = delayed;
    for (const [appId, id] of this.#successors)
      if (!moving.has(id) && (await review.waits.hasReachedEdges(id, "moved")))
        this.#successors.delete(appId);
    if (changes.length + this.#successors.size > 0)
      for (const key of await this.#delayedBy(changes, pass)) review.skipped.add(key);
  }

  /**
   * Gives the apps that serve in the meantime the stricter rules of a change, and returns how long it may wait, and
   * the machines of the deleted apps whose hostnames it takes.
   */
  async #prepare(
    { document, unit }: Wanted,
    { awaited, frozenApps }: Change,
    isDeleted: (appId: string) => boolean,
  ): Promise<{ waitMs: number; previous: Machine[] }> {
    const publisher = this.#publisher;
    const next = document as AppDocument;
    const addresses = awaited.map((one) => addressOf(one.document as MachineDocument));
    const previous: Machine[] = [];
    let waitMs = WAIT_MAX_MS;
    for (const appId of new Set(frozenApps)) {
      // An app that only loses a hostname keeps its backends and its own rules.
      const isReplaced = appId === next.id || isDeleted(appId);
      const own = { appId, nodeId: publisher.nodeId };
      const isMoved = appId !== next.id && isReplaced;
      for (const old of isMoved ? await sampleMachines(publisher.backend, own) : []) {
        previous.push(old);
        if (addresses.includes(addressOf(old)) || !isServing(old, old.services[0]?.name ?? ""))
          continue;
        publisher.noteRemoval({ ...old, appId: next.id });
        waitMs &&= Infinity;
      }
      const stored = await publisher.backend.get("apps", appId);
      if (stored === null || frozenApps.some((one) => authAppOf(one) === appId)) continue;
      const settings = next.settings?.replaceAll(
        `"${authAppOf(next.id)}"`,
        `"${authAppOf(appId)}"`,
      );
      const { tightened } = publisher.compareProtection(appId, stored.settings, settings);
      if (tightened.length === 0) continue;
      const stricter = withStricterSettings(publisher, stored, settings);
      const isComplete =
        stricter?.names.length === tightened.length && !tightened.includes("forward_auth");
      if (!isReplaced || !isComplete || stored.nodeId !== publisher.nodeId) waitMs = 0;
      else
        await publisher.putClaimed("apps", stricter.app, {
          source: "files",
          unit,
          digest: DIGEST_INTERIM,
        });
    }
    return { waitMs, previous };
  }

  /** Lets the source's handover drain the backends of a renamed site, and return to them if the new ones fail. */
  async #copyReplaced(
    { document, unit }: Wanted,
    previous: readonly Machine[],
    { next, waitMs }: { next: readonly MachineDocument[]; waitMs: number },
  ): Promise<void> {
    const publisher = this.#publisher;
    const claim = { source: "files", unit, digest: DIGEST_INTERIM, isDraining: true } as const;
    const isCordoned = waitMs === Infinity;
    for (const old of previous.filter(({ id }) => isSiteMachine({ kind: "machines", id }))) {
      const id = await copyToApp(publisher, old, { appId: document.id, next, isCordoned, claim });
      if (id !== null && isCordoned) publisher.removedMachines.delete(old.id);
    }
  }

  async #changeOf({ app, hostnames }: SiteDefinition, machines: Wanted[]): Promise<Change> {
    const { backend, nodeId } = this.#publisher;
    const next = app.document as AppDocument;
    const stored = this.#isPending(app) ? await backend.get("apps", next.id) : null;
    const isAdded = ({ document }: Wanted): boolean => {
      const { appId, services } = document as MachineDocument;
      if (stored === null) return false;
      if (appId !== next.id) return !usesAuthServer(stored);
      return services.every(
        ({ name }) => useOf(stored, name) === "unused" && useOf(next, name) !== "unused",
      );
    };
    const added = machines.filter(isAdded);
    const frozenApps = added.length > 0 ? [next.id] : [];
    const moving: Wanted[] = [];
    const losing: string[] = [];
    for (const one of hostnames.filter((hostname) => this.#isPending(hostname))) {
      const hostname = await backend.get("hostnames", one.document.id);
      if (hostname?.nodeId !== nodeId || hostname.appId === next.id) continue;
      moving.push(one);
      losing.push(hostname.appId);
      frozenApps.push(hostname.appId, authAppOf(hostname.appId));
    }
    return {
      awaited: added.length === 0 && moving.length > 0 ? machines : added,
      frozenApps,
      moving,
      losing,
    };
  }

  async #delayedBy(changes: readonly Change[], pass: StagingPass): Promise<string[]> {
    const frozen = new Set(changes.flatMap(({ frozenApps }) => frozenApps));
    const awaited = new Set(changes.flatMap((change) => change.awaited));
    const moving = new Set(changes.flatMap((change) => change.moving));
    const delayed: string[] = [];
    for (const [key, one] of pass.wanted) {
      const isFrozen = frozen.has(appIdOf(one.document));
      if (moving.has(one) || (isFrozen && !awaited.has(one) && this.#isPending(one)))
        delayed.push(key);
    }
    for (const { kind, id } of pass.obsolete) {
      const stored = await this.#publisher.backend.get(kind, id);
      const appId = stored !== null && "appId" in stored ? stored.appId : id;
      if (frozen.has(appId) || this.#successors.has(appId)) delayed.push(objectKey(kind, id));
    }
    return delayed;
  }

  #isPending({ kind, document, digest }: Wanted): boolean {
    return this.#publisher.origins.get(objectKey(kind, document.id))?.claim?.digest !== digest;
  }
}

/** Limits the delay, unless the change takes the hostnames away from a backend that still serves. */
const WAIT_MAX_MS = 5_000;
