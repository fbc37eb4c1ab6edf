/**
 * Runs the source for as long as this host holds the Lease. It connects the watches to the
 * translator, and the translator to the writers of objects, statuses and Events. Nothing is written until
 * every kind has been listed.
 */
import { setMaxListeners } from "node:events";
import { errorText } from "#base/errors.ts";
import { pause } from "#base/time-limit.ts";
import { type ApiClient, hasStatus } from "./api-client.ts";
import type { TranslatorSettings } from "./core/model.ts";
import type { Kind } from "./core/resources.ts";
import { type Changes, Translator } from "./core/translator.ts";
import { EVENT_PERIOD_MS, EventWriter } from "./event-writer.ts";
import { followKind } from "./list-watch.ts";
import { FOREIGN_APP, type ObjectStore } from "./object-store.ts";
import { ObjectWriter } from "./object-writer.ts";
import type { SavedClaims } from "./saved-claims.ts";
import { STATUS_PERIOD_MS, StatusWriter } from "./status-writer.ts";

interface SessionOptions {
  readonly client: Pick<ApiClient, "call" | "stream">;
  readonly store: ObjectStore;
  readonly settings: TranslatorSettings;
  readonly kinds: readonly Kind[];
  readonly claims: Pick<SavedClaims, "load" | "save" | "problem">;
  /** Returns false once the Lease may have passed to another host. */
  readonly mayWrite: () => boolean;
}

export class Session {
  readonly #options: SessionOptions;
  readonly #translator: Translator;
  readonly #objects: ObjectWriter;
  readonly #statuses: StatusWriter;
  readonly #events: EventWriter;
  /** The machines that the edges are being polled for. */
  readonly #awaited = new Set<string>();
  readonly #abort = new AbortController();
  readonly #unlisted: Set<Kind>;
  readonly #readProblems = new Map<Kind, string>();
  readonly #running: Promise<unknown>;
  #auditProblem: string | null = null;
  /** The most recent failure of `#tryFailover`, which is repeated for as long as it matters. */
  #regionProblem = { text: "", untilMs: 0 };
  #isRestored = false;
  /** True while the objects are known to agree with the statuses that wait to be written. */
  #isSettled = false;
  #hasSettled = false;
  #wake = (): void => {};

