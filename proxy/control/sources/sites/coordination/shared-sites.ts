/**
 * Coordinates the hosts whose files declare the same site. Before each pass of the file source's reconciler, it
 * assigns the sites' owners with `site-owners.ts`, and delays the parts of a change that must wait for other hosts
 * or for the edges. The reconciler then writes the objects as usual, apart from those that the review skips.
 */
import { errorText } from "#base/errors.ts";
import { parseSiteRecordId, siteRecordId } from "#model/rows/site-records.ts";
import type { ContestedApp } from "#replica/store/access/access-sweep.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { Origin } from "#replica/store/write/origins.ts";
import { objectKey } from "../../../apps/objects/object-key.ts";
import type { Publisher } from "../../../apps/objects/publisher.ts";
import type { DatedEdits } from "../../files/edit-dates.ts";
import { forEachObject } from "../../passes/each-object.ts";
import type { PassScope } from "../../passes/pass-scope.ts";
import type { Wanted } from "../../source-update.ts";
import { isSiteMachine } from "../site-machines.ts";
import { findApiConflict } from "./api-apps.ts";
import { DefaultServices } from "./default-services.ts";
import { HeldRules } from "./held-rules.ts";
import { MovedHostnames } from "./moved-hostnames.ts";
import { NeededMachines } from "./needed-machines.ts";
import { ReturnedHostnames } from "./returned-hostnames.ts";
import { REPORT_MS, SiteOwners, type SiteOwnersOptions } from "./site-owners.ts";
import {
  definitionsIn,
  keysOf,
  readSiteStates,
  type SiteDefinition,
  type SitesReview,
  type SiteState,
  withDigestsOf,
} from "./site-states.ts";
import type { SiteWaits } from "./site-waits.ts";
import { StagedChanges } from "./staged-changes.ts";

interface SharedSitesOptions extends SiteOwnersOptions {
  readonly store: Pick<StoreClient, "select" | "readContestedApps">;
  /** Returns false while the database may lack the changes that other hosts have made. */
  readonly isCurrent: () => boolean;
}

/** The state of the file source at the start of a pass. */
export interface SitesPass {
  readonly scope: PassScope;
  /** The review may replace a site's app with an intermediate version. */
  readonly wanted: Map<string, Wanted>;
  /** Returns the objects that this host has published or taken over, and does not declare. */
  readonly findObsolete: () => readonly Origin[];
  /** The apps that two of this host's files define differently. */
  readonly ambiguous: readonly Wanted[];
  /** See `PassDraft`. */
  readonly ignoredHostnames: readonly Wanted[];
  /** Whether each file has been read, successfully or not. */
  readonly isRead: boolean;
  readonly waits: SiteWaits;
  readonly edits: DatedEdits;
}

export class SharedSites {
  readonly #options: SharedSitesOptions;
  readonly #publisher: Publisher;
  readonly #owners: SiteOwners;
  readonly #needed: NeededMachines;
  readonly #staged: StagedChanges;
  readonly #held: HeldRules;
  readonly #moved: MovedHostnames;
  readonly #returned: ReturnedHostnames;
  readonly #defaults: DefaultServices;
  /** The time since which a site has needed each machine that this host no longer declares. */
  #neededSinceMs = new Map<string, number>();
  /** The result of `findDue`. */
  #contested: readonly ContestedApp[] = [];
  #wasCurrent = false;

  constructor(options: SharedSitesOptions) {
    this.#options = options;
    this.#publisher = options.publisher;
    this.#owners = new SiteOwners(options);
    this.#needed = new NeededMachines(options.publisher, options.store);
    this.#staged = new StagedChanges(options.publisher);
    this.#returned = new ReturnedHostnames(options.publisher, options.store);
    this.#defaults = new DefaultServices(options.publisher);
    this.#held = new HeldRules(options.publisher, options.store);
    this.#moved = new MovedHostnames(options.publisher);
  }

  /** Returns the apps that the next review must include. Call it before each one. Rejects if the store fails. */
  async findDue(): Promise<readonly string[] | "all"> {
    // The sweep finds a contested app some time after its rows have changed.
    this.#contested = await this.#options.store.readContestedApps();
    const wasCurrent = this.#wasCurrent;
    this.#wasCurrent = this.#options.isCurrent();
    return this.#wasCurrent && !wasCurrent ? "all" : this.#contested.map(({ app }) => app);
  }

