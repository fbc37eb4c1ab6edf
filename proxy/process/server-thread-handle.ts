/** The main thread's handle on the DNS or relay thread, which it replaces after a crash or a stall. */
import { Worker } from "node:worker_threads";
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { forgetReader, type SharedTablePlan } from "../../routing/table/shared-table.ts";
import type { Watchdog } from "../../watchdog/watchdog.ts";
import type { RestartPolicy } from "../threads/core/restart-state.ts";
import { SupervisedThread, type FailureCause } from "../threads/supervised-thread.ts";
import { stopThread } from "./threads/data-plane-threads.ts";
import type { ThreadCommand, ThreadData } from "./threads/messages.ts";

export interface ServerThreadData extends ThreadData {
  /** The routing table, which only the DNS thread reads. */
  readonly table?: SharedTablePlan;
  /** Whether the routing table is complete enough to answer from. */
  readonly isReady: boolean;
  /** Whether the previous process may still be listening. */
  readonly isUpgrade: boolean;
}

interface ServerThreadHandleOptions {
  readonly watchdog: Pick<Watchdog, "recordCrash" | "markExited">;
  readonly log: Logger;
  readonly name: keyof typeof THREADS;
  readonly data: Omit<ServerThreadData, "isReady" | "isUpgrade">;
  readonly onReplaced?: (cause: FailureCause) => void;
}

export class ServerThreadHandle {
  /** After `start`, resolves when the thread has first tried to listen. */
  started: Promise<unknown> = Promise.resolve();
  readonly #options: ServerThreadHandleOptions;
  readonly #supervisor: SupervisedThread;
  #thread: { readonly worker: Worker; readonly ended: Promise<unknown> } | null = null;
  #isReady = false;

  constructor(options: ServerThreadHandleOptions) {
    this.#options = options;
    const { watchdog, log, name, data, onReplaced } = options;
    this.#supervisor = new SupervisedThread(RESTART_POLICY, {
      terminate: async ({ cause, error }, { waitMs }) => {
        const text = `the ${THREADS[name].title} thread failed and is being restarted: ${errorText(error)}`;
        if (name === "dns") log.error("dns-thread-lost", text, { cause, waitMs });
        else log.error("relay-thread-lost", text, { cause, waitMs });
        await this.#thread?.worker.terminate();
        watchdog.markExited(name);
        MetricSlots.attach(data.metrics).writer(data.bank).resetGauges();
        // The table thread cannot reuse memory while a read is unfinished.
        if (data.table !== undefined) forgetReader(data.table);
      },
      start: () => void this.#startThread(false),
      onRestarted: ({ cause }) => onReplaced?.(cause),
    });
  }

  /** Starts the thread, which binds its addresses in the background. */
  start(): void {
    this.#supervisor.supervise();
    this.started = this.#startThread(false);
  }

  /**
   * Starts the thread next to the old process's server. Rejects unless it can listen, so that an
   * upgrade never replaces a working server with one that does not work.
   */
  async takeOver(): Promise<void> {
    this.#supervisor.supervise();
    const problems = await this.#startThread(true);
    if (problems.length > 0) throw new PatinaError("LISTEN_FAILED", problems.join("; "));
  }

  /** Lets the server answer from the routing table. It may be called before `start`. */
  setReady(): void {
    this.#isReady = true;
    this.#thread?.worker.postMessage({ kind: "ready" } satisfies ThreadCommand);
  }

  /** Replaces the thread. Called after the watchdog has confirmed a stall. */
  stalled(): void {
    const error = new PatinaError("INTERNAL", "its event loop has stalled");
    this.#supervisor.fail({ loop: this.#options.name, cause: "stall", error });
  }

  /** Stops the thread. The relay first drains its connections for up to `deadlineMs`. */
  async stop(deadlineMs = 0, { hasSuccessor = false } = {}): Promise<void> {
    this.#supervisor.release();
    if (this.#thread !== null) await stopThread(this.#thread, { deadlineMs, leave: !hasSuccessor });
    this.#options.watchdog.markExited(this.#options.name);
  }

  /** Resolves with the reasons why the thread is not listening after its first attempt. */
  #startThread(isUpgrade: boolean): Promise<readonly string[]> {
    const { watchdog, name, data } = this.#options;
    const worker = new Worker(THREADS[name].url, {
      name,
      workerData: { ...data, isReady: this.#isReady, isUpgrade } satisfies ServerThreadData,
    });
    worker.on("error", (error) => {
      watchdog.recordCrash(name, error, "report");
      this.#supervisor.fail({ loop: name, cause: "crash", error });
    });
    const ended = new Promise((resolve) => worker.once("exit", resolve));
    this.#thread = { worker, ended };
    return new Promise((resolve) => {
      worker.once("message", resolve);
      worker.once("exit", () =>
        resolve([`the ${THREADS[name].title} thread exited before it was listening`]),
      );
    });
  }
}

const THREADS = {
  dns: { title: "DNS", url: new URL("./threads/dns-thread.ts", import.meta.url) },
  relay: { title: "relay", url: new URL("./threads/relay-thread.ts", import.meta.url) },
};

const RESTART_POLICY: RestartPolicy = {
  restartsMax: Infinity,
  windowMs: 60_000,
  backoff: { immediateRestarts: 3, firstMs: 250, maxMs: 5_000 },
  deadline: null,
  duringRestart: "ignore",
};