  constructor(options: SessionOptions) {
    const translator = new Translator(options.settings);
    this.#options = options;
    this.#translator = translator;
    this.#objects = new ObjectWriter({
      store: options.store,
      onFailure: (key, message) => translator.setFailure(key, message),
    });
    this.#statuses = new StatusWriter(options.client);
    this.#events = new EventWriter(options.client);
    this.#unlisted = new Set(options.kinds);
    setMaxListeners(0, this.#abort.signal);
    const watches = options.kinds.map((kind) => this.#follow(kind));
    const writers = [this.#writeObjects(), this.#writeStatuses(), this.#writeEvents()];
    this.#running = Promise.all([...watches, ...writers, this.#saveClaims()]);
  }

  get objectCount(): number {
    return this.#objects.objectCount;
  }

  /** True if the cluster's objects have been published, and the watches are working. */
  get isCurrent(): boolean {
    return this.#hasSettled && this.#auditProblem === null && this.#readProblems.size === 0;
  }

  /** Returns the faults of the source itself, which the operator must fix. */
  problems(): string[] {
    const effect =
      this.#unlisted.size > 0 ? "nothing is published or removed" : "their last state stays in use";
    const unreadable = [...Map.groupBy(this.#readProblems, ([, problem]) => problem)].map(
      ([problem, entries]) => {
        const kinds = entries
          .map(([kind]) => kind)
          .sort()
          .join(", ");
        return `cannot read the objects of kind ${kinds}, so ${effect}: ${problem}`;
      },
    );
    return [
      ...unreadable,
      ...(this.#auditProblem === null ? [] : [this.#auditProblem]),
      ...(performance.now() < this.#regionProblem.untilMs ? [this.#regionProblem.text] : []),
      ...this.#translator.failures().filter((text) => !isObjectFault(text)),
      ...this.#statuses.problems.values(),
    ];
  }

  /** Returns the faults of single objects, and the missing permissions that routing does not need. */
  warnings(): string[] {
    return [
      ...this.#translator.faults(),
      ...this.#translator.failures().filter(isObjectFault),
      ...this.#events.problems(),
      ...[this.#options.claims.problem].filter((text) => text !== null),
    ];
  }

  /** Resolves when the writes in progress have finished. Published objects stay. */
  async stop(): Promise<void> {
    this.#abort.abort();
    this.#wake();
    await this.#running;
  }

  #follow(kind: Kind): Promise<void> {
    const translator = this.#translator;
    return followKind({
      client: this.#options.client,
      kind,
      signal: this.#abort.signal,
      sink: {
        replace: (objects) => {
          translator.replace(kind, objects);
          this.#unlisted.delete(kind);
          this.#wake();
        },
        put: (object) => (translator.put(kind, object), this.#wake()),
        delete: (object) => (translator.delete(kind, object), this.#wake()),
        setProblem: (problem, error) => this.#setReadProblem(kind, problem, error),
      },
    });
  }

  #setReadProblem(kind: Kind, problem: string | null, error: unknown): void {
    const hint = hasStatus(error, 404) ? `; ${INSTALL_HINT}` : "";
    if (problem === null) this.#readProblems.delete(kind);
    else this.#readProblems.set(kind, problem + hint);
  }

  async #writeObjects(): Promise<void> {
    while (!this.#abort.signal.aborted) {
      const { promise: woken, resolve } = Promise.withResolvers<void>();
      this.#wake = resolve;
      const isReady = this.#unlisted.size === 0 && this.#options.mayWrite();
      if (isReady && (await this.#step())) continue;
      const untilDueMs = isReady ? this.#translator.deadlineMs() - performance.now() : Infinity;
      using _timer = setTimeout(resolve, Math.max(0, Math.min(untilDueMs, IDLE_MS)));
      await woken;
      // Events that have arrived together are translated together.
      await new Promise((resume) => setImmediate(resume));
    }
  }

  /**
   * Translates the pending changes and writes some of the results. Returns false if there was
   * nothing to do.
   */
  async #step(): Promise<boolean> {
    try {
      if (!this.#isRestored) await this.#restore();
      const nowMs = performance.now();
      const timestamp = new Date().toISOString().replace(/\.\d+/, "");
      const { outputs, statuses, warnings, terminating, awaited } = this.#translator.flush({
        nowMs,
        timestamp,
      });
      this.#objects.update(outputs);
      this.#statuses.update(statuses);
      this.#events.update(warnings);
      for (const backend of terminating) void this.#tryFailover(backend);
      for (const endpoint of awaited) void this.#confirm(endpoint);
      this.#isSettled = this.#objects.isSettled;
      this.#hasSettled ||= this.#isSettled;
      const hasWorked = await this.#objects.step(nowMs);
      this.#auditProblem = null;
      return hasWorked;
    } catch (error) {
      this.#auditProblem = `the published objects cannot be read: ${errorText(error)}`;
      return false;
    }
  }

  async #restore(): Promise<void> {
    const names = new Map<string, string>();
    for (let after: string | null = ""; after !== null;) {
      const { objects, next } = await this.#options.store.list("apps", after);
      for (const { id, name = "" } of objects) names.set(id, name);
      after = next;
    }
    this.#translator.restore(names, await this.#options.claims.load());
    this.#isRestored = true;
  }

  /**
   * Terminating pods are better than an error, so they keep receiving requests unless another region
   * can. Writes do not wait for this query, because the global replica may be slow. Never rejects.
   */
  async #tryFailover({ key, appId }: Changes["terminating"][number]): Promise<void> {
    try {
      if (await this.#options.store.runsElsewhere(appId)) this.#translator.failOver(key);
      this.#wake();
    } catch (error) {
      const effect = "so its terminating pods keep receiving requests";
      const text = `the regions that run ${appId} cannot be read, ${effect}: ${errorText(error)}`;
      this.#regionProblem = { text, untilMs: performance.now() + REGION_PROBLEM_MS };
    }
  }

  /** Never rejects. Without a confirmation, the translator's own limit ends the wait. */
  async #confirm(endpoint: Changes["awaited"][number]): Promise<void> {
    if (this.#awaited.has(endpoint.machineId)) return;
    this.#awaited.add(endpoint.machineId);
    const isRouted = await this.#options.store.awaitRouted(endpoint.machineId).catch(() => false);
    this.#awaited.delete(endpoint.machineId);
    if (isRouted) this.#translator.confirm(endpoint);
    this.#wake();
  }

  /** Saves once more when the session stops, because the next holder of the Lease starts immediately. */
  async #saveClaims(): Promise<void> {
    const { claims, mayWrite } = this.#options;
    const { signal } = this.#abort;
    while (!signal.aborted) {
      await pause(claims.problem === null ? CLAIMS_PERIOD_MS : CLAIMS_RETRY_MS, signal);
      if (this.#isRestored && mayWrite()) await claims.save(this.#translator.heldClaims);
    }
  }

  async #writeEvents(): Promise<void> {
    const { signal } = this.#abort;
    while (!signal.aborted) {
      if (this.#options.mayWrite()) await this.#events.writeNext(performance.now(), signal);
      await pause(EVENT_PERIOD_MS, signal);
    }
  }

  async #writeStatuses(): Promise<void> {
    const { signal } = this.#abort;
    let settledAtMs = Infinity;
    while (!signal.aborted) {
      const nowMs = performance.now();
      if (this.#isSettled) settledAtMs = nowMs;
      // Statuses follow the objects, but constant changes must not delay them forever.
      const isDue = this.#isSettled || nowMs - settledAtMs > STATUS_DELAY_MAX_MS;
      if (isDue && this.#options.mayWrite()) await this.#statuses.writeSome(nowMs, signal);
      await pause(STATUS_PERIOD_MS, signal);
    }
  }
}

/** Any namespace can cause this failure, with a route for a hostname that is published another way. */
function isObjectFault(failure: string): boolean {
  return failure.endsWith(FOREIGN_APP);
}

const INSTALL_HINT =
  "install Gateway API 1.4 or later, or set sources.kubernetes.gateway_api = false";
/** Maximum wait before the writer checks for retries and audits that are due. */
const IDLE_MS = 500;
const CLAIMS_PERIOD_MS = 1_000;
const CLAIMS_RETRY_MS = 10_000;
const REGION_PROBLEM_MS = 5_000;
const STATUS_DELAY_MAX_MS = 30_000;
