/**
 * Admits the declarations of one source on a restricted host, which can publish only machines. Its apps and
 * hostnames are compared with the cluster's instead. An app with access rules stays closed, which means that
 * no source publishes its machines, unless a member has confirmed the same rules.
 */
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { serialTask } from "#base/serial-task.ts";
import { withinLimit } from "../../../../watchdog/time-limit.ts";
import type { AppQueries } from "../../hosts/uplink/agent/app-queries.ts";
import type { AppHolds } from "../app-holds.ts";
import type { Admission, DeclarationsByUnit, SourceState } from "../source-policy.ts";
import type { SourceName } from "../source-update.ts";
import { ConfirmedRules } from "./confirmed-rules.ts";
import { describeMissing, type MissingParts } from "./missing-parts.ts";
import { listWantedApps, type WantedApp } from "./wanted-apps.ts";

export interface MemberAppsOptions {
  readonly source: SourceName;
  /** The name of this host. */
  readonly node: string;
  readonly stateFolder: string;
  readonly queries: Pick<AppQueries, "compare" | "obstacle">;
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
  readonly #refresh = serialTask(() => this.#queryDue());

  constructor(options: MemberAppsOptions) {
    const { stateFolder, source } = options;
    this.#options = options;
    this.#confirmed = new ConfirmedRules(join(stateFolder, `confirmed-rules-${source}.json`));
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
      if (missing) remedyByMessage.set(message, missing.command);
    }
    holds.setClosed(source, closed);
    // A stopped container does not close its app, but a request must not start it.
    const withheld = new Set(
      this.#wanted.flatMap((one) => (one.isActive || this.#isConfirmed(one) ? [] : one.units)),
    );
    const admitted = new Map(
      [...declarations].map(([unit, all]) => [
        unit,
        all.filter(({ kind }) => kind === "machines" && !withheld.has(unit)),
      ]),
    );
    return { admitted, problems, warnings, appByProblem, remedyByMessage, isWaiting: false };
  }

  /** Starts the queries that are due. `isComplete` is true if all of the source's units have been read. */
  async #update(wanted: readonly WantedApp[], isComplete: boolean): Promise<void> {
    await this.#confirmed.loaded;
    const before = new Set(this.#wanted.map(({ key }) => key));
    this.#wanted = wanted;
    const used = new Set(wanted.flatMap(({ key, rulesKey }) => [key, rulesKey]));
    for (const entries of isComplete ? [this.#results, this.#confirmed.keys] : [this.#results])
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
      const differences = await queries.compare(one.query);
      if (differences === null) continue;
      const { key, rules, rulesKey } = one;
      const before = [this.#isConfirmed(one), this.#results.get(key)?.missing ?? null];
      const isMet = rules.every((path) => !differences.settings.includes(path));
      if (differences.isGranted && rules.length > 0 && isMet) this.#confirmed.keys.add(rulesKey);
      else this.#confirmed.keys.delete(rulesKey);
      const missing = describeMissing(one, differences, node);
      this.#results.set(key, { missing, dueMs: nowMs() + intervalMsOf(one, missing) });
      if (!isDeepStrictEqual(before, [this.#isConfirmed(one), missing])) onChange();
    }
  }

  #isConfirmed({ rules, rulesKey }: WantedApp): boolean {
    return rules.length === 0 || this.#confirmed.keys.has(rulesKey);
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

/** A member can serve a thousand hosts, so only an app that waits for the operator is compared often. */
function intervalMsOf({ rules }: WantedApp, missing: MissingParts | null): number {
  if (missing?.isCritical === true) return 1_000;
  return missing !== null || rules.length > 0 ? 5_000 : 30_000;
}

/** Maximum time for which a new access rule delays the source's other changes. */
const FIRST_RESPONSE_MS = 1_000;
