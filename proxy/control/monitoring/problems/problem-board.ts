/** Holds the current problems that the dashboard, `patina status` and `patina explain` show. */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { every, type PeriodicTask } from "#base/periodic-task.ts";
import { withinLimit } from "#base/time-limit.ts";
import { CONDITIONS } from "#model/conditions/declarations.ts";
import type { ActorId, DirectMessages } from "#replica/types.ts";
import {
  countOfOtherApps,
  criticalFirst,
  firstProblems,
  type Problem,
  withoutApp,
} from "../../problem.ts";
import { ANNOUNCE_MS, ProblemExchange, SENT_MAX } from "./problem-exchange.ts";
import { ProblemFetcher } from "./problem-fetcher.ts";
import { certificateHostnameIn } from "./setting-checks.ts";
import type { SettingWatch } from "./setting-watch.ts";
import { conditionProblem, groupByCondition, hostConditions } from "./host-conditions.ts";

interface ProblemBoardOptions {
  readonly node: string;
  readonly isEdge: boolean;
  readonly direct: DirectMessages;
  readonly listEdges: () => Promise<readonly ActorId[]>;
  readonly settings: Pick<SettingWatch, "ofAll" | "ofApp" | "stop">;
  /** Returns the differences from other regions' rules. Absent unless this is an edge with `[global]`. */
  readonly listConflicts?: (() => Promise<readonly Problem[]>) | undefined;
  /** Returns the unsafe addresses of machines. Absent unless this is an edge of a cluster. */
  readonly listAddresses?: (() => Promise<readonly Problem[]>) | undefined;
  /** Receives each source's problems. A restricted host has no peers, and sends them to its member. */
  readonly onSource?: ((source: string, problems: readonly Problem[]) => void) | undefined;
  readonly log: Logger;
}

/** The current messages of one source. */
export interface SourceMessages {
  readonly problems: readonly string[];
  readonly warnings: readonly string[];
  /** The app of each message that concerns only one. */
  readonly appByMessage?: ReadonlyMap<string, string>;
}

/** The hostname that is being explained, and its app or null. */
interface ExplainedRoute {
  readonly plan?: { readonly hostname: string } | undefined;
  readonly host: string;
  readonly app: string | null;
}

export class ProblemBoard {
  readonly #options: ProblemBoardOptions;
  readonly #exchange: ProblemExchange;
  readonly #bySource = new Map<string, readonly Problem[]>();
  readonly #announcements: PeriodicTask;
  readonly #fetcher: ProblemFetcher;
  readonly #stopListening: () => void;
  #listRegions: (() => Promise<readonly Problem[]>) | null = null;
  /** The timer of the announcement that follows a change, while it is pending. */
  #pending: NodeJS.Timeout | undefined;
  #isStopped = false;

