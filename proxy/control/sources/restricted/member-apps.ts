/**
 * Admits the declarations of one source on a restricted host, which can publish only machines. A member compares
 * each definition of an app with the cluster's objects, and the result puts it into one of the `STATES`.
 */
import { isDeepStrictEqual } from "node:util";
import { errorText } from "#base/errors.ts";
import { serialTask } from "#base/serial-task.ts";
import { withinLimit } from "#base/time-limit.ts";
import type { ObjectBackend } from "../../apps/objects/object-backend.ts";
import type { AppQueries } from "../../hosts/uplink/agent/app-queries.ts";
import type { SourceDefinitions } from "../../hosts/uplink/agent/request-list.ts";
import { FRAME_BYTES_MAX } from "../../hosts/uplink/frame-socket.ts";
import { type AppDifferences, DEFAULT_SERVICE } from "../../hosts/uplink/app-comparison.ts";
import type { AppHolds } from "../app-holds.ts";
import type { Admission, DeclarationsByUnit, SourceState } from "../source-policy.ts";
import type { SourceName } from "../source-update.ts";
import { createEarlyCheck, findApprovedBackends } from "./approved-backends.ts";
import { ConfirmedRules } from "./confirmed-rules.ts";
import { describeMissing } from "./missing-parts.ts";
import { listReservedNames, listWantedApps, type WantedApp } from "./wanted-apps.ts";

interface State {
  /** Whether all sources withdraw the app's machines. */
  readonly isClosed: boolean;
  /** The list of the host's status that names the app. */
  readonly report: "problems" | "warnings" | null;
  /** The time until the next comparison. A member can serve a thousand hosts, so only urgent states are compared often. */
  readonly intervalMs: number;
}

/** The first state that applies to a definition wins. */
const STATES = {
  /** No member has confirmed access rules that protect the app as well as the definition does. */
  unprotected: { isClosed: true, report: "problems", intervalMs: 1_000 },
  /** No member has responded yet. */
  uncompared: { isClosed: false, report: null, intervalMs: 0 },
  /** The cluster lacks the grant or a hostname. */
  unreachable: { isClosed: false, report: "problems", intervalMs: 1_000 },
  /** An access rule differs, but the cluster's is at least as strict. */
  rulesPending: { isClosed: false, report: "warnings", intervalMs: 1_000 },
  /** Another setting differs. */
  settingsPending: { isClosed: false, report: "warnings", intervalMs: 5_000 },
  /** The cluster has the definition, but could lose an access rule or unset a removed setting. */
  watched: { isClosed: false, report: null, intervalMs: 5_000 },
  /** The cluster has the definition. */
  approved: { isClosed: false, report: null, intervalMs: 30_000 },
} as const satisfies Record<string, State>;

/** The latest response about a definition. */
interface Comparison {
  readonly differences: AppDifferences;
  /** See `describeMissing`. */
  readonly missing: string | null;
  dueMs: number;
}

export interface MemberAppsOptions {
  readonly source: SourceName;
  /** The name of this host. */
  readonly node: string;
  readonly stateFolder: string;
  readonly queries: Pick<AppQueries, "compare" | "obstacle" | "sources">;
  readonly holds: AppHolds;
  readonly nowMs: () => number;
  /** Called when a response changes the result of `apply`. */
  readonly onChange: () => void;
}

export class MemberApps {
  readonly #options: MemberAppsOptions;
  readonly #confirmed: ConfirmedRules;
  #source: SourceState | null = null;
  #wanted: readonly WantedApp[] = [];
  /** The comparisons by `WantedApp.key`. */
  readonly #comparisons = new Map<string, Comparison>();
  /** The result of the last successful `findApprovedBackends`. */
  #retained = new Map<string, string>();
  readonly #refresh = serialTask(() => this.#compareDue());

