/**
 * Moves a site's app and hostnames to the host that `site-role.ts` selects, without changing their content, and
 * writes this host's record of the site. The review skips them if another host's definition is in use.
 *
 * The claim on this host's record of a site holds the definition that the host last saw. It is not replicated,
 * and a restore or a rollback clears it, so neither can make an old file look like a change.
 */
import { isDeepStrictEqual } from "node:util";
import { PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { encodeSiteRecord, siteRecordId, type SiteRecord } from "#model/rows/site-records.ts";
import type { ContestedApp } from "#replica/store/access/access-sweep.ts";
import type { AppDocument, StoredObject } from "#replica/store/write/objects.ts";
import { DIGEST_INTERIM, DIGEST_PENDING } from "../../../apps/objects/claim-digests.ts";
import { objectKey } from "../../../apps/objects/object-key.ts";
import type { Publisher } from "../../../apps/objects/publisher.ts";
import { protectionDigestsOf } from "#proxy/filters/protection-changes.ts";
import { isRestricted } from "../../app-holds.ts";
import type { DatedEdits } from "../../files/edit-dates.ts";
import type { Wanted } from "../../source-update.ts";
import { findSeenEntries } from "../stale-edits.ts";
import {
  conflictingRulesOf,
  findRival,
  hasUnseenRule,
  hasWinningRules,
  isWeaker,
} from "./merged-rules.ts";
import { formerOf, type History, isDeclaring, roleOf, unpublished } from "./site-role.ts";
import {
  type HostRecord,
  isSameFile,
  keysOf,
  settingsDigestOf,
  type SiteDefinition,
  type SitesReview,
  type SiteState,
} from "./site-states.ts";

export interface SiteOwnersOptions {
  readonly publisher: Publisher;
  readonly nowMs: () => number;
  readonly log: Logger;
}

/** One site during one pass. */
interface Site extends SiteState {
  readonly appId: string;
  /** The file that declares the site, or last did. */
  readonly unit: string;
  readonly own: HostRecord | undefined;
  readonly others: readonly HostRecord[];
  readonly obsoleteKeys: ReadonlySet<string>;
  readonly contested: readonly ContestedApp[];
  readonly review: SitesReview;
  /** The result of `findSeenEntries`. */
  readonly seenEntries?: readonly string[] | undefined;
}

/** The sites of one pass, by the IDs of their apps. */
interface TrackedSites {
  readonly declared: ReadonlyMap<string, unknown>;
  /** Includes the sites that this host is leaving. */
  readonly all: ReadonlyMap<string, unknown>;
  /** Whether each file has been read, successfully or not. */
  readonly isRead: boolean;
}

export class SiteOwners {
  readonly #options: SiteOwnersOptions;
  readonly #publisher: Publisher;
  /** The digests of each declared app's access rules, which would otherwise be validated in every pass. */
  readonly #accessEntries = new WeakMap<object, string[]>();
  /** The sites of the last pass in which all files had been read. Null before the first such pass. */
  #known: Set<string> | null = null;
  /** Whether each app that a pass has included since then is a declared site. */
  readonly #isDeclaredSince = new Map<string, boolean>();
  /** The sites whose file has appeared while this process was running, until they have a record. */
  readonly #added = new Set<string>();
  /** The time since which each site has been waiting for a new owner. */
  readonly #vacantSinceMs = new Map<string, number>();
  /** The reason why the owner's definition could not be replaced, by the app's ID. */
  readonly #rejections = new Map<string, { digest: string; reason: string }>();

  constructor(options: SiteOwnersOptions) {
    this.#options = options;
    this.#publisher = options.publisher;
  }

  /** Call it at the start of each pass, with the apps of its scope. */
  track(appIds: readonly string[], { declared, all, isRead }: TrackedSites): void {
    for (const appId of appIds) {
      const isDeclared = declared.has(appId);
      const isKnown = this.#known?.has(appId);
      if (isDeclared && isKnown === false) this.#added.add(appId);
      if (isDeclared === (isKnown ?? false)) this.#isDeclaredSince.delete(appId);
      else this.#isDeclaredSince.set(appId, isDeclared);
      if (all.has(appId)) continue;
      for (const entries of [this.#added, this.#vacantSinceMs, this.#rejections])
        entries.delete(appId);
    }
    if (!isRead) return;
    this.#known ??= new Set();
    for (const [appId, isDeclared] of this.#isDeclaredSince) {
      if (isDeclared) this.#known.add(appId);
      else this.#known.delete(appId);
    }
    this.#isDeclaredSince.clear();
  }

  /** Returns the problem of a site that cannot be updated until this host is current, once that takes long. */
  describeWait({ appId, own }: Site, definition: SiteDefinition | undefined): string | null {
    if (definition?.digest === own?.declared) return null;
    return this.#waitedMs(appId) < REPORT_MS
      ? null
      : `the site ${appId} is not updated until this host has caught up with its cluster`;
  }

  /** Handles a site that this host's files declare. */
  async declare(
    state: Site,
    definition: SiteDefinition,
    { isAmbiguous, edits }: { readonly isAmbiguous: boolean; readonly edits: DatedEdits },
  ): Promise<void> {
    const site = { ...state, seenEntries: await findSeenEntries(this.#publisher, definition) };
    const { appId, owner, records } = site;
    const { digest } = definition;
    const isRepair =
      !isAmbiguous && (await hasWinningRules(this.#publisher, site.contested, definition));
    if (isRepair && owner === this.#publisher.nodeId) await this.#claim(site, "apps", appId);
    const { backend, nodeId: host } = this.#publisher;
    // The operator has taken the app over by hand.
    if (owner === host && site.own?.published === null) edits.accept(appId);
    const isOutdated = edits.outdated.has(appId);
    const isChanged =
      !isOutdated && (isRepair || (!isAmbiguous && (await this.#isChanged(site, definition))));
    const isClosed = isChanged && conflictingRulesOf(await backend.get("apps", appId)).length > 0;
    const role = roleOf({ host, digest, isChanged, isClosed, owner, records });
    if (role.kind !== "inherit") this.#vacantSinceMs.delete(appId);
    else site.review.scope.revisit([appId]);
    switch (role.kind) {
      case "publish":
        if (!isOutdated) return await this.#publish(site, definition);
        return await this.#keep(site, definition, site.own ?? { published: "", former: [] });
      case "keep":
        if (await this.#isRestored(site, definition)) return await this.#publish(site, definition);
        return await this.#keep(site, definition, site.own as HostRecord);
      case "replace":
        if (await this.#replace(site, definition, role.from))
          return await this.#publish(site, definition);
        return await this.#follow(site, definition, role.from);
      case "inherit":
        if (this.#waitedMs(appId) >= role.turn * TURN_MS)
          return await this.#inherit(site, definition, role.from, isOutdated);
        return await this.#follow(site, definition, role.from);
      case "follow":
        return await this.#follow(site, definition, role.from);
      case "foreign":
        return await this.#record(site, definition, unpublished(site.own));
    }
  }

  /** A file that is added is a change too, unless it is a copy of an earlier version or lacks an access rule. */
  async #isChanged({ appId, own, records }: Site, definition: SiteDefinition): Promise<boolean> {
    const { digest } = definition;
    if (own?.declared === digest) return false;
    const seen = this.#publisher.origins.get(this.#recordKey(appId))?.claim?.digest ?? "";
    if (seen !== "") return !isSameFile(definition, seen);
    if (!this.#added.has(appId) || records.some(({ former }) => former.includes(digest)))
      return false;
    return !isWeaker(this.#publisher, definition, await this.#publisher.backend.get("apps", appId));
  }

  async #publish(site: Site, definition: SiteDefinition): Promise<void> {
    const { own, others, owner, records } = site;
    const { digest } = definition;
    const isNew = own?.published !== digest || owner !== this.#publisher.nodeId;
    const rival = isNew ? undefined : await findRival(this.#publisher, site, definition);
    if (rival !== undefined && (await hasUnseenRule(this.#publisher, definition))) {
      const former = formerOf(rival.declared, records);
      return await this.#keep(site, definition, { published: rival.declared, former });
    }
    // A claim from before another host's definition was in use says nothing about the stored object.
    if (others.length > 0 && (isNew || rival !== undefined))
      for (const { kind, document } of [definition.app, ...definition.hostnames]) {
        const origin = this.#publisher.origins.get(objectKey(kind, document.id));
        if (origin?.claim?.source === SOURCE) await this.#claim(site, kind, document.id);
      }
    const former = isNew ? formerOf(digest, records) : own.former;
    await this.#record(site, definition, { published: digest, former });
    if (others.length > 0) await this.#collect(site, definition);
  }

  /** Keeps another host's definition published, and reports that this host's file is outdated. */
  async #keep(site: Site, definition: SiteDefinition, from: History): Promise<void> {
    const { appId, unit, review } = site;
    await this.#collect(site, null);
    const hostnames = await this.#hostnamesOf(appId);
    const kept = hostnames.filter(({ id }) => this.#isClaimed("hostnames", id)).map(({ id }) => id);
    const { published, former } = from;
    await this.#record(site, definition, { published, former, hostnames: kept });
    for (const key of [...keysOf(definition), ...kept.map((id) => objectKey("hostnames", id))])
      review.skipped.add(key);
    review.scope.revisit([appId]);
    review.problems.push(
      `${unit}: the site ${appId} is not applied, because it seems older than the published version;` +
        " update this file, or apply it with patina apply",
    );
  }

  /** Returns false if the owner rule protects the owner. The change is then not tried again. */
  async #replace(site: Site, { digest }: SiteDefinition, from: HostRecord): Promise<boolean> {
    try {
      await this.#takeApp(site, from);
      return true;
    } catch (error) {
      if (!(error instanceof PatinaError) || error.code !== "STORE_OWNER") throw error;
      // Another host has just taken the app over, so the next pass tries again.
      if (error.details["ownerId"] !== undefined) throw error;
      this.#rejections.set(site.appId, { digest, reason: error.message });
      return false;
    }
  }

  async #inherit(
    site: Site,
    definition: SiteDefinition,
    from: HostRecord,
    isOutdatedEdit: boolean,
  ): Promise<void> {
    const stored = await this.#publisher.backend.get("apps", site.appId);
    const { digest } = definition;
    // Deleting a file must neither remove an access rule nor leave a site public that this file protects.
    const isProtecting = isRestricted(definition.app.document) && !isRestricted(stored);
    const isOutdated =
      isOutdatedEdit ||
      (digest !== from.published &&
        !isProtecting &&
        (isWeaker(this.#publisher, definition, stored) || from.former.includes(digest)));
    await this.#takeApp(site, from);
    if (!isOutdated) return await this.#publish(site, definition);
    const published = from.published ?? "";
    const former = formerOf(published, [{ published: digest, former: from.former }]);
    await this.#keep(site, definition, { published, former });
  }

  async #follow(site: Site, definition: SiteDefinition, from: HostRecord): Promise<void> {
    const { appId, unit, review } = site;
    const { digest } = definition;
    const { stored, owned } = await this.#yield(site);
    const hostnames = [...definition.hostnames.map(({ document }) => document.id), ...owned];
    await this.#record(site, definition, { ...unpublished(site.own), hostnames });
    const agrees = digest === (from.published ?? from.declared);
    review.skipped.add(objectKey("apps", appId));
    for (const { id } of definition.hostnames.map(({ document }) => document)) {
      // A hostname that moves here from another of this host's sites is switched without a gap.
      const isMoving = agrees && !stored.has(id) && this.#isClaimed("hostnames", id);
      if (!isMoving) review.skipped.add(objectKey("hostnames", id));
    }
    if (agrees) {
      for (const key of keysOf(definition))
        if (review.skipped.has(key)) review.scope.relyOn(from.host, key);
      return;
    }
    review.scope.revisit([appId]);
    if (from.former.includes(digest)) review.outdated.add(appId);
    const rejection = this.#rejections.get(appId);
    review.problems.push(
      rejection?.digest === digest
        ? `${unit}: the change to the site ${appId} is not applied: ${rejection.reason}`
        : `${unit}: the site ${appId} differs from the version that ${from.host} has published; update` +
            ` this file, or apply it with "patina apps take-over ${appId}"`,
    );
  }

  /** Handles a site that this host no longer declares. Its objects stay while another host does. */
  async leave(site: Site, wanted: ReadonlyMap<string, Wanted>): Promise<void> {
    const { appId, unit, owner, own, others, review } = site;
    const { backend, nodeId } = this.#publisher;
    const heirs = others.filter(isDeclaring).map(({ host }) => host);
    const isOwner = owner === nodeId;
    const isNeeded = review.skipped.has(objectKey("apps", appId));
    const isShared = isOwner ? heirs.length > 0 || isNeeded : heirs.includes(owner ?? "");
    // The files may now define the app in the long form.
    if (isShared && !wanted.has(objectKey("apps", appId))) {
      const { owned: hostnames } = await this.#yield(site);
      if (isOwner || hostnames.length > 0) {
        const history = isOwner ? { published: null, former: [], ...own } : unpublished(site.own);
        await this.#record(site, null, { ...history, hostnames });
        review.skipped.add(objectKey("apps", appId));
        if (heirs.length === 0 || this.#waitedMs(appId) < REPORT_MS) return;
        const text = `the deleted site ${appId} stays, because it is also declared on ${heirs.join(", ")}`;
        return void review.problems.push(`${unit}: ${text}; start that host, or remove it`);
      }
    }
    if (isOwner) for (const one of others) if (!one.isMember) await this.#removeRecord(site, one);
    if (own !== undefined || this.#publisher.origins.has(this.#recordKey(appId)))
      await backend.remove("apps", siteRecordId(appId, nodeId));
  }

  /**
   * Drops the claims on the objects that another host has taken over. Returns the app's hostnames, and those
   * that this host no longer declares but keeps until the site's owner takes them over.
   */
  async #yield(site: Site): Promise<{ stored: Set<string>; owned: string[] }> {
    const { appId, owner, obsoleteKeys, review } = site;
    const publisher = this.#publisher;
    if (owner !== publisher.nodeId) await publisher.forget("apps", appId);
    const hostnames = await this.#hostnamesOf(appId);
    const owned: string[] = [];
    for (const { id, nodeId } of hostnames) {
      if (nodeId !== publisher.nodeId) await publisher.forget("hostnames", id);
      else if (obsoleteKeys.has(objectKey("hostnames", id))) owned.push(id);
    }
    for (const id of owned) review.skipped.add(objectKey("hostnames", id));
    return { stored: new Set(hostnames.map(({ id }) => id)), owned };
  }

  /**
   * Takes over the hostnames that the site has on other hosts. The reconciler then removes those that this host
   * does not declare. Also deletes the records of hosts that have left the cluster.
   */
  async #collect(site: Site, definition: SiteDefinition | null): Promise<void> {
    const { backend, nodeId } = this.#publisher;
    const hostnames = new Map((await this.#hostnamesOf(site.appId)).map((one) => [one.id, one]));
    for (const { id } of definition?.hostnames.map(({ document }) => document) ?? []) {
      const stored = hostnames.get(id) ?? (await backend.get("hostnames", id));
      if (stored !== null) hostnames.set(id, stored);
      // A concurrent owner may have removed the hostname, so the reconciler must write it again.
      else await this.#publisher.forget("hostnames", id);
    }
    for (const { id, nodeId: takeOverFrom } of hostnames.values()) {
      const record = site.others.find(({ host }) => host === takeOverFrom);
      if (takeOverFrom === nodeId || record?.hostnames.includes(id) !== true) continue;
      await this.#claim(site, "hostnames", id);
      const action = { kind: "takeOver", objectKind: "hostnames", id } as const;
      await backend.act(action, { takeOverFrom, isReleased: true });
    }
    for (const record of site.others)
      if (!record.isMember && Date.now() - record.updatedAtMs > ABANDONED_MS)
        await this.#removeRecord(site, record);
  }

  async #takeApp(site: Site, from: HostRecord): Promise<void> {
    const { appId: id } = site;
    const conditions = { takeOverFrom: from.host, isReleased: from.declared === null };
    await this.#claim(site, "apps", id);
    await this.#publisher.backend.act({ kind: "takeOver", objectKind: "apps", id }, conditions);
    const text = `this host has taken over the site ${id} from ${from.host}`;
    this.#options.log.info?.("site-taken-over", text, { app: id, node: from.host });
  }

  /** Detects that the operator has published this host's outdated definition through the API. */
  async #isRestored({ appId }: Site, { app, hostnames }: SiteDefinition): Promise<boolean> {
    const declared = new Set(hostnames.map(({ document }) => document.id));
    const stored = await this.#publisher.backend.get("apps", appId);
    if (stored === null || settingsDigestOf(stored) !== settingsDigestOf(app.document))
      return false;
    const published = new Map((await this.#hostnamesOf(appId)).map((one) => [one.id, one.tls]));
    const hasExtra = published
      .keys()
      .some((id) => !declared.has(id) && this.#isClaimed("hostnames", id));
    const isPublished = ({ document }: Wanted): boolean =>
      published.has(document.id) &&
      published.get(document.id) === ("tls" in document ? document.tls : undefined);
    return !hasExtra && hostnames.every(isPublished);
  }

  /** Writes this host's record if it has changed. A record without a definition releases the site. */
  async #record(
    { appId, unit, own }: Site,
    definition: SiteDefinition | null,
    fields: History & Partial<Pick<SiteRecord, "hostnames">>,
  ): Promise<void> {
    const { hostnames = definition?.hostnames.map(({ document }) => document.id) ?? [] } = fields;
    const name = encodeSiteRecord({
      ...fields,
      declared: definition?.digest ?? null,
      settings: definition && settingsDigestOf(definition.app.document),
      hostnames: [...new Set(hostnames)].toSorted(),
    });
    const claim = { source: SOURCE, unit, digest: definition?.digest ?? DIGEST_INTERIM };
    const before = this.#publisher.origins.get(this.#recordKey(appId))?.claim;
    const app = (definition?.app.document ?? {}) as Partial<AppDocument>;
    const accessEntries = this.#accessEntries.getOrInsertComputed(app, () =>
      protectionDigestsOf(app.settings, this.#publisher.appDefaults),
    );
    const isRecorded = isDeepStrictEqual(before, { ...before, ...claim, accessEntries });
    if (!isRecorded || own === undefined || encodeSiteRecord(own) !== name) {
      const id = siteRecordId(appId, this.#publisher.nodeId);
      const { backend, nodeId } = this.#publisher;
      // SQL that reassigns all of a host's apps also changes the owner of its records.
      const takeOverFrom = (await backend.get("apps", id))?.nodeId ?? nodeId;
      if (takeOverFrom !== nodeId) await backend.remove("apps", id, { takeOverFrom });
      await this.#publisher.putClaimed("apps", { id, name }, { ...claim, accessEntries });
    }
    this.#added.delete(appId);
  }

  async #removeRecord({ appId }: Site, { host }: HostRecord): Promise<void> {
    await this.#publisher.backend.remove("apps", siteRecordId(appId, host), { takeOverFrom: host });
  }

  /** Makes the reconciler write an object if it is declared, and remove it otherwise. */
  #claim({ unit, seenEntries }: Site, kind: Wanted["kind"], id: string): Promise<void> {
    const accessEntries = kind === "apps" ? seenEntries : undefined;
    const claim = { source: SOURCE, unit, digest: DIGEST_PENDING, accessEntries };
    return this.#publisher.saveOrigin({ kind, id, claim, names: [] });
  }

  #isClaimed(kind: Wanted["kind"], id: string): boolean {
    return this.#publisher.origins.get(objectKey(kind, id))?.claim?.source === SOURCE;
  }

  #hostnamesOf(appId: string): Promise<readonly StoredObject<"hostnames">[]> {
    return this.#publisher.backend.list("hostnames", { appId, after: "", limit: HOSTNAMES_MAX });
  }

  #recordKey(appId: string): string {
    return objectKey("apps", siteRecordId(appId, this.#publisher.nodeId));
  }

  #waitedMs(appId: string): number {
    const nowMs = this.#options.nowMs();
    return nowMs - this.#vacantSinceMs.getOrInsert(appId, nowMs);
  }
}

const SOURCE = "files";
/** Time for a host to take a site over, and for that change to arrive, before the next host tries. */
const TURN_MS = 5_000;
/** Time after which a site that waits for another host is reported. */
export const REPORT_MS = 30_000;
/** Minimum age of a record that is deleted because its host has no row in `nodes`. */
const ABANDONED_MS = 3_600_000;
/** Maximum number of a site's hostnames that change their owner with it. */
const HOSTNAMES_MAX = 10_000;
