/**
 * Admits the declarations of one source on a restricted host, which can publish only machines. Its apps and
 * hostnames are compared with the cluster's instead. An app with access rules stays closed, which means that
 * no source publishes its machines, unless a member has confirmed rules that protect it at least as well.
 */
import { isDeepStrictEqual } from "node:util";
import { errorText } from "#base/errors.ts";
import { serialTask } from "#base/serial-task.ts";
import type { MachineDocument } from "../../../../replica/store/write/objects.ts";
import { SITE_PATH_SERVICE } from "../../../../routing/pick/service-choice.ts";
import { withinLimit } from "../../../../watchdog/time-limit.ts";
import type { ObjectBackend } from "../../apps/objects/object-backend.ts";
import type { AppQueries } from "../../hosts/uplink/agent/app-queries.ts";
import type { DefinedApp } from "../../hosts/uplink/agent/request-list.ts";
import {
  type AppDifferences,
  DEFAULT_SERVICE,
  digestOfValue,
} from "../../hosts/uplink/app-comparison.ts";
import type { AppHolds } from "../app-holds.ts";
import type { Admission, DeclarationsByUnit, SourceState } from "../source-policy.ts";
import type { Declaration, SourceName } from "../source-update.ts";
import { addsProtection } from "./added-protection.ts";
import { findApprovedBackends } from "./approved-backends.ts";
import { ConfirmedRules } from "./confirmed-rules.ts";
import { describeMissing, type MissingParts } from "./missing-parts.ts";
import { listWantedApps, type WantedApp } from "./wanted-apps.ts";

export interface MemberAppsOptions {
  readonly source: SourceName;
  /** The name of this host. */
  readonly node: string;
  readonly stateFolder: string;
  readonly queries: Pick<AppQueries, "compare" | "obstacle" | "canApprove" | "sources">;
  readonly holds: AppHolds;
  readonly nowMs: () => number;
  /** Called when a response changes the result of `apply`. */
  readonly onChange: () => void;
}

export class MemberApps {
  readonly #options: MemberAppsOptions;
  readonly #confirmed: ConfirmedRules;
  #wanted: readonly WantedApp[] = [];
  /** The latest result for each `WantedApp.key`, and the time of its next query. */
  readonly #results = new Map<string, { missing: MissingParts | null; dueMs: number }>();
  /** The result of the last successful `findApprovedBackends`. */
  #retained = new Map<string, string>();
  readonly #refresh = serialTask(() => this.#queryDue());

