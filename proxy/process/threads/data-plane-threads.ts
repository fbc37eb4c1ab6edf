/**
 * Starts, notifies and stops the data-plane (HTTP proxy) threads other than the main thread.
 *
 * A thread that exits closes its descriptor of the listening socket. The supervisor process still
 * holds the socket, so connections wait in the accept queue until a new thread takes the socket
 * over through a copy of a spare descriptor. The whole process restarts if the new thread does not
 * listen in time or fails within a minute. Without the sockets addon, the spare cannot be copied, so
 * each thread can be restarted only once.
 */
import { closeSync } from "node:fs";
import type { Worker } from "node:worker_threads";
import { PatinaError, assert, errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { WakeRequest } from "#routing/autostart/autostart-client.ts";
import type { Watchdog } from "#watchdog/watchdog.ts";
import type { ListenFds } from "../../data-plane/data-plane.ts";
import type { Http3Socket } from "../../data-plane/http3-service.ts";
import type { RestartPolicy } from "../../threads/core/restart-state.ts";
import type { AppUsed, HostMoved, PlaneUpdate } from "../../data-plane/updates.ts";
import {
  SupervisedThread,
  type FailureCause,
  type ThreadFailure,
} from "../../threads/supervised-thread.ts";
import type { DataPlaneThreadData, DataPlaneThreadEvent, ThreadCommand } from "./messages.ts";
import { lendFds } from "../inherited-fds.ts";
import type { EarlyThreads } from "./early-threads.ts";

export interface DataPlaneThreadPlan {
  /** Name of the thread's event loop. */
  readonly name: string;
  /** The part of `workerData` that stays the same across a restart. */
  readonly data: Omit<DataPlaneThreadData, "fds" | "isReady">;
  readonly fds: ListenFds;
  /** Duplicate descriptors of the same sockets, or null if the thread cannot be restarted. */
  readonly spare: ListenFds | null;
}

interface DataPlaneThreadsOptions {
  readonly watchdog: Pick<
    Watchdog,
    "recordCrash" | "setAction" | "markExited" | "startupScale" | "reportStartupTimeout"
  >;
  readonly log: Logger;
  readonly early: EarlyThreads;
  /** Time limit from a failure until the new thread listens, excluding time waiting for a CPU. */
  readonly replaceLimitMs: number;
  /** Time for which a replacement must serve before it may be replaced too. The default is a minute. */
  readonly probationMs?: number;
  /** Called when a thread has measured that the distance to a host has changed. */
  readonly onDistanceUpdate: (update: AppUsed | HostMoved) => void;
  readonly onWake: (request: WakeRequest) => void;
  /** Releases everything that an exited thread still counts as open in shared memory. */
  readonly onEnded: (data: DataPlaneThreadPlan["data"]) => void;
  readonly onReplaced: (cause: FailureCause) => void;
  /** Called when the process must exit. */
  readonly onFailure: (error: PatinaError) => void;
  /** Called when the process must be killed, because a stuck thread would block a normal exit. */
  readonly onUnrecoverable: (error: PatinaError) => void;
}

/** The additional HTTP proxy threads of one process. */
export class DataPlaneThreads {
  readonly #options: DataPlaneThreadsOptions;
  readonly #threads: DataPlaneThread[] = [];
  readonly #state: InitialState = { isReady: false, updates: new Map() };

  constructor(options: DataPlaneThreadsOptions) {
    this.#options = options;
  }

  /** Starts a thread. If it has been running since this process was a standby, it only gets its UDP socket. */
  start(plan: DataPlaneThreadPlan): void {
    const running = this.#threads.find(({ name }) => name === plan.name);
    if (running === undefined)
      this.#threads.push(new DataPlaneThread(plan, this.#state, this.#options));
    else if (plan.fds.http3) running.serveHttp3(plan.fds.http3);
  }

  /** Sends a command to all threads. Threads that start later also receive `bound`, `firstSync` and `ready`. */
  send(command: PlaneUpdate | { readonly kind: "ready" }): void {
    if (command.kind === "bound") this.#state.updates.set(`bound ${command.name}`, command);
    else if (command.kind === "firstSync") this.#state.updates.set(command.kind, command);
    else if (command.kind === "ready") this.#state.isReady = true;
    for (const thread of this.#threads) thread.send(command);
  }

  /** Resolves when every thread accepts connections. */
  async listening(): Promise<void> {
    await Promise.all(this.#threads.map((thread) => thread.listening));
  }

  /** Handles a stall that the watchdog has detected and recorded. */
  stalled(name: string): void {
    this.#threads.find((thread) => thread.name === name)?.stalled();
  }

  /**
   * Drains all threads and waits for them to exit. Terminates any that exceed the deadline. Returns the number of
   * connections that the threads have aborted.
   */
  async stop(deadlineMs: number): Promise<number> {
    const counts = await Promise.all(this.#threads.map((thread) => thread.stop(deadlineMs)));
    return counts.reduce((sum, count) => sum + count, 0);
  }
}

/** Sends `stop` to a thread and waits for it to exit. Terminates it if it exceeds the deadline. */
export async function stopThread(
  { worker, ended }: { readonly worker: Worker; readonly ended: Promise<unknown> },
  { deadlineMs, leave }: { readonly deadlineMs: number; readonly leave: boolean },
): Promise<void> {
  worker.postMessage({ kind: "stop", deadlineMs, leave } satisfies ThreadCommand);
  const timer = setTimeout(() => void worker.terminate(), deadlineMs + THREAD_MARGIN_MS);
  await ended;
  clearTimeout(timer);
}

/** The effect of earlier commands, which every new thread receives. */
interface InitialState {
  isReady: boolean;
  /** The latest update of each subject. */
  readonly updates: Map<string, PlaneUpdate>;
}

/** One run of an HTTP proxy thread. */
interface RunningWorker {
  readonly worker: Worker;
  /** Resolves with the exit code. */
  readonly ended: Promise<number>;
  readonly listening: Promise<void>;
  /** Ensures that a stall or exception and the exit that follows it count as one failure. */
  hasFailed: boolean;
}

/** One HTTP proxy thread, across its restarts. */
class DataPlaneThread {
  readonly #plan: DataPlaneThreadPlan;
  readonly #state: InitialState;
  readonly #options: DataPlaneThreadsOptions;
  readonly #supervisor: SupervisedThread;
  readonly #listening = Promise.withResolvers<void>();
  #spare: ListenFds | null;
  #current: RunningWorker;
  /** Whether the current thread would be replaced after a failure. */
  #isReplaceable: boolean;
  #abortedCount = 0;

  constructor(plan: DataPlaneThreadPlan, state: InitialState, options: DataPlaneThreadsOptions) {
    this.#plan = plan;
    this.#state = state;
    this.#options = options;
    this.#spare = plan.spare;
    this.#isReplaceable = plan.spare !== null;
    const { name } = plan;
    const { log, watchdog } = options;
    const replaceLimitMs = options.replaceLimitMs * watchdog.startupScale;
    this.#supervisor = new SupervisedThread(restartPolicy(plan, replaceLimitMs), {
      terminate: async ({ cause }) => void (await this.#exit(cause)),
      start: () => this.#startWithSpare(),
      onRestarted: ({ cause, error }, tookMs) => {
        const details = cause === "crash" ? { error: errorText(error) } : {};
        const fields = { loop: name, cause, tookMs, ...details };
        log.warn?.("data-plane-replaced", `${name} exited and was restarted`, fields);
        options.onReplaced(cause);
        setTimeout(() => this.#endProbation(), options.probationMs ?? PROBATION_MS).unref();
      },
      onGiveUp: (failure) => void this.#failProcess(failure),
      onDeadline: () => {
        watchdog.reportStartupTimeout();
        const text = `the replacement for ${name} did not accept connections within ${replaceLimitMs} ms`;
        options.onUnrecoverable(new PatinaError("INTERNAL", text));
      },
    });
    this.#supervisor.supervise();
    this.#current = this.#spawn(plan.fds);
  }

  get name(): string {
    return this.#plan.name;
  }

  /** Resolves when the thread or its replacement first accepts connections. */
  get listening(): Promise<void> {
    return this.#listening.promise;
  }

  send(command: ThreadCommand): void {
    this.#current.worker.postMessage(command);
  }

  serveHttp3(socket: Http3Socket): void {
    this.#spare &&= { ...this.#spare, http3: socket };
    this.send({ kind: "http3", socket });
  }

  stalled(): void {
    this.#fail("stall");
  }

  async stop(deadlineMs: number): Promise<number> {
    this.#supervisor.release();
    // Without the addon, a socket refuses connections only once all of its descriptors are closed.
    for (const fd of [this.#spare?.http, this.#spare?.https])
      if (typeof fd === "number") closeSync(fd);
    this.#spare = null;
    await stopThread(this.#current, { deadlineMs, leave: false });
    return this.#abortedCount;
  }

  #spawn(fds: ListenFds): RunningWorker {
    const { name } = this.#plan;
    const { watchdog, onFailure, onWake, onDistanceUpdate } = this.#options;
    const data: DataPlaneThreadData = { ...this.#plan.data, fds, isReady: this.#state.isReady };
    const worker = this.#options.early.adoptOrStart(name, data);
    const listening = Promise.withResolvers<void>();
    const ended = Promise.withResolvers<number>();
    worker.on("message", (event: DataPlaneThreadEvent) => {
      if (event.kind === "failed") onFailure(new PatinaError(event.code, event.message));
      else if (event.kind === "wake") onWake(event);
      else if (event.kind === "drained") this.#abortedCount = event.abortedCount;
      else if (event.kind === "hostMoved" || event.kind === "appUsed") onDistanceUpdate(event);
      else if (event.kind === "listening") {
        listening.resolve();
        this.#listening.resolve();
      }
    });
    worker.on("error", (error) => {
      watchdog.recordCrash(name, error, this.#isReplaceable ? "report" : "bounce");
      this.#fail("crash", error);
    });
    worker.on("exit", (code) => {
      watchdog.markExited(name);
      ended.resolve(code);
      this.#fail("crash");
    });
    for (const update of this.#state.updates.values()) worker.postMessage(update);
    return { worker, ended: ended.promise, listening: listening.promise, hasFailed: false };
  }

  #fail(cause: FailureCause, error?: unknown): void {
    if (this.#current.hasFailed) return;
    this.#current.hasFailed = true;
    this.#supervisor.fail({ loop: this.name, cause, error });
  }

  /** Returns the failed thread's exit code. Never resolves if the thread is stuck in native code. */
  #exit(cause: FailureCause): Promise<number> {
    if (cause === "stall") void this.#current.worker.terminate();
    return this.#current.ended;
  }

  #startWithSpare(): Promise<void> {
    const spare = this.#spare;
    assert(spare !== null, "the policy restarts a thread only if it has a spare");
    const { fds, isLast } = lendFds([spare.http, spare.https]);
    const [http = null, https = null] = fds;
    if (isLast) this.#spare = null;
    this.#isReplaceable = false;
    this.#options.watchdog.setAction(this.name, "bounce");
    this.#options.onEnded(this.#plan.data);
    this.#current = this.#spawn({ ...spare, http, https });
    return this.#current.listening;
  }

  #endProbation(): void {
    if (this.#spare === null || this.#current.hasFailed) return;
    if (this.#supervisor.phase !== "running") return;
    this.#isReplaceable = true;
    this.#supervisor.resetFailures();
    this.#options.watchdog.setAction(this.name, "report");
  }

  async #failProcess({ cause, error }: ThreadFailure): Promise<void> {
    const code = await this.#exit(cause);
    if (this.#supervisor.phase === "unsupervised") return;
    const what = error === undefined ? `with code ${code}` : errorText(error);
    const text = `the ${this.name} thread exited (${what}) and cannot be restarted`;
    this.#options.onFailure(new PatinaError("INTERNAL", text));
  }
}

function restartPolicy({ spare }: DataPlaneThreadPlan, limitMs: number): RestartPolicy {
  return {
    restartsMax: spare === null ? 0 : 1,
    // `#endProbation` resets the failures, because the watchdog's action must change at the same time.
    windowMs: Infinity,
    backoff: null,
    deadline: { ms: limitMs, until: "ready" },
    duringRestart: "giveUp",
  };
}

/** A failure after this long is unlikely to have the same cause. The replica uses the same period. */
const PROBATION_MS = 60_000;
/** Time that a thread gets to exit after its drain deadline. */
const THREAD_MARGIN_MS = 5_000;
