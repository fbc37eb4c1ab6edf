/**
 * Provides subscriptions and update streams to the HTTP API as streams of lines. Update streams are
 * fed by the store, and subscription queries run on dedicated threads.
 *
 * A thread uses about 20 MB, so it starts on the first subscription, or at startup if there are
 * stored subscriptions. A thread that exits is restarted for the next reader. A query with a slow
 * initial result moves to a separate thread so that it does not delay other subscriptions. There
 * are up to four threads for slow queries, so they rarely wait for each other.
 */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { evictOldest } from "#base/bounded-map.ts";
import { errorCode, errorText, PatinaError } from "#base/errors.ts";
import type { StoreClient } from "../store/thread/store-client.ts";
import { subscriptionError } from "./errors.ts";
import {
  DEFAULT_LIMITS,
  type QueryTarget,
  type StreamTarget,
  type SubscriptionFilter,
  type SubscriptionLimits,
  type SubscriptionView,
} from "./subscription-messages.ts";
import { SubscriptionWorkerHandle, type LineStream } from "./subscription-worker-handle.ts";
import { UpdateStreams } from "./update-streams.ts";

/** Paths and limits for the subscription threads. */
export interface SubscriptionThreadOptions {
  /** Path of the store's database file, which must exist. */
  readonly databasePath: string;
  /** Path of the SQLite extension that enforces SQL deadlines. */
  readonly deadlinePath: string;
  /** Directory in which subscriptions are stored. It is created if missing. */
  readonly folder: string;
  /** The store client, which must outlive the streams. */
  readonly store: Pick<StoreClient, "watchCommits" | "watchTable">;
  readonly limits?: Partial<SubscriptionLimits>;
  /** Receives messages for the operator's log. */
  readonly onNotice: (text: string) => void;
}

export class SubscriptionThread {
  readonly #updates: UpdateStreams;
  /** The thread for queries whose initial result is ready within `QUICK_MS`. */
  readonly #quick: OnDemandWorker;
  /** The threads for slow queries. Each query gets its own thread while there are enough. */
  readonly #slow: readonly OnDemandWorker[];
  /** Maps a slow query's SQL to its thread. The oldest entry is evicted first. */
  readonly #slowBySql = new Map<string, OnDemandWorker>();

  private constructor(options: SubscriptionThreadOptions) {
    const { folder, limits, store } = options;
    this.#updates = new UpdateStreams(store, { ...DEFAULT_LIMITS, ...limits });
    const quick = { ...DEFAULT_LIMITS, firstMsMax: QUICK_MS, ...limits };
    this.#quick = new OnDemandWorker(options, { folder, limits: quick, onKept: () => undefined });
    const slow = { ...DEFAULT_LIMITS, ...limits, firstMsMax: Infinity };
    this.#slow = SLOW_FOLDERS.map((name): OnDemandWorker => {
      const worker: OnDemandWorker = new OnDemandWorker(options, {
        folder: join(folder, name),
        limits: slow,
        onKept: (sql) => this.#noteSlow(sql, worker),
      });
      return worker;
    });
  }

  /**
   * Creates the instance and restores stored subscriptions. Failures are reported to `onNotice`.
   */
  static async start(options: SubscriptionThreadOptions): Promise<SubscriptionThread> {
    const thread = new SubscriptionThread(options);
    try {
      for (const worker of thread.#workers) if (worker.hasKept) await worker.running();
    } catch (error) {
      options.onNotice(`subscriptions could not be restored: ${errorText(error)}`);
    }
    return thread;
  }

  /** Number of streams that are open or being opened. */
  get streamCount(): number {
    return this.#workers.reduce((sum, worker) => sum + worker.streamCount, this.updatesCount);
  }

  /** Number of table update streams, which are included in `streamCount`. */
  get updatesCount(): number {
    return this.#updates.count;
  }

  /**
   * Opens a stream. Rejects with `SUBSCRIPTION_QUERY`, `SUBSCRIPTION_TABLE`, `SUBSCRIPTION_FROM`,
   * `SUBSCRIPTION_UNKNOWN`, `SUBSCRIPTION_BUSY`, `SUBSCRIPTION_LOST`, `STORE_SQL`, `STORE_TIMEOUT`,
   * or the error that prevents reading the database.
   */
  async open(target: StreamTarget): Promise<LineStream> {
    if (this.streamCount >= STREAMS_MAX) {
      throw subscriptionError(
        "SUBSCRIPTION_BUSY",
        `the limit of ${STREAMS_MAX} open streams has been reached`,
      );
    }
    if (target.kind === "updates") return this.#updates.open(target.table);
    const sql = target.kind === "query" ? target.sql : "";
    // SQL that is large enough to arrive serialized is assumed to be slow.
    const known = typeof sql === "string" ? this.#slowBySql.get(sql) : this.#slow[0];
    if (known !== undefined) return known.open(target);
    try {
      return await this.#quick.open(target);
    } catch (error) {
      const code = error instanceof PatinaError ? error.code : "";
      if (target.kind === "query" && code === "STORE_TIMEOUT" && typeof sql === "string") {
        return this.#leastBusy(sql).open(target);
      }
      // A thread for slow queries may have the subscription, possibly from before a restart.
      if (ELSEWHERE.has(code)) return this.#findSlow(target, error);
      throw error;
    }
  }

  /** Returns details of the subscriptions on all running threads. See `Subscriptions.views`. */
  async views(filter: SubscriptionFilter): Promise<readonly SubscriptionView[]> {
    return (await Promise.all(this.#workers.map((worker) => worker.views(filter)))).flat();
  }

  /** Fails every stream with `SUBSCRIPTION_LOST`, saves the subscriptions, and stops the threads. */
  async close(): Promise<void> {
    this.#updates.close();
    await Promise.all(this.#workers.map((worker) => worker.close()));
  }

  get #workers(): readonly OnDemandWorker[] {
    return [this.#quick, ...this.#slow];
  }

  /**
   * Assigns a new slow query to the least busy thread. Other readers on that thread have to wait
   * for its initial result.
   */
  #leastBusy(sql: string): OnDemandWorker {
    const worker = this.#slow.reduce((one, other) =>
      other.streamCount < one.streamCount ? other : one,
    );
    this.#noteSlow(sql, worker);
    return worker;
  }

  /**
   * Looks for a subscription on all slow-query threads concurrently, because one may be busy with a
   * query. Rejects with `error` if none has it.
   */
  async #findSlow(target: QueryTarget, error: unknown): Promise<LineStream> {
    const workers = this.#slow.filter((worker) => worker.isRunning || worker.hasKept);
    const answers = workers.map((worker) => worker.open(target));
    try {
      return await Promise.any(answers);
    } catch (thrown) {
      const errors = thrown instanceof AggregateError ? (thrown.errors as unknown[]) : [thrown];
      const isElsewhere = (one: unknown): boolean =>
        one instanceof PatinaError && ELSEWHERE.has(one.code);
      throw errors.find((one) => !isElsewhere(one)) ?? error;
    }
  }

  #noteSlow(sql: string, worker: OnDemandWorker): void {
    this.#slowBySql.set(sql, worker);
    evictOldest(this.#slowBySql, SLOW_MAX);
  }
}