  constructor(options: MemberAppsOptions) {
    const { stateFolder, source, queries } = options;
    this.#options = options;
    this.#confirmed = new ConfirmedRules(stateFolder, source);
    queries.sources.set(source, () => this.#listDefinitions());
  }

  /** Returns the machines that may be published. Never rejects. */
  async apply({ declarations, units }: SourceState): Promise<Admission> {
    const { source, holds, queries } = this.#options;
    await this.#update(listWantedApps(declarations), units?.isSubsetOf(declarations) === true);
    const warnings = await this.#confirmed.save();
    const appByProblem = this.#rejectedRules(declarations);
    const problems = [...appByProblem.keys()];
    const closed = new Set(appByProblem.values());
    const remedyByMessage = new Map<string, string>();
    for (const one of this.#wanted.filter(({ isActive }) => isActive)) {
      const { app } = one.query;
      const missing = this.#results.get(one.key)?.missing;
      if (!this.#isConfirmed(one)) closed.add(app);
      else if (!missing) continue;
      const message =
        missing?.message ??
        `the app ${app} is closed until a member confirms its access rules: ${queries.obstacle ?? "waiting for the response"}`;
      if (appByProblem.has(message)) continue;
      (missing?.isCritical === false ? warnings : problems).push(message);
      appByProblem.set(message, app);
      if (missing?.command) remedyByMessage.set(message, missing.command);
    }
    holds.setClosed(source, closed);
    // A stopped container does not close its app, but a request must not start it.
    const withheld = new Set(
      this.#wanted.flatMap((one) => (one.isActive || this.#isConfirmed(one) ? [] : one.units)),
    );
    const isEarly = this.#createEarlyCheck();
    const admitted = new Map(
      [...declarations].map(([unit, all]) => [
        unit,
        all.filter((one) => one.kind === "machines" && !withheld.has(unit) && !isEarly(one)),
      ]),
    );
    return { admitted, problems, warnings, appByProblem, remedyByMessage, isWaiting: false };
  }

  /** Returns the removed backends that approved sites still need, and their warnings. Never rejects. */
  async retain(
    declarations: DeclarationsByUnit,
    backend: Pick<ObjectBackend, "list">,
  ): Promise<{ retained: Set<string>; warnings: string[] }> {
    const warnings: string[] = [];
    // The commands for a member of 0.6 remove no setting, so the backends would stay forever.
    if (!this.#options.queries.canApprove) return { retained: new Set(), warnings };
    try {
      const all = [...declarations.values()].flat();
      this.#retained = await findApprovedBackends(all, this.#confirmed.approved, backend);
    } catch (error) {
      warnings.push(`the backends of approved sites could not be read: ${errorText(error)}`);
    }
    const fix = `run patina grants approve ${this.#options.node} there`;
    for (const app of new Set(this.#retained.values()))
      warnings.push(`the app ${app} keeps a removed backend until a member approves that (${fix})`);
    return { retained: new Set(this.#retained.keys()), warnings };
  }

  /** Returns a check for named backends, which would receive any path while their app has no default service. */
  #createEarlyCheck(): (machine: Declaration) => boolean {
    const { keys, approved } = this.#confirmed;
    const defaultByApp = new Map<string, unknown>();
    for (const { query, rules, rulesKey, values } of this.#wanted) {
      const hasDefault = keys.has(rulesKey) || approved.get(query.app)?.has(DEFAULT_SERVICE);
      if (rules.includes(DEFAULT_SERVICE) && hasDefault !== true)
        defaultByApp.set(query.app, values.get(DEFAULT_SERVICE));
    }
    return ({ document }) => {
      const { appId, services } = document as MachineDocument;
      const main = defaultByApp.get(appId);
      const isNamed = (name: string) => name !== main && !name.startsWith(SITE_PATH_SERVICE);
      return main !== undefined && services.some(({ name }) => isNamed(name));
    };
  }

  /** An approved setting that a definition no longer has is listed as unset. */
  #listDefinitions(): DefinedApp[] {
    return this.#wanted.flatMap(({ query: { app, hostnames }, values, key, isActive }) => {
      if (!isActive) return [];
      const approved = this.#confirmed.approved.get(app) ?? new Map<string, unknown>();
      const paths = new Set([...values.keys(), ...approved.keys()]);
      const isRemoved = (path: string) => !values.has(path) && approved.get(path) !== undefined;
      const unset = [...paths].filter((path) =>
        values.has(path) ? values.get(path) === undefined : isRemoved(path),
      );
      const set = Object.fromEntries([...values].filter(([, value]) => value !== undefined));
      const isPending = this.#results.get(key)?.missing !== null || unset.some(isRemoved);
      return { app, set, unset, hostnames, isPending };
    });
  }

  /** Starts the queries that are due. `isComplete` is true if all of the source's units have been read. */
  async #update(wanted: readonly WantedApp[], isComplete: boolean): Promise<void> {
    await this.#confirmed.loaded;
    const before = new Set(this.#wanted.map(({ key }) => key));
    this.#wanted = wanted;
    const { keys, approved } = this.#confirmed;
    const used = new Set(wanted.flatMap(({ key, rulesKey, query }) => [key, rulesKey, query.app]));
    for (const entries of isComplete ? [this.#results, keys, approved] : [this.#results])
      for (const key of entries.keys()) if (!used.has(key)) entries.delete(key);
    const refreshed = this.#refresh();
    // Adding a rule that the cluster already has must not interrupt the app.
    if (wanted.some((one) => !before.has(one.key) && !this.#isConfirmed(one)))
      await withinLimit(refreshed, FIRST_RESPONSE_MS, undefined);
  }

  async #queryDue(): Promise<void> {
    const { queries, node, nowMs, onChange } = this.#options;
    const wanted = this.#wanted;
    const dueMsOf = ({ key }: WantedApp): number => this.#results.get(key)?.dueMs ?? 0;
    const due = wanted.filter((one) => dueMsOf(one) <= nowMs());
    for (const one of due.toSorted((left, right) => dueMsOf(left) - dueMsOf(right))) {
      // The next run starts with the new definitions.
      if (wanted !== this.#wanted || queries.obstacle !== null) return;
      // In the other order, an approval between the two queries would match neither, and close the app.
      const replaced = await this.#findReplaced(one);
      const differences = replaced && (await queries.compare(one.query));
      if (replaced === null || differences === null) continue;
      const before = [this.#isConfirmed(one), this.#results.get(one.key)?.missing ?? null];
      this.#record(one, differences, replaced);
      const isOpen = this.#isConfirmed(one);
      const { canApprove } = queries;
      const missing = describeMissing(one, differences, { host: node, isOpen, canApprove });
      const isWaiting =
        missing?.isCritical === true ||
        one.rules.some((path) => differences.settings.includes(path));
      const hasRemoval = (this.#confirmed.approved.get(one.query.app)?.size ?? 0) > one.values.size;
      const isWatched = missing !== null || one.rules.length > 0 || hasRemoval;
      // A member can serve a thousand hosts, so only an app that waits for the operator is compared often.
      const intervalMs = isWaiting ? 1_000 : isWatched ? 5_000 : 30_000;
      this.#results.set(one.key, { missing, dueMs: nowMs() + intervalMs });
      if (!isDeepStrictEqual(before, [isOpen, missing])) onChange();
    }
  }

  /** Returns the paths whose earlier approved value the cluster no longer has, or null without a response. */
  async #findReplaced({ query }: WantedApp): Promise<readonly string[] | null> {
    const earlier = [...(this.#confirmed.approved.get(query.app) ?? [])]
      .map(([path, value]) => [path, digestOfValue(value)] as const)
      .filter(([path, digest]) => digest !== (query.settings[path] ?? ""));
    if (earlier.length === 0) return [];
    const settings = Object.fromEntries(earlier);
    const differences = await this.#options.queries.compare({ ...query, settings, hostnames: [] });
    return differences?.settings ?? null;
  }

  #record(one: WantedApp, differences: AppDifferences, replaced: readonly string[]): void {
    const { query, values, rules, rulesKey } = one;
    const { keys, approved: byApp } = this.#confirmed;
    const differing = new Set(differences.settings);
    const isMet = rules.length > 0 && !rules.some((path) => differing.has(path));
    if (differences.isGranted && isMet) keys.add(rulesKey);
    else keys.delete(rulesKey);
    if (!differences.isGranted) return void byApp.delete(query.app);
    const approved = byApp.getOrInsert(query.app, new Map());
    for (const path of replaced) approved.delete(path);
    for (const [path, value] of values) {
      if (!differing.has(path)) approved.set(path, value);
      else if (digestOfValue(approved.get(path)) === query.settings[path]) approved.delete(path);
    }
  }

  /** A missing default service does not close the app, because it concerns only the named backends. */
  #isConfirmed({ query, values, rules, rulesKey }: WantedApp): boolean {
    if (this.#confirmed.keys.has(rulesKey)) return true;
    const approved = this.#confirmed.approved.get(query.app) ?? new Map<string, unknown>();
    return !rules.some(
      (path) => path !== DEFAULT_SERVICE && addsProtection(path, values.get(path), approved),
    );
  }

  /** Returns the apps that may lack a rule of a rejected container, by their problems. */
  #rejectedRules(declarations: DeclarationsByUnit): Map<string, string> {
    const appByProblem = new Map<string, string>();
    for (const { document, requiredRules = [] } of [...declarations.values()].flat()) {
      const isInEffect = (name: string): boolean =>
        this.#wanted.some(
          (one) =>
            one.query.app === document.id &&
            one.values.get(name) !== undefined &&
            this.#isConfirmed(one),
        );
      const names = requiredRules.filter((name) => !isInEffect(name)).join(", ");
      if (names === "") continue;
      const problem = `the app ${document.id} is closed, because a rejected container has ${names} in its labels`;
      appByProblem.set(`${problem}; correct or stop that container`, document.id);
    }
    return appByProblem;
  }
}

/** Maximum time for which a new access rule delays the source's other changes. */
const FIRST_RESPONSE_MS = 1_000;
