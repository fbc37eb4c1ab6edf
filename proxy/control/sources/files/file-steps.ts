/** Adds the steps of the file source to each pass of its reconciler: the review of sites, and the audit. */
import type { StoredObject } from "#replica/store/write/objects.ts";
import { objectKey } from "../../apps/objects/object-key.ts";
import { unpublishedApp } from "../app-holds.ts";
import { ObjectAudit } from "../object-audit.ts";
import type { PassScope } from "../passes/pass-scope.ts";
import type { SharedSites } from "../sites/coordination/shared-sites.ts";
import { SiteWaits } from "../sites/coordination/site-waits.ts";
import { SiteMachines } from "../sites/site-machines.ts";
import { keepAccessOfUnedited, rejectStaleEdits } from "../sites/stale-edits.ts";
import type { PassDraft, PassSteps, Review, SourceContext } from "../source-policy.ts";
import { copiesIn, machinesOf, type SourceError, type Wanted } from "../source-update.ts";
import type { EditDates } from "./edit-dates.ts";
import type { FilesPass, UnappliedRules } from "./unapplied-rules.ts";
import { UnusedRuleLog } from "./unused-rule-log.ts";

/** The parts that a restricted host lacks, because it publishes only the machines of its files. */
export interface MemberFiles {
  readonly sites?: SharedSites | undefined;
  readonly dates?: EditDates | undefined;
  readonly unapplied?: UnappliedRules | undefined;
}

export class FileSteps implements PassSteps {
  readonly audit: ObjectAudit;
  readonly #publisher: SourceContext["publisher"];
  readonly #sites: SharedSites | undefined;
  readonly #siteMachines: SiteMachines;
  readonly #waits: SiteWaits;
  readonly #unusedRules: UnusedRuleLog;
  readonly #dates: EditDates | undefined;
  readonly #unapplied: UnappliedRules | undefined;
  /** The result of the current pass's review. Null until the directory has been read. */
  #reviewed: FilesPass | null = null;

  constructor(context: SourceContext, { sites, dates, unapplied }: MemberFiles) {
    const { publisher, warn } = context;
    this.#publisher = publisher;
    this.#sites = sites;
    this.#dates = dates;
    this.#unapplied = unapplied;
    this.#siteMachines = new SiteMachines(publisher);
    this.#waits = new SiteWaits(context);
    this.audit = new ObjectAudit(publisher, warn);
    this.#unusedRules = new UnusedRuleLog(publisher.backend, warn);
  }

  async findDue(): Promise<readonly string[] | "all"> {
    const appIds = (await this.#sites?.findDue()) ?? [];
    if (appIds === "all") return appIds;
    return [...appIds.map((id) => objectKey("apps", id)), ...this.audit.warnedKeys];
  }

  async review(draft: PassDraft): Promise<Review> {
    const conflicts = await this.#siteMachines.assign(draft.wanted, draft.scope);
    const declared = new Map(draft.wanted);
    const review =
      this.#sites === undefined || this.#dates === undefined
        ? { machines: machinesOf(declared), obsolete: draft.findObsolete(), conflicts: [] }
        : await this.#reviewSites(draft, this.#sites, this.#dates);
    this.audit.keepOnly(draft.wanted, draft.scope);
    return { ...review, declared, conflicts: [...conflicts, ...review.conflicts] };
  }

  /** Skips the outdated edits of sites, and the objects that another host's definition of a site decides. */
  async #reviewSites(draft: PassDraft, sites: SharedSites, dates: EditDates) {
    const { wanted, unread, scope } = draft;
    const publisher = this.#publisher;
    const conflicts: SourceError[] = [];
    const declared = [...wanted.values(), ...draft.ignoredApps];
    const copies = copiesIn(declared, (app) => ({ isPublished: draft.isPublished(app) }));
    const edits = await dates.review(draft);
    const { frozen, problems: stale } = await rejectStaleEdits(
      publisher,
      draft,
      edits.outdated,
      draft.weakened,
    );
    const machines = machinesOf(wanted);
    const findObsolete = () =>
      draft.findObsolete().filter(({ kind, id }) => !frozen.has(objectKey(kind, id)));
    this.#waits.sweep();
    const { skipped, outdated, problems, warnings } = await sites.review({
      scope,
      wanted,
      findObsolete,
      ambiguous: draft.ignoredApps,
      ignoredHostnames: draft.ignoredHostnames,
      isRead: unread?.every(({ apps }) => apps !== null) === true,
      waits: this.#waits,
      edits,
    });
    problems.push(...(await dates.save()));
    // A finished wait must end before the app's next change, which would otherwise reuse it.
    scope.needsRetry ||= this.#waits.size > 0;
    scope.revisit(edits.outdated.union(edits.unchecked));
    const waits = new Map(this.#waits.reasons);
    for (const id of edits.outdated.union(edits.unchecked)) {
      const key = objectKey("apps", id);
      const app = wanted.get(key);
      if (edits.outdated.has(id)) outdated.add(id);
      // The review of sites has skipped and reported the others.
      if (app === undefined || skipped.has(key)) continue;
      skipped.add(key);
      if (edits.unchecked.has(id)) waits.set(id, () => "this host is catching up with its cluster");
      else conflicts.push({ text: outdatedText(app), apps: [id] });
    }
    this.#reviewed = unread && { copies, unread, outdated, scope };
    // The review has claimed the objects that it took over.
    const obsolete = findObsolete().filter(({ kind, id }) => !skipped.has(objectKey(kind, id)));
    // The owner of a site publishes the machines of a staged change before the app.
    const isBinding = ({ id, nodeId }: StoredObject<"apps">): boolean =>
      (nodeId !== publisher.nodeId || edits.unchecked.has(id)) && !outdated.has(id);
    const heldApps = [...skipped]
      .flatMap((key) => wanted.get(key) ?? [])
      .filter((one) => one.kind === "apps" && !draft.isPublished(one))
      .filter(({ document }) => !edits.outdated.has(document.id))
      .flatMap((one) => unpublishedApp(publisher, one, isBinding));
    for (const key of skipped) wanted.delete(key);
    await keepAccessOfUnedited(publisher, wanted);
    return {
      machines,
      obsolete,
      conflicts: [...conflicts, ...stale],
      problems,
      heldApps,
      frozen,
      waits,
      warnings,
    };
  }

  async afterApps(): Promise<readonly string[]> {
    return (this.#reviewed && (await this.#unapplied?.update(this.#reviewed))) ?? [];
  }

  afterWrites(wanted: ReadonlyMap<string, Wanted>, scope: PassScope): Promise<void> {
    return this.#unusedRules.update(wanted.values(), scope.appIds);
  }

  stop(): void {
    this.#waits.stop();
  }
}

function outdatedText({ unit, document }: Wanted): string {
  return (
    `${unit}: the app ${document.id} is not applied, because its access rules have been replaced since this` +
    " file was edited; update this file, or apply it with patina apply"
  );
}