  /** Never rejects. A site whose state cannot be read or written is skipped. */
  async review(pass: SitesPass): Promise<SitesReview> {
    const { scope, wanted, findObsolete, waits } = pass;
    const definitions = definitionsIn(wanted.values(), pass.ignoredHostnames);
    const review: SitesReview = {
      scope,
      skipped: new Set(),
      outdated: new Set(),
      problems: [],
      warnings: new Map(),
      waits,
    };
    await this.#retainMachines(pass, review);
    await this.#assignOwners(pass, definitions, review);
    review.problems.push(...(await this.#moved.takeOver(wanted)));
    try {
      await this.#held.apply(wanted, review);
      await this.#defaults.add(wanted, review);
      await this.#staged.review(
        {
          definitions: [...definitions.values()].filter(
            ({ app }) => !review.skipped.has(objectKey("apps", app.document.id)),
          ),
          wanted,
          obsolete: findObsolete(),
        },
        review,
      );
    } catch (error) {
      scope.revisit(scope.appIds);
      for (const id of this.#held.sites) review.skipped.add(objectKey("apps", id));
      review.problems.push(`the machines of changed sites could not be read: ${errorText(error)}`);
    }
    return review;
  }

  /** Skips the obsolete machines that a site still needs, and the apps of such auth servers. */
  async #retainMachines({ wanted, findObsolete }: SitesPass, review: SitesReview): Promise<void> {
    const [before, nowMs, obsolete] = [this.#neededSinceMs, this.#options.nowMs(), findObsolete()];
    this.#neededSinceMs = new Map();
    try {
      await this.#defaults.keep(wanted, review);
      if (this.#options.isCurrent()) await this.#returned.review(wanted, obsolete, review);
      for (const { origin, siteId, appId } of await this.#needed.review(
        wanted,
        obsolete,
        review.waits,
      )) {
        const key = objectKey("machines", origin.id);
        review.skipped.add(key);
        if (appId !== siteId) review.skipped.add(objectKey("apps", appId));
        if (nowMs - this.#neededSinceMs.getOrInsert(key, before.get(key) ?? nowMs) >= REPORT_MS)
          review.problems.push(
            `${origin.claim?.unit}: ${key} is not removed, because the published version of the site` +
              ` ${siteId} needs it; update the site's file on the other hosts`,
          );
      }
    } catch (error) {
      review.scope.revisit(review.scope.appIds);
      review.problems.push(`the machines of sites could not be read: ${errorText(error)}`);
      for (const { kind, id } of obsolete.filter(isSiteMachine))
        review.skipped.add(objectKey(kind, id));
    }
  }

  async #assignOwners(
    { scope, wanted, findObsolete, ambiguous, isRead, edits }: SitesPass,
    definitions: ReadonlyMap<string, SiteDefinition>,
    review: SitesReview,
  ): Promise<void> {
    const obsolete = findObsolete();
    const obsoleteKeys = new Set(obsolete.map(({ kind, id }) => objectKey(kind, id)));
    const unitByApp = new Map<string, string>();
    for (const { kind, id, claim } of obsolete)
      if (kind === "apps") unitByApp.set(parseSiteRecordId(id)?.appId ?? id, claim?.unit ?? "");
    for (const [appId, { app }] of definitions) unitByApp.set(appId, app.unit);
    // Records are claimed, so that an older version deletes them after a downgrade.
    for (const appId of unitByApp.keys()) review.skipped.add(this.#recordKey(appId));
    for (const appId of definitions.keys()) scope.satisfied.add(this.#recordKey(appId));
    this.#owners.track(scope.appIds, { declared: definitions, all: unitByApp, isRead });
    const skippedUnits = new Set<string>();
    const skip = (appId: string, reason: string | null): void => {
      const definition = definitions.get(appId);
      const keys = definition ? keysOf(definition) : [objectKey("apps", appId)];
      const unit = unitByApp.get(appId);
      for (const key of keys) review.skipped.add(key);
      scope.revisit([appId]);
      if (unit !== undefined) skippedUnits.add(unit);
      if (reason !== null) review.problems.push(`${unit}: ${reason}`);
    };
    let states = new Map<string, SiteState>();
    const contested = this.#contested;
    let awaited = new Set<string>();
    try {
      awaited = await this.#held.detect(wanted, obsolete, scope);
      states = await readSiteStates(this.#options.store, [...unitByApp.keys()]);
    } catch (error) {
      review.problems.push(`the published sites could not be read: ${errorText(error)}`);
      for (const appId of unitByApp.keys()) skip(appId, null);
    }
    const isCurrent = this.#options.isCurrent();
    const ambiguousIds = new Set(ambiguous.map(({ document }) => document.id));
    const rejected = new Set<string>();
    await forEachObject(states, async ([appId, stored]) => {
      const { nodeId } = this.#publisher;
      const definition = definitions.get(appId);
      const state = definition ? withDigestsOf(definition, stored) : stored;
      const own = state.records.find(({ host }) => host === nodeId);
      const others = state.records.filter((record) => record !== own);
      const unit = unitByApp.get(appId) ?? "";
      const site = { ...state, appId, unit, own, others, obsoleteKeys, contested, review };
      const wasSite = state.records.length > 0 || obsoleteKeys.has(this.#recordKey(appId));
      if (definition === undefined && !wasSite) return;
      const isAmbiguous = ambiguousIds.has(appId);
      if (isCurrent) this.#moved.detect(appId, state, wanted);
      try {
        const conflict = definition && (await findApiConflict(this.#publisher, state, definition));
        if (conflict) rejected.add(appId);
        if (conflict) skip(appId, conflict);
        else if (!isCurrent || edits.unchecked.has(appId))
          skip(appId, this.#owners.describeWait(site, definition));
        else if (awaited.has(appId)) skip(appId, null);
        else if (definition === undefined) await this.#owners.leave(site, wanted);
        else await this.#owners.declare(site, definition, { isAmbiguous, edits });
      } catch (error) {
        skip(appId, `the site ${appId} could not be updated: ${errorText(error)}`);
      }
    });
    // A site's backends must not serve under the settings of the API's app.
    for (const [key, { site = "" }] of wanted) if (rejected.has(site)) review.skipped.add(key);
    // An obsolete hostname may belong to a site that was skipped.
    for (const { kind, id, claim } of obsolete)
      if (kind === "hostnames" && skippedUnits.has(claim?.unit ?? ""))
        review.skipped.add(objectKey(kind, id));
  }

  #recordKey(appId: string): string {
    return objectKey("apps", siteRecordId(appId, this.#publisher.nodeId));
  }
}
