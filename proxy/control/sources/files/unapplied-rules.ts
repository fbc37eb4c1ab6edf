/**
 * Withdraws this host's machines of an app while an edit of its files adds protection that the published app
 * lacks. It compares the files with the published app, so the reason for the rejection makes no difference.
 *
 * Only what an edit adds is binding. A file whose rule another writer has since removed is merely outdated.
 * To tell the two apart, also after a restart, a state file has the digests of each app's last accepted copies.
 */
import { errorText } from "#base/errors.ts";
import { readStateFileSync } from "#base/state-file.ts";
import { guardedRulesOf, missingRules } from "#model/rows/route-guards.ts";
import { accessSettingsOf } from "#model/settings/access-settings.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { AccessHistory } from "#replica/store/access/access-history.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { protectionDigestsOf } from "../../../filters/protection-changes.ts";
import type { Publisher } from "../../apps/objects/publisher.ts";
import { writePrivately } from "../../hosts/enrollment/record-files.ts";
import { type AppHolds, lackedRules } from "../app-holds.ts";
import { forEachObject } from "../passes/each-object.ts";
import type { PassScope } from "../passes/pass-scope.ts";
import type { AppCopy, UnreadUnit } from "../source-update.ts";

interface UnappliedRulesOptions {
  readonly publisher: Publisher;
  readonly store: Pick<StoreClient, "readAccess">;
  readonly holds: AppHolds;
  readonly path: string;
  /** Returns false while the database may lack the changes that other hosts have made. */
  readonly isCurrent: () => boolean;
  readonly nowMs: () => number;
}

/** The state of the file source after it has tried to write its apps. */
export interface FilesPass {
  readonly scope: PassScope;
  /** The apps of the valid files, including those that the pass has skipped. */
  readonly copies: readonly AppCopy[];
  readonly unread: readonly UnreadUnit[];
  /** The sites whose copy is an earlier version, according to the owner's record. */
  readonly outdated: ReadonlySet<string>;
}

interface Accepted {
  /** Each copy lists its rules and their digests, separated by spaces. */
  readonly copies: readonly string[];
  /** The generation of the app's access settings at that time, or 0 if it is unknown. */
  readonly generation: number;
}

interface State {
  readonly accepted: readonly (readonly [app: string, Accepted])[];
  readonly withdrawn: readonly string[];
}

export class UnappliedRules {
  readonly #options: UnappliedRulesOptions;
  readonly #accepted: Map<string, Accepted>;
  /** The apps in `#accepted` that no file defines. */
  readonly #absent: Set<string>;
  /** True until a new or upgraded host has read its files, which are then not edits. */
  #isFirstRead: boolean;
  #withdrawn: ReadonlySet<string>;
  /** The time since which each app has lacked a rule. */
  #sinceMs = new Map<string, number>();
  #isSaved = true;
  readonly #summaries = new WeakMap<object, string>();

