/**
 * The main thread's handle on the table thread, which builds the routing table. The handle stays
 * valid when that thread is restarted after a stall or crash. Requests use the existing routing
 * table until the new thread has loaded all rows.
 *
 * The change that the stall report blames is quarantined (`quarantine-store.ts`). If threads keep
 * failing, they are restarted with exponential backoff. The process never exits for this reason,
 * because a stale routing table is better than an edge that serves nothing.
 */
import type { MessagePort } from "node:worker_threads";
import { evictOldest } from "#base/bounded-map.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { isStoreClosed } from "#replica/store/errors.ts";
import type { TableQuery } from "../../table-builder/edge-query.ts";
import type { WakeRequest } from "#routing/autostart/autostart-client.ts";
import type { QuarantineState } from "#routing/quarantine/quarantine.ts";
import type { Watchdog } from "#watchdog/watchdog.ts";
import type { SavedTable } from "../../table-builder/saved-table/table-file.ts";
import {
  ignoreThreadExit,
  TableEndedError,
  type CaughtUpOptions,
  type LoadedTable,
  type TableClient,
} from "./table-client.ts";
import type { SourceName } from "../../table-builder/table-messages.ts";
import type { RestartPolicy } from "../../threads/core/restart-state.ts";
import type { TableUpdate } from "../../data-plane/updates.ts";
import {
  SupervisedThread,
  type FailureCause,
  type ThreadFailure,
} from "../../threads/supervised-thread.ts";

/** The public interface of `TableClient`. */
export type TableThread = Pick<TableClient, keyof TableClient>;

interface TableReplacementOptions {
  readonly watchdog: Pick<Watchdog, "recordCrash" | "markExited">;
  readonly log: Logger;
  /** Starts a table thread. `isNext` is true if it replaces one that has exited. */
  readonly start: (options: {
    readonly isNext: boolean;
    readonly onCrash: (error: unknown) => void;
  }) => TableThread;
  /** Returns the current quarantine state. */
  readonly quarantine: () => QuarantineState;
  /** Loads the routing table snapshot into memory. Returns null if there is no usable snapshot. */
  readonly loadImage: () => SavedTable | null;
  /** Processes the stall or crash report of a failed thread. */
  readonly processStallReports: () => Promise<void>;
  /**
   * Called with true when no thread is updating the routing table, and with false once a new one
   * has caught up.
   */
  readonly onUnattended: (isUnattended: boolean) => void;
  readonly onReplaced: (cause: FailureCause) => void;
}

export class TableReplacement {
  readonly #options: TableReplacementOptions;
  #client: TableThread;
  /**
   * For each replica (regional or global) being followed, a function that opens a new connection to
   * its store.
   */
  readonly #connects = new Map<SourceName, () => MessagePort>();
  #isSaving = false;
  /** True from a thread's failure until its replacement has caught up. */
  #isUnattended = false;
  /** The latest update of each kind and subject, to be resent to a replacement thread. */
  readonly #updates = new Map<string, TableUpdate>();
  readonly #supervisor: SupervisedThread;