  constructor(options: ProblemBoardOptions) {
    const { node, isEdge, direct } = options;
    this.#options = options;
    this.#exchange = new ProblemExchange({
      send: (target, payload) => void (this.#isStopped || direct.send(target, TOPIC, payload)),
      nowMs: () => performance.now(),
    });
    const list = isEdge ? () => this.listEverywhere() : null;
    this.#fetcher = new ProblemFetcher({ node, direct, list });
    this.#stopListening = direct.listen(TOPIC, (...message) => this.#exchange.receive(...message));
    this.#announcements = every(ANNOUNCE_MS, () => this.#announce(), this.#logFailure);
  }

  /** Replaces the problems of one of this host's sources. */
  setSource(source: string, { problems, warnings, appByMessage }: SourceMessages): void {
    const { node, onSource } = this.#options;
    const problemOf = (severity: Problem["severity"], text: string): Problem => {
      const message = `The ${source} source on ${node} reports: ${text}`;
      const app = appByMessage?.get(text);
      return { kind: "source", severity, subject: node, message, app };
    };
    const all = [
      ...problems.map((text) => problemOf("critical", text)),
      ...warnings.map((text) => problemOf("warning", text)),
    ];
    this.set(source, all);
    onSource?.(source, all);
  }

  /** Replaces the problems that a source or a service of this host has reported. */
  set(reporter: string, problems: readonly Problem[]): void {
    this.#bySource.set(reporter, problems);
    if (!this.#updateAnnounced()) return;
    this.#pending ??= setTimeout(() => {
      this.#pending = undefined;
      this.#announce().catch(this.#logFailure);
    }, CHANGE_DELAY_MS).unref();
  }

  /** Sets the function that collects the problems of the other regions' clusters. */
  setRegions(list: () => Promise<readonly Problem[]>): void {
    this.#listRegions = list;
  }

  /** Returns the problems that this host knows by itself. Waits at most `waitMs` for the scan of settings. */
  async list(waitMs = SCAN_WAIT_MS): Promise<Problem[]> {
    const { settings, listConflicts, listAddresses } = this.#options;
    const others = [listConflicts, listAddresses].flatMap((list) =>
      list === undefined ? [] : withinLimit(list(), waitMs, undefined),
    );
    const parts = [settings.ofAll(waitMs), ...others];
    const ofSettings = (await Promise.all(parts)).flatMap((part) => part ?? []);
    const all = criticalFirst([
      ...this.#conditions(),
      ...this.#own(),
      ...groupByCondition(this.#exchange.remoteProblems()),
      ...ofSettings,
    ]);
    return firstProblems(all, LISTED_MAX, "each worker host");
  }

  /** Returns the problems of all hosts and regions, the critical ones first. Never rejects. */
  async listEverywhere(): Promise<Problem[]> {
    const others = this.#options.isEdge ? this.#ofRegions() : this.#ofEdge();
    const all = distinct((await Promise.all([this.list(), others])).flat());
    return firstProblems(criticalFirst(all), LISTED_MAX, "each worker host").map(withoutApp);
  }

  /** Like `listEverywhere`, but omits this host's conditions, which `patina status` lists separately. */
  async forStatus(): Promise<Problem[]> {
    const all = await this.listEverywhere();
    const own = new Set(this.#conditions().map(({ message }) => message));
    const { node } = this.#options;
    return groupByCondition(
      all.filter(
        ({ code, subject, message }) =>
          code === undefined || (subject !== node && !own.has(message)),
      ),
    );
  }

  /**
   * Returns the problems that may affect a route. Those that mention the route are first, and those of
   * other apps are only counted. If no app has the hostname, any rejected declaration may be the cause.
   */
  async forRoute({ host, app, plan }: ExplainedRoute): Promise<Problem[]> {
    const hostname = plan?.hostname || host;
    const concernsHost = ({ message }: Problem): boolean =>
      (certificateHostnameIn(message) ?? hostname) === hostname;
    const [ofApp, ofRegions] = await Promise.all([
      app === null ? [] : this.#options.settings.ofApp(app, SCAN_WAIT_MS),
      this.#ofRegions(),
    ]);
    const ofOthers = [...this.#exchange.remoteProblems(), ...ofRegions].filter(
      (one) => one.code === undefined && concernsHost(one),
    );
    // The explanation has the route's own certificate and failures.
    const ofEdge = this.#conditions().filter(
      (one) =>
        one.code !== "app-failing" &&
        !/^(?:stored-)?certificates?-/.test(one.code ?? "") &&
        (one.app ?? app) === app,
    );
    const all = criticalFirst([...this.#own(), ...ofOthers, ...ofEdge]);
    const names = [host, app ?? host.split(".", 1)[0] ?? host];
    const { related = [], other = [] } = Object.groupBy(all, ({ message }) =>
      names.some((name) => message.includes(name)) ? "related" : "other",
    );
    const possible = other.filter((one) => app === null || (one.app ?? app) === app);
    const { node } = this.#options;
    const counted = countOfOtherApps(other.length - possible.length, node);
    const listed = distinct([...ofApp.filter(concernsHost), ...related, ...possible]).map(
      withoutApp,
    );
    return [...firstProblems(listed, EXPLAINED_MAX - counted.length, node), ...counted];
  }

  /** Returns the problems with one app's settings. They contain nothing about other apps. */
  ofApp(app: string): Promise<Problem[]> {
    return this.#options.settings.ofApp(app, SCAN_WAIT_MS, { isPrivate: true });
  }

  stop(): void {
    this.#isStopped = true;
    this.#options.settings.stop();
    this.#announcements.stop();
    clearTimeout(this.#pending);
    this.#fetcher.stop();
    this.#stopListening();
  }

  /** Omits the host's own warnings, because thousands of worker hosts would announce them to every edge. */
  #conditions(): Problem[] {
    const serious = hostConditions().filter(
      ({ code, severity }) => severity !== "warning" || CONDITIONS[code].isAppFault,
    );
    return serious.map((one) => conditionProblem(one, this.#options.node));
  }

  /** Returns whether the announced problems have changed. */
  #updateAnnounced(): boolean {
    const { node } = this.#options;
    const conditions = this.#conditions().filter(({ subject }) => subject === node);
    return this.#exchange.setOwn(firstProblems([...conditions, ...this.#own()], SENT_MAX, node));
  }

  #own(): Problem[] {
    return criticalFirst([...this.#bySource.values()].flat());
  }

  async #ofRegions(): Promise<readonly Problem[]> {
    if (this.#listRegions === null) return [];
    try {
      const problems = await withinLimit(this.#listRegions(), REGIONS_WAIT_MS, undefined);
      return problems ?? [this.#notShown("regions", "collecting them took too long; try again")];
    } catch (error) {
      return [this.#notShown("regions", errorText(error))];
    }
  }

  /** Fetches the other hosts' problems. Returns nothing if the cluster has no running edge. */
  async #ofEdge(): Promise<Problem[]> {
    const { node, direct, listEdges } = this.#options;
    const members = new Set(direct.members());
    if (members.size === 0) return [];
    try {
      const edges = (await listEdges()).filter((one) => members.has(one));
      const problems = edges.length === 0 ? [] : await this.#fetcher.fetch(edges);
      if (problems === null)
        return [
          this.#notShown("hosts", "no edge has responded; check that one is running and reachable"),
        ];
      // The edge's copy of this host's problems can be out of date.
      return problems.filter(({ kind, subject }) => kind !== "source" || subject !== node);
    } catch (error) {
      return [this.#notShown("hosts", errorText(error))];
    }
  }

  #notShown(others: "hosts" | "regions", reason: string): Problem {
    const message = `The problems of other ${others} are not shown: ${reason}`;
    return { kind: "source", severity: "warning", subject: this.#options.node, message };
  }

  async #announce(): Promise<void> {
    const { direct, listEdges } = this.#options;
    this.#updateAnnounced();
    if (this.#isStopped || !this.#exchange.shouldAnnounce || direct.members().length === 0) return;
    this.#exchange.announce(await listEdges());
  }

  readonly #logFailure = (error: unknown): void => {
    const text = `cannot send problems to the edges: ${errorText(error)}`;
    this.#options.log.debug?.("fleet-report-failed", text);
  };
}

function distinct(problems: readonly Problem[]): Problem[] {
  return [...new Map(problems.map((one) => [one.message, one])).values()];
}

const TOPIC = "problems";
/** The collection waits for the scan of settings, and twice 350 ms for the other edges. */
const REGIONS_WAIT_MS = 2_000;
/** Combines the changes of a deployment, and limits the traffic that a flapping container causes. */
const CHANGE_DELAY_MS = 500;
const SCAN_WAIT_MS = 1_000;
const LISTED_MAX = 2_000;
const EXPLAINED_MAX = 20;
