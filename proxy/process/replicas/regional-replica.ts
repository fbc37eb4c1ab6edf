/**
 * The main thread's handle on the replica of the region's cluster.
 *
 * When the replica thread or the store (SQLite) thread stalls or crashes, both are terminated
 * without leaving the cluster, and restarted with the same replica identity (actor ID). Meanwhile,
 * requests are routed with the existing routing table.
 *
 * Replacing only the failed thread would require reloading the version bookkeeping and resolving
 * the pending calls between the threads. Separate processes could always be killed, but every batch
 * of changes would cross a pipe.
 */
import { PatinaError, errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { Watchdog } from "#watchdog/watchdog.ts";
import type { RestartPolicy } from "../../threads/core/restart-state.ts";
import {
  SupervisedThread,
  type FailureCause,
  type ThreadFailure,
} from "../../threads/supervised-thread.ts";
import { REPLICA_LOOPS, type ReplicaLoop } from "../../threads/replica-loops.ts";
import type { ReplicaThreads } from "./replica-threads.ts";
import type { ThreadCommand } from "../threads/messages.ts";

interface RegionalReplicaOptions {
  readonly watchdog: Pick<Watchdog, "recordCrash" | "setAction" | "markExited">;
  readonly log: Logger;
  /** Opens the database and starts the replica's threads. */
  readonly openThreads: () => Promise<ReplicaThreads>;
  /** Subscribes the routing table to a store that was just opened. */
  readonly onOpened: (threads: ReplicaThreads) => void;
  /** Unsubscribes the routing table from a store that is about to be closed. */
  readonly onDetached: () => Promise<void>;
  readonly onReplaced: (cause: FailureCause) => void;
  /** Called when a thread fails while the replica is starting or closing. The process must exit. */
  readonly onFailure: (error: unknown) => void;
  /** Called when the replica cannot be restarted. The process must drain and then be killed. */
  readonly onUnrecoverable: (error: PatinaError) => void;
}

export class RegionalReplica {
  readonly #options: RegionalReplicaOptions;
  readonly #supervisor: SupervisedThread;
  readonly #unrecoverable = Promise.withResolvers<void>();
  #threads: ReplicaThreads | null = null;
  /** Ends the wait for a restarted replica's startup. Null outside of that wait. */
  #interruptStartup: (() => void) | null = null;
  #wasStartupInterrupted = false;
  #isReleasing = false;
  /** Settles when a planned restart has opened the database again. Null outside of one. */
  #reopening: Promise<void> | null = null;

  constructor(options: RegionalReplicaOptions) {
    this.#options = options;
    this.#supervisor = new SupervisedThread(RESTART_POLICY, {
      terminate: () => this.#terminate(),
      start: () => this.#restart(),
      onRestarted: ({ loop, cause, error }, tookMs) => {
        const fields = { loop, cause, error: errorText(error), tookMs };
        options.log.warn?.(
          "replica-replaced",
          `the ${loop} thread exited and was restarted`,
          fields,
        );
        options.onReplaced(cause);
      },
      onGiveUp: ({ loop, error }) => {
        this.#giveUp(`the ${loop} thread failed again: ${errorText(error)}`);
      },
      onDeadline: ({ loop }) => {
        this.#giveUp(
          `the ${loop} thread is stalled in native code, and did not exit within ${TERMINATION_LIMIT_MS} ms`,
        );
      },
      onError: (cause) => {
        const text = `the replica could not be restarted: ${errorText(cause)}`;
        this.#giveUp(text, { cause });
      },
    });
  }

  /** The open store and replica. Null during a restart and while another process owns the database. */
  get threads(): ReplicaThreads | null {
    return this.#threads;
  }

  /** Opens the database and starts the replica. */
  async open(): Promise<ReplicaThreads> {
    const threads = await this.#options.openThreads();
    this.#threads = threads;
    this.#options.onOpened(threads);
    return threads;
  }

  /** Stops using the store and replica, and returns them for the caller to close. */
  async detach(): Promise<ReplicaThreads | null> {
    const threads = this.#threads;
    this.#threads = null;
    await this.#options.onDetached();
    return threads;
  }

  /**
   * Closes the replica without leaving the cluster, and opens it again, which installs a staged snapshot.
   * Does nothing while the replica is being closed permanently, because its next start installs it.
   */
  reopen(): void {
    if (this.#reopening !== null || this.#isReleasing || this.#supervisor.phase === "unsupervised")
      return;
    const reopen = async (): Promise<void> => {
      await this.#release(false);
      await (await this.detach())?.close({ deadlineMs: REOPEN_LIMIT_MS, leave: false });
      await this.open();
    };
    this.#reopening = reopen()
      .catch(this.#options.onFailure)
      .finally(() => (this.#reopening = null));
  }

  /** Sends a command to the replica thread, or drops it if the replica is not open. */
  send(command: ThreadCommand): void {
    this.#threads?.send(command);
  }

  /** Starts supervision once the replica is up, so that a stall does not restart the process. */
  started(): void {
    this.#supervisor.supervise();
    for (const loop of REPLICA_LOOPS) this.#options.watchdog.setAction(loop, "report");
  }

  /**
   * Ends supervision before a planned close, after waiting for a restart that is in progress. With
   * `isExiting`, it also returns when that restart fails, because requests must still be drained.
   */
  async release({ isExiting = false } = {}): Promise<void> {
    if (this.#reopening !== null) await this.#reopening;
    await this.#release(isExiting);
  }

  async #release(isExiting: boolean): Promise<void> {
    const restart = this.#supervisor.restartFinished();
    this.#isReleasing = true;
    await (isExiting ? Promise.race([restart, this.#unrecoverable.promise]) : restart);
    this.#isReleasing = false;
    this.#supervisor.release();
    for (const loop of REPLICA_LOOPS) this.#options.watchdog.setAction(loop, "bounce");
  }

  /** Handles a stall that the watchdog has detected and recorded. */
  stalled(loop: ReplicaLoop): void {
    const error = new PatinaError("INTERNAL", `the ${loop} thread has stalled`);
    this.#fail({ loop, cause: "stall", error });
  }

  /** Records and handles the unexpected exit of a thread. */
  crashed(loop: ReplicaLoop, error: unknown): void {
    const isRecoverable = this.#supervisor.phase === "running" || this.#canInterruptStartup();
    const action = isRecoverable ? "report" : "bounce";
    this.#options.watchdog.recordCrash(loop, error, action);
    this.#fail({ loop, cause: "crash", error });
  }

  #fail(failure: ThreadFailure): void {
    if (this.#canInterruptStartup()) {
      this.#wasStartupInterrupted = true;
      this.#interruptStartup?.();
      void this.#supervisor.restartFinished().then(() => this.#fail(failure));
    } else if (this.#supervisor.fail(failure) === "unsupervised") {
      this.#options.onFailure(failure.error);
    }
  }

  /**
   * Returns whether a restarted replica that fails during its startup may be restarted again. It
   * syncs before its startup is complete, so a peer can resend the faulty changeset by then. That
   * failure quarantines the changeset, so the next startup must succeed.
   */
  #canInterruptStartup(): boolean {
    return this.#interruptStartup !== null && !this.#wasStartupInterrupted && !this.#isReleasing;
  }

  async #restart(): Promise<void> {
    const threads = await this.open();
    const interrupted = new Promise<true>(
      (resolve) => (this.#interruptStartup = () => resolve(true)),
    );
    this.#wasStartupInterrupted = await Promise.race([
      threads.started.then(() => false),
      interrupted,
    ]);
    this.#interruptStartup = null;
  }

  async #terminate(): Promise<void> {
    const threads = await this.detach();
    // Termination takes time, which the watchdog must not mistake for a stall.
    for (const loop of REPLICA_LOOPS) this.#options.watchdog.markExited(loop);
    await threads?.abandon();
  }

  #giveUp(message: string, options?: ErrorOptions): void {
    this.#unrecoverable.resolve();
    this.#options.onUnrecoverable(new PatinaError("INTERNAL", message, options));
  }
}

/** Closing a replica normally takes milliseconds. A replica that exceeds this limit is terminated. */
export const REOPEN_LIMIT_MS = 5_000;
/** Unless a thread is stuck in native code, it exits within milliseconds of getting a CPU. */
const TERMINATION_LIMIT_MS = 3_000;

/**
 * The first failure may be a coincidence, and the second identifies the replicated transaction to
 * quarantine. A third within a minute restarts the process.
 */
const RESTART_POLICY: RestartPolicy = {
  restartsMax: 2,
  windowMs: 60_000,
  backoff: null,
  deadline: { ms: TERMINATION_LIMIT_MS, until: "terminated" },
  duringRestart: "giveUp",
};