  constructor(options: TableReplacementOptions) {
    this.#options = options;
    this.#supervisor = new SupervisedThread(TABLE_RESTART_POLICY, {
      terminate: (failure) => this.#terminate(failure),
      start: () => this.#startNext(),
      onRestarted: ({ cause, error }, tookMs) => {
        const text = "a new table thread has started and is rebuilding the routing table";
        options.log.warn?.("table-replaced", text, { cause, error: errorText(error), tookMs });
        options.onReplaced(cause);
      },
    });
    this.#supervisor.supervise();
    this.#client = this.#start({ isNext: false });
  }

  /** Sends an update to the table thread. */
  send(update: TableUpdate): void {
    this.#keep(update);
    this.#client.send(update);
  }

  /** See `TableClient.forwardWake`. */
  forwardWake(request: WakeRequest): void {
    this.#client.forwardWake(request);
  }

  /**
   * Subscribes the routing table to the regional or global database. Each table thread opens its
   * own connection.
   */
  follow(connect: () => MessagePort, source: SourceName = "replica"): void {
    this.#connects.set(source, connect);
    // The replica thread may have been replaced since it was notified.
    if (this.#isUnattended && source === "replica") this.#options.onUnattended(true);
    // During a replacement, the new thread subscribes when it starts.
    if (this.#supervisor.phase !== "restarting") this.#follow(connect, source);
  }

  #follow(connect: () => MessagePort, source: SourceName): void {
    const client = this.#client;
    client.follow(connect(), source);
    if (!this.#isUnattended || source !== "replica") return;
    client.caughtUp({ orHeld: true }).then(
      () => {
        if (client === this.#client) this.#setUnattended(false);
      },
      (error: unknown) => {
        // If the store closed, the thread catches up with the next store instead.
        if (!isStoreClosed(error)) ignoreThreadExit(error);
      },
    );
  }

  #setUnattended(isUnattended: boolean): void {
    this.#isUnattended = isUnattended;
    this.#options.onUnattended(isUnattended);
  }

  /** Stops following the regional or global database. The routing table keeps its rows. */
  async pause(source: SourceName = "replica"): Promise<void> {
    this.#connects.delete(source);
    await this.#ask((client) => client.pause(source));
  }

  /**
   * Loads the initial routing table from disk, before any proxy thread reads it. Returns null if
   * there is nothing to load. A snapshot is usable immediately, without
   * waiting for the table thread.
   */
  async loadFirst({ isFileOnly }: { readonly isFileOnly: boolean }): Promise<LoadedTable | null> {
    const { quarantine, loadImage } = this.#options;
    const saved = loadImage();
    const rows = isFileOnly ? "none" : "database";
    const beginning = this.#client.begin(quarantine(), { saved, rows });
    if (saved === null) return await beginning.catch(ignoreThreadExit);
    beginning.catch(ignoreThreadExit);
    return { source: "file", savedMs: saved.savedMs, isOfUse: true };
  }

  /** See `TableClient.caughtUp`. Returns false if the table is stopped first. */
  async caughtUp(options: CaughtUpOptions = {}): Promise<boolean> {
    return (await this.#ask((client) => client.caughtUp(options))) ?? false;
  }

  /** Starts saving periodic snapshots of the routing table. */
  async startSaving(): Promise<void> {
    this.#isSaving = true;
    await this.#ask((client) => client.startSaving());
  }

  /** Saves a snapshot now if the routing table has changed. */
  async saveNow(): Promise<void> {
    await this.#ask((client) => client.saveNow());
  }

  /** Saves a final snapshot of the routing table and stops saving until the next `startSaving`. */
  async stopSaving(): Promise<void> {
    this.#isSaving = false;
    await this.#ask((client) => client.stopSaving());
  }

  /** See `TableWorker.followSaves`. */
  async followSaves(): Promise<void> {
    await this.#ask((client) => client.followSaves());
  }

  /** Runs an admin query against the routing table. */
  async ask(question: TableQuery): Promise<unknown> {
    return await this.#ask((client) => client.ask(question));
  }

  /**
   * Replaces the thread. Called after the watchdog has confirmed a stall and written its report.
   */
  stalled(): void {
    this.#lost(
      this.#client,
      "stall",
      new PatinaError("INTERNAL", "the thread that builds the routing table has stalled"),
    );
  }

  /** Stops the table thread. The routing table stays usable. */
  async stop(): Promise<void> {
    const isRestarting = this.#supervisor.phase === "restarting";
    this.#supervisor.release();
    await (isRestarting ? this.#client.end() : this.#client.stop());
    this.#options.watchdog.markExited("table");
  }

  #start({ isNext }: { readonly isNext: boolean }): TableThread {
    const client = this.#options.start({
      isNext,
      onCrash: (error) => {
        this.#options.watchdog.recordCrash("table", error, "report");
        this.#lost(client, "crash", error);
      },
    });
    return client;
  }

  get #isStopping(): boolean {
    return this.#supervisor.phase === "unsupervised";
  }

  #lost(client: TableThread, cause: FailureCause, error: unknown): void {
    // A stalled thread would never stop by itself, so terminate it.
    if (this.#isStopping) return void client.end();
    if (client !== this.#client || client.isEnding) return;
    this.#supervisor.fail({ loop: "table", cause, error });
  }

  async #terminate({ cause, error }: ThreadFailure): Promise<void> {
    const { watchdog, log, processStallReports } = this.#options;
    const ending = this.#client.end();
    const text =
      "the table thread failed; requests use the existing routing table until the thread is replaced";
    log.warn?.("table-lost", text, { cause, error: errorText(error) });
    this.#setUnattended(true);
    await ending;
    watchdog.markExited("table");
    await processStallReports();
  }

  /** Starts a new thread and restores the state that the previous one had received. */
  #startNext(): void {
    const client = this.#start({ isNext: true });
    this.#client = client;
    client.begin(this.#options.quarantine(), { saved: null, rows: "none" }).catch(ignoreThreadExit);
    for (const update of this.#updates.values()) client.send(update);
    for (const [source, connect] of this.#connects) this.#follow(connect, source);
    if (this.#isSaving) client.startSaving().catch(ignoreThreadExit);
  }

  /** Calls the current thread, and retries with its replacement if it exits. Returns null after `stop`. */
  async #ask<Answer>(question: (client: TableThread) => Promise<Answer>): Promise<Answer | null> {
    for (;;) {
      await this.#supervisor.restartFinished();
      try {
        return await question(this.#client);
      } catch (error) {
        if (!(error instanceof TableEndedError)) throw error;
        if (this.#isStopping) return null;
      }
    }
  }

  #keep(update: TableUpdate): void {
    // Each new thread receives the quarantine state at startup, and RTTs are in shared memory.
    if (update.kind === "quarantine" || update.kind === "hostMoved") return;
    if (update.kind === "reload" || update.kind === "globalOpen" || update.kind === "appUsed")
      return;
    const of = "actorId" in update ? update.actorId : "name" in update ? update.name : "";
    const key = `${update.kind} ${of}`;
    this.#updates.set(key, update);
    evictOldest(this.#updates, UPDATES_MAX);
  }
}

/** The first restarts are immediate, because finding the faulty row in a batch takes two failures. */
export const TABLE_RESTART_POLICY: RestartPolicy = {
  restartsMax: Infinity,
  windowMs: 300_000,
  backoff: { immediateRestarts: 3, firstMs: 1_000, maxMs: 60_000 },
  deadline: null,
  duringRestart: "ignore",
};

/** Maximum number of stored updates: two per host, for more hosts than any cluster has. */
const UPDATES_MAX = 20_000;