/** The storage directory and limits of one subscription thread. */
interface WorkerConfig {
  readonly folder: string;
  readonly limits: SubscriptionLimits;
  /** Called with the SQL of each subscription that an earlier run stored in the directory. */
  readonly onKept: (sql: string) => void;
}

/** A subscription thread that starts on demand and is restarted if it has exited. */
class OnDemandWorker {
  readonly #options: SubscriptionThreadOptions;
  readonly #plan: WorkerConfig;
  #worker: SubscriptionWorkerHandle | null = null;
  #starting: Promise<SubscriptionWorkerHandle> | null = null;
  #isClosed = false;

  constructor(options: SubscriptionThreadOptions, plan: WorkerConfig) {
    this.#options = options;
    this.#plan = plan;
  }

  get isRunning(): boolean {
    return this.#worker !== null && !this.#worker.isClosed;
  }

  /** Whether the directory contains stored subscriptions. */
  get hasKept(): boolean {
    return hasKept(this.#plan.folder);
  }

  get streamCount(): number {
    return this.#worker?.streamCount ?? 0;
  }

  async open(target: QueryTarget): Promise<LineStream> {
    const worker = await this.running();
    return worker.open(target);
  }

  async views(filter: SubscriptionFilter): Promise<readonly SubscriptionView[]> {
    await Promise.allSettled([this.#starting]);
    if (this.#worker === null || this.#worker.isClosed) return [];
    return this.#worker.views(filter);
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    // Wait for a thread that is still starting, so that it is closed too.
    await Promise.allSettled([this.#starting]);
    await this.#worker?.close();
  }

  running(): Promise<SubscriptionWorkerHandle> {
    if (this.#isClosed) {
      const error = subscriptionError("SUBSCRIPTION_LOST", "the replica is shutting down");
      return Promise.reject(error);
    }
    if (this.#worker !== null && !this.#worker.isClosed) return Promise.resolve(this.#worker);
    this.#starting ??= this.#start().finally(() => (this.#starting = null));
    return this.#starting;
  }

  async #start(): Promise<SubscriptionWorkerHandle> {
    const { databasePath, deadlinePath, store, onNotice } = this.#options;
    this.#worker = await SubscriptionWorkerHandle.start({
      databasePath,
      deadlinePath,
      folder: this.#plan.folder,
      commits: await store.watchCommits(),
      limits: this.#plan.limits,
      onNotice,
      onKept: this.#plan.onKept,
    });
    return this.#worker;
  }
}

function hasKept(folder: string): boolean {
  try {
    return readdirSync(folder).some((name) => !SLOW_FOLDERS.includes(name));
  } catch (error) {
    if (errorCode(error) === "ENOENT") return false;
    throw error;
  }
}

/**
 * Maximum number of open streams. Each uses a connection and, if its reader is slow, some memory.
 */
const STREAMS_MAX = 4_096;
/**
 * Longest time for which one initial query may delay other subscriptions on the thread for fast
 * queries.
 */
const QUICK_MS = 50;
/** Subdirectories of the subscriptions directory, one for each slow-query thread. */
const SLOW_FOLDERS = ["slow", "slow-2", "slow-3", "slow-4"];
const SLOW_MAX = 1_000;
/**
 * Errors from the thread for fast queries which mean that a slow-query thread may have the
 * subscription.
 */
const ELSEWHERE: ReadonlySet<string> = new Set(["SUBSCRIPTION_UNKNOWN", "SUBSCRIPTION_FROM"]);