  constructor(options: MemberAppsOptions) {
    const { stateFolder, source, queries } = options;
    this.#options = options;
    this.#confirmed = new ConfirmedRules(stateFolder, source);
    queries.sources.set(source, () => this.#listDefinitions());
  }

  /** Returns the machines that may be published. Never rejects. */
  async apply(state: SourceState): Promise<Admission> {
    const { source, holds } = this.#options;
    await this.#update(state);
    const warnings = await this.#confirmed.save();
    const appByProblem = this.#rejectedRules(state.declarations);
    const messages = { problems: [...appByProblem.keys()], warnings };
    const closed = new Set(appByProblem.values());
    const withheldUnits = new Set<string>();
    for (const one of this.#wanted) {
      const { isClosed, report } = this.#stateOf(one);
      if (!one.isActive) {
        // A stopped container does not close its app, but a request must not start it.
        if (isClosed) for (const unit of one.units) withheldUnits.add(unit);
        continue;
      }
      if (isClosed) closed.add(one.query.app);
      if (report === null) continue;
      const message = this.#missingPartsOf(one);
      if (!appByProblem.has(message)) messages[report].push(message);
      appByProblem.set(message, one.query.app);
    }
    holds.setClosed(source, closed);
    const isEarly = createEarlyCheck(this.#wanted, this.#confirmed);
    const admitted = new Map(
      [...state.declarations].map(([unit, all]) => [
        unit,
        all.filter((one) => one.kind === "machines" && !withheldUnits.has(unit) && !isEarly(one)),
      ]),
    );
    return { admitted, ...messages, appByProblem, isWaiting: false };
  }

  /** Returns the removed backends that approved sites still need, and their warnings. Never rejects. */
  async retain(
    declarations: DeclarationsByUnit,
    backend: Pick<ObjectBackend, "list">,
  ): Promise<{ retained: Set<string>; warnings: string[] }> {
    const warnings: string[] = [];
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

  /** Returns the settings that any source of this host defines for an app. Its rules close it until they apply. */
  listSettings(appId: string): string[] {
    const all = [...this.#options.queries.sources.values()].flatMap((list) => list().apps);
    return all.flatMap(({ app, set }) => (app === appId ? Object.keys(set) : []));
  }

  #stateOf(one: WantedApp): State {
    if (!this.#confirmed.covers(one)) return STATES.unprotected;
    const comparison = this.#comparisons.get(one.key);
    if (comparison === undefined) return STATES.uncompared;
    const { isGranted, hostnames, settings } = comparison.differences;
    if (!isGranted || hostnames.length > 0) return STATES.unreachable;
    if (one.rules.some((path) => settings.includes(path))) return STATES.rulesPending;
    if (comparison.missing !== null) return STATES.settingsPending;
    if (one.rules.length > 0 || this.#listRemoved(one).length > 0) return STATES.watched;
    return STATES.approved;
  }

  #missingPartsOf({ key, query }: WantedApp): string {
    const reason = this.#options.queries.obstacle ?? "waiting for the response";
    const message = `the app ${query.app} is closed until a member confirms its access rules: ${reason}`;
    return this.#comparisons.get(key)?.missing ?? message;
  }

  /** Returns the paths of the confirmed settings that a definition no longer has. */
  #listRemoved({ query, values }: WantedApp): string[] {
    return [...(this.#confirmed.approved.get(query.app) ?? [])].flatMap(([path, value]) =>
      value === undefined || values.has(path) ? [] : path,
    );
  }

  #listDefinitions(): SourceDefinitions {
    const source = this.#source;
    if (source === null) return { apps: [], reserved: null };
    const reserved = listReservedNames(source, this.#wanted);
    const pathsByApp = new Map(reserved.map(({ app, settings }) => [app, settings]));
    const apps = this.#wanted.flatMap((one) => {
      if (!one.isActive) return [];
      const { app, hostnames } = one.query;
      const removed = this.#listRemoved(one).filter((path) => !pathsByApp.get(app)?.includes(path));
      const values = [...one.values];
      const set = Object.fromEntries(values.filter(([, value]) => value !== undefined));
      const unset = values.flatMap(([path, value]) => (value === undefined ? path : []));
      const isPending = this.#comparisons.get(one.key)?.missing !== null || removed.length > 0;
      const edited = this.#confirmed.listEdited(one).filter(([path]) => Object.hasOwn(set, path));
      const previous = Object.fromEntries(edited);
      return { app, set, unset: [...unset, ...removed], previous, hostnames, isPending };
    });
    return { apps, reserved: hasAllUnits(source) && !source.hasGaps ? reserved : null };
  }

  /** Reads the source's definitions, and starts the comparisons that are due. */
  async #update(source: SourceState): Promise<void> {
    await this.#confirmed.loaded;
    const before = new Set(this.#wanted.map(({ key }) => key));
    const wanted = listWantedApps(source.declarations);
    this.#source = source;
    this.#wanted = wanted;
    const keys = new Set(wanted.map(({ key }) => key));
    for (const key of this.#comparisons.keys()) if (!keys.has(key)) this.#comparisons.delete(key);
    if (hasAllUnits(source)) this.#confirmed.keepOnly(wanted);
    const refreshed = this.#refresh();
    // Adding a rule that the cluster already has must not interrupt the app.
    if (wanted.some((one) => !before.has(one.key) && this.#stateOf(one).isClosed))
      await withinLimit(refreshed, FIRST_RESPONSE_MS, undefined);
  }

  async #compareDue(): Promise<void> {
    const { queries, nowMs } = this.#options;
    const wanted = this.#wanted;
    const dueMsOf = ({ key }: WantedApp): number => this.#comparisons.get(key)?.dueMs ?? 0;
    const due = wanted.filter((one) => dueMsOf(one) <= nowMs());
    for (const one of due.toSorted((left, right) => dueMsOf(left) - dueMsOf(right))) {
      // The next run starts with the new definitions.
      if (wanted !== this.#wanted || queries.obstacle !== null) return;
      await this.#compare(one);
    }
  }

  async #compare(one: WantedApp): Promise<void> {
    const { queries, node, nowMs, onChange } = this.#options;
    // In the other order, an approval between the two queries would match neither, and close the app.
    const replaced = await this.#findReplaced(one);
    const differences = replaced && (await queries.compare(one.query));
    if (replaced === null || differences === null) return;
    const coversRules = await this.#askCoverage(one, differences);
    if (coversRules === null) return;
    const before = [this.#confirmed.covers(one), this.#comparisons.get(one.key)?.missing ?? null];
    this.#confirmed.record(one, { ...differences, coversRules }, replaced);
    const isOpen = this.#confirmed.covers(one);
    const missing = describeMissing(one, differences, { host: node, isOpen });
    const comparison = { differences, missing, dueMs: nowMs() };
    this.#comparisons.set(one.key, comparison);
    comparison.dueMs += this.#stateOf(one).intervalMs;
    if (!isDeepStrictEqual(before, [isOpen, missing])) onChange();
  }

  /** Returns whether the cluster's differing rules are at least as strict, or null without a response. */
  async #askCoverage(one: WantedApp, { settings }: AppDifferences): Promise<boolean | null> {
    const names = one.rules.filter((name) => name !== DEFAULT_SERVICE);
    if (!names.some((name) => settings.includes(name))) return false;
    const rules = Object.fromEntries(names.map((name) => [name, one.values.get(name) ?? null]));
    if (Buffer.byteLength(JSON.stringify(rules)) > RULES_BYTES_MAX) return false;
    const query = { app: one.query.app, settings: {}, hostnames: [], rules };
    const response = await this.#options.queries.compare(query);
    return response && response.coversRules === true;
  }

  /** Returns the edited paths whose confirmed value the cluster no longer has, or null without a response. */
  async #findReplaced(one: WantedApp): Promise<readonly string[] | null> {
    const edited = this.#confirmed.listEdited(one);
    if (edited.length === 0) return [];
    const query = { app: one.query.app, settings: Object.fromEntries(edited), hostnames: [] };
    return (await this.#options.queries.compare(query))?.settings ?? null;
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
            this.#confirmed.covers(one),
        );
      const names = requiredRules.filter((name) => !isInEffect(name)).join(", ");
      if (names === "") continue;
      const problem = `the app ${document.id} is closed, because a rejected container has ${names} in its labels`;
      appByProblem.set(`${problem}; correct or stop that container`, document.id);
    }
    return appByProblem;
  }
}

function hasAllUnits({ units, declarations }: SourceState): boolean {
  return units?.isSubsetOf(declarations) === true;
}

/** Leaves space for the other fields of the message. */
const RULES_BYTES_MAX = FRAME_BYTES_MAX - 512;
/** Maximum time for which a new access rule delays the source's other changes. */
const FIRST_RESPONSE_MS = 1_000;
