/** The main thread's handle on the DNS thread, which it replaces after a crash or a stall. */
import { Worker } from "node:worker_threads";
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { forgetReader, type SharedTablePlan } from "#routing/table/shared-table.ts";
import type { Watchdog } from "#watchdog/watchdog.ts";
import type { RestartPolicy } from "../threads/core/restart-state.ts";
import { SupervisedThread, type FailureCause } from "../threads/supervised-thread.ts";
import { stopThread } from "./threads/data-plane-threads.ts";
import type { ThreadCommand, ThreadData } from "./threads/messages.ts";

export interface DnsThreadData extends ThreadData {
  readonly table: SharedTablePlan;
  /** Whether the routing table is complete enough to answer from. */
  readonly isReady: boolean;
  /** Whether the previous process may still be listening. */
  readonly isUpgrade: boolean;
}

interface DnsThreadHandleOptions {
  readonly watchdog: Pick<Watchdog, "recordCrash" | "markExited">;
  readonly log: Logger;
  readonly data: Omit<DnsThreadData, "isReady" | "isUpgrade">;
  readonly onReplaced: (cause: FailureCause) => void;
}

export class DnsThreadHandle {
  readonly #options: DnsThreadHandleOptions;
  readonly #supervisor: SupervisedThread;
  #thread: { readonly worker: Worker; readonly ended: Promise<unknown> } | null = null;
  #isReady = false;

  constructor(options: DnsThreadHandleOptions) {
    this.#options = options;
    const { watchdog, log, data, onReplaced } = options;
    this.#supervisor = new SupervisedThread(RESTART_POLICY, {
      terminate: async ({ cause, error }, { waitMs }) => {
        const text = `the DNS thread failed and is being restarted: ${errorText(error)}`;
        log.error("dns-thread-lost", text, { cause, waitMs });
        await this.#thread?.worker.terminate();
        watchdog.markExited(LOOP);
        MetricSlots.attach(data.metrics).writer(data.bank).resetGauges();
        // The table thread cannot reuse memory while a read is unfinished.
        forgetReader(data.table);
      },
      start: () => void this.#startThread(false),
      onRestarted: ({ cause }) => onReplaced(cause),
    });
  }

  /** Starts the thread, which binds its addresses in the background. */
  start(): void {
    this.#supervisor.supervise();
    void this.#startThread(false);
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
    this.#supervisor.fail({ loop: LOOP, cause: "stall", error });
  }

  async stop(): Promise<void> {
    this.#supervisor.release();
    if (this.#thread !== null) await stopThread(this.#thread, { deadlineMs: 0, leave: true });
    this.#options.watchdog.markExited(LOOP);
  }

  /** Resolves with the reasons why the thread is not listening after its first attempt. */
  #startThread(isUpgrade: boolean): Promise<readonly string[]> {
    const { watchdog, data } = this.#options;
    const worker = new Worker(new URL("./threads/dns-thread.ts", import.meta.url), {
      name: LOOP,
      workerData: { ...data, isReady: this.#isReady, isUpgrade } satisfies DnsThreadData,
    });
    worker.on("error", (error) => {
      watchdog.recordCrash(LOOP, error, "report");
      this.#supervisor.fail({ loop: LOOP, cause: "crash", error });
    });
    const ended = new Promise((resolve) => worker.once("exit", resolve));
    this.#thread = { worker, ended };
    return new Promise((resolve) => {
      worker.once("message", resolve);
      worker.once("exit", () => resolve(["the DNS thread exited before it was listening"]));
    });
  }
}

const LOOP = "dns";

const RESTART_POLICY: RestartPolicy = {
  restartsMax: Infinity,
  windowMs: 60_000,
  backoff: { immediateRestarts: 3, firstMs: 250, maxMs: 5_000 },
  deadline: null,
  duringRestart: "ignore",
};