  /** Create it before any source starts, so that no source publishes a withdrawn machine after a restart. */
  constructor(options: UnappliedRulesOptions) {
    const policy = { onDamage: "ignore", onReadError: "ignore" } as const;
    const state = readStateFileSync(options.path, readState, policy);
    this.#options = options;
    this.#accepted = new Map(state?.accepted);
    this.#absent = new Set(this.#accepted.keys());
    this.#isFirstRead = state === null;
    this.#withdrawn = new Set(state?.withdrawn);
    options.holds.setClosed("files", this.#withdrawn);
  }

  /** Updates the withdrawn apps, and returns a problem for each. Rejects if the store fails. */
  async update(pass: FilesPass): Promise<string[]> {
    const { holds, isCurrent, nowMs } = this.#options;
    const { scope } = pass;
    const rejected = pass.unread.flatMap(({ copies = [] }) =>
      copies.filter(({ document }) => scope.hasApp(document.id)),
    );
    const copiesByApp = Map.groupBy([...pass.copies, ...rejected], ({ document }) => document.id);
    const problemByApp = await this.#review(copiesByApp, pass);
    const mayBeUnread = (id: string): boolean =>
      pass.unread.some(({ apps }) => apps?.has(id) ?? true);
    const sinceMs = new Map<string, number>();
    const withdrawn = new Set<string>();
    const problems: string[] = [];
    for (const [id, problem] of problemByApp) {
      if (isCurrent()) sinceMs.set(id, this.#sinceMs.get(id) ?? nowMs());
      const isDue = nowMs() - (sinceMs.get(id) ?? Infinity) >= GRACE_MS;
      if (!isDue && !this.#withdrawn.has(id)) continue;
      withdrawn.add(id);
      problems.push(problem);
    }
    // A file that cannot be read may still have the rule.
    for (const id of this.#withdrawn.difference(withdrawn)) {
      const isParsed = rejected.some(({ document, rules }) => document.id === id && !rules);
      if (isParsed || !mayBeUnread(id)) continue;
      withdrawn.add(id);
      problems.push(
        `this host's machines of the app ${id} stay withdrawn until its files are valid`,
      );
    }
    for (const id of scope.appIds) {
      if (copiesByApp.has(id)) this.#absent.delete(id);
      else if (this.#accepted.has(id)) this.#absent.add(id);
    }
    // A site whose first hostname changes is compared with the copies of its former app.
    for (const id of problemByApp.size === 0 ? this.#absent : []) {
      if (mayBeUnread(id)) continue;
      this.#absent.delete(id);
      this.#accepted.delete(id);
      this.#isSaved = false;
    }
    if (this.#isFirstRead && pass.unread.every(({ reason }) => reason !== null)) {
      this.#isFirstRead = false;
      this.#isSaved = false;
    }
    if (withdrawn.symmetricDifference(this.#withdrawn).size > 0) this.#isSaved = false;
    this.#sinceMs = sinceMs;
    this.#withdrawn = withdrawn;
    holds.setClosed("files", withdrawn);
    return [...problems, ...(await this.#save())];
  }

  /** Accepts the edits that are in effect. Returns a problem for each app that lacks a part of another edit. */
  async #review(
    copiesByApp: ReadonlyMap<string, readonly AppCopy[]>,
    pass: FilesPass,
  ): Promise<Map<string, string>> {
    const problemByApp = new Map<string, string>();
    await forEachObject(copiesByApp, async ([id, copies]) => {
      const accepted = this.#accepted.get(id)?.copies ?? [];
      const edited = copies.filter((one) => !accepted.includes(this.#summarize(one)));
      if (edited.length === 0 && copies.length >= accepted.length) return;
      let isInEffect = true;
      const history = this.#isFirstRead
        ? null
        : new AccessHistory(await this.#options.store.readAccess(id));
      for (const copy of edited) {
        if (history === null || copy.isPublished || this.#isOutdated(copy, history, pass)) continue;
        for (const appId of await this.#findServingApps(copy, copiesByApp)) {
          const names = await this.#findUnapplied(copy, appId);
          if (names.length === 0) continue;
          isInEffect = false;
          problemByApp.set(
            appId,
            `${copy.unit}: this host has withdrawn its machines of the app ${appId}, because this file's` +
              ` ${names.join(" and ")} is not in effect; resolve the file's other problem, or undo the edit`,
          );
        }
      }
      // A correction of an invalid file is compared with the last valid version.
      const isValid = this.#isFirstRead || copies.every(({ isRejected }) => isRejected !== true);
      if (!isInEffect) pass.scope.revisit([id]);
      if (!isInEffect || !isValid) return;
      const summaries = copies.map((one) => this.#summarize(one));
      this.#accepted.set(id, { copies: summaries, generation: history?.generation ?? 0 });
      this.#isSaved = false;
    });
    return problemByApp;
  }

  /** Returns whether a copy arrives late. A return to settings from before the accepted copy is deliberate. */
  #isOutdated({ document, rules }: AppCopy, history: AccessHistory, pass: FilesPass): boolean {
    if (rules !== undefined) return false;
    const access = accessSettingsOf(document.settings);
    // An owner that runs Patina 0.8 writes no versions.
    if (!history.hasReplaced(access)) return pass.outdated.has(document.id);
    return history.hasReplaced(access, this.#accepted.get(document.id)?.generation);
  }

  /** Returns a copy's app, and the undeclared apps that still have its hostnames because its ID has changed. */
  async #findServingApps(
    { document, hostnames }: AppCopy,
    declared: ReadonlyMap<string, readonly AppCopy[]>,
  ): Promise<Set<string>> {
    const appIds = new Set([document.id]);
    for (const hostname of hostnames) {
      const { appId } = (await this.#options.publisher.backend.get("hostnames", hostname)) ?? {};
      if (appId === undefined || !this.#accepted.has(appId)) continue;
      if (!declared.has(appId)) appIds.add(appId);
    }
    return appIds;
  }

  /** Returns the settings in which a copy adds protection that a published app lacks. */
  async #findUnapplied({ document, rules }: AppCopy, appId: string): Promise<string[]> {
    const { publisher } = this.#options;
    const { settings } = document;
    const published = (await publisher.backend.get("apps", appId))?.settings;
    const entries = this.#accepted.get(appId)?.copies.flatMap((summary) => summary.split(" "));
    const isNew = (name: string): boolean => entries?.includes(name) !== true;
    if (rules !== undefined) return [...missingRules(rules.filter(isNew), published)];
    // A first copy has no edit. It needs the same rules for which its new machines would wait.
    if (entries === undefined) return lackedRules(publisher, appId, settings, published);
    const compare = (edited?: readonly string[]) =>
      publisher.compareProtection(appId, settings, published, edited).weakened;
    const added = guardedRulesOf(settings).filter(isNew);
    return [...new Set([...compare(entries), ...compare().filter((one) => added.includes(one))])];
  }

  #summarize({ document, rules }: AppCopy): string {
    return this.#summaries.getOrInsertComputed(document, () => {
      const digests = protectionDigestsOf(document.settings, this.#options.publisher.appDefaults);
      return [...(rules ?? guardedRulesOf(document.settings)), ...digests].join(" ");
    });
  }

  /** Returns a problem if the file cannot be written. The next pass tries again. */
  async #save(): Promise<string[]> {
    if (this.#isSaved || this.#isFirstRead) return [];
    const { path } = this.#options;
    const state: State = { accepted: [...this.#accepted], withdrawn: [...this.#withdrawn] };
    try {
      await writePrivately(path, JSON.stringify(state));
      this.#isSaved = true;
      return [];
    } catch (error) {
      const code = (error as NodeJS.ErrnoException).code ?? errorText(error);
      return [`cannot write ${path} (${code}), so a restart can publish withdrawn machines`];
    }
  }
}

function readState(content: unknown): State | null {
  if (!isObject(content)) return null;
  const { accepted, withdrawn } = content;
  const isList = (list: unknown): boolean =>
    Array.isArray(list) && list.every((one) => typeof one === "string");
  const isValid =
    isList(withdrawn) &&
    Array.isArray(accepted) &&
    accepted.every(
      (entry) => Array.isArray(entry) && isObject(entry[1]) && isList(entry[1]["copies"]),
    );
  return isValid ? (content as unknown as State) : null;
}

/** Time for the same edit to arrive from the app's owner, or for a staged change to finish. */
const GRACE_MS = 5_000;
