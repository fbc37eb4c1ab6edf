/** Supervises the Kubernetes source's thread, executes its writes, and shows its problems. */
import { Worker } from "node:worker_threads";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import type { ProblemBoard } from "../../monitoring/problems/problem-board.ts";
import { ProblemLog } from "../problem-log.ts";
import { superviseSource } from "../source-supervision.ts";
import type { ObjectStore } from "./object-store.ts";
import type { FromThread, Report, StoreCall, ThreadData, ToThread } from "./thread-messages.ts";

interface KubernetesSourceOptions extends ThreadData {
  readonly store: ObjectStore;
  /**
   * Resolves when the replica has first caught up with its peers, and thus has the previous
   * holder's objects.
   */
  readonly synced: Promise<void>;
  readonly isIsolated: () => boolean;
  readonly board: Pick<ProblemBoard, "setSource">;
  /** Called when the check of the saved endpoints and any first publication have finished, with any result. */
  readonly onChecked: () => void;
  /** Receives `Report.isCurrent`. */
  readonly onCurrent: (isCurrent: boolean) => void;
  readonly log: Logger;
  readonly metrics: MetricWriter;
}

export class KubernetesSource {
  readonly #options: KubernetesSourceOptions;
  readonly #problemLog: ProblemLog;
  readonly #endRestarts: () => void;
  #worker: Worker | null = null;
  #isSynced = false;
  #isLeader = false;
  #isStopped = false;
  #onStopped = (): void => {};

  constructor(options: KubernetesSourceOptions) {
    this.#options = options;
    this.#problemLog = new ProblemLog(SOURCE, options.log);
    this.#endRestarts = superviseSource(() => this.#start());
    void options.synced.then(() => {
      this.#isSynced = true;
      this.#worker?.postMessage({ type: "synced" } satisfies ToThread);
    });
  }

  /** Published objects stay. With `leave`, another host can take the Lease immediately. */
  async stop({ leave }: { readonly leave: boolean }): Promise<void> {
    this.#isStopped = true;
    this.#endRestarts();
    const worker = this.#worker;
    if (worker === null) return;
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#onStopped = resolve;
    using _limit = setTimeout(resolve, STOP_MS);
    worker.postMessage({ type: "stop", isLeaving: leave } satisfies ToThread);
    await promise;
    await worker.terminate();
  }

  #start(): Worker {
    const { config, host } = this.#options;
    const workerData: ThreadData = { config, host };
    const worker = new Worker(new URL("./kubernetes-thread.ts", import.meta.url), {
      name: SOURCE,
      workerData,
    });
    this.#worker = worker;
    if (this.#isSynced) worker.postMessage({ type: "synced" } satisfies ToThread);
    worker.on("message", (message: FromThread) => {
      if (message.type === "call")
        void this.#execute(message).then((reply) => worker.postMessage(reply));
      else if (message.type === "stopped") this.#onStopped();
      else if (message.type === "checked") this.#finishCheck(message.failure);
      // A stopping thread reports no problems, which would be logged as a recovery.
      else if (!this.#isStopped) this.#report(message);
    });
    worker.on("error", (error) => {
      const effect = this.#isStopped ? "while it was stopping" : "and will be restarted";
      const problems = [`the ${SOURCE} source failed ${effect}: ${errorText(error)}`];
      this.#report({ isLeader: false, isCurrent: false, objects: 0, problems, warnings: [] });
    });
    worker.on("exit", () => {
      this.#worker = null;
      if (this.#isStopped) this.#onStopped();
    });
    return worker;
  }

  async #execute({ id, method, args }: StoreCall & { readonly id: number }): Promise<ToThread> {
    try {
      const operation = this.#options.store[method] as (
        ...values: readonly unknown[]
      ) => Promise<unknown>;
      return { type: "result", id, value: await operation(...args) };
    } catch (error) {
      return { type: "error", id, text: errorText(error) };
    }
  }

  #finishCheck(failure: string | null): void {
    const { log, onChecked } = this.#options;
    if (failure !== null && !this.#isStopped) {
      const text = `the saved pod addresses could not be confirmed, and stay in use: ${failure}`;
      log.warn?.("source-problem", text, { source: SOURCE });
    }
    onChecked();
  }

  #report({ isLeader, isCurrent, objects, problems, warnings }: Report): void {
    const { board, metrics, log, onCurrent, isIsolated } = this.#options;
    this.#worker?.postMessage({ type: "isolation", isIsolated: isIsolated() } satisfies ToThread);
    onCurrent(isCurrent);
    if (isLeader !== this.#isLeader) {
      const text = isLeader
        ? "this host holds the Kubernetes Lease, and publishes the cluster's routes"
        : "this host no longer holds the Kubernetes Lease, and has stopped publishing";
      log.info?.("kubernetes-lease", text, { leader: isLeader });
    }
    this.#isLeader = isLeader;
    metrics.gauge("patina_source_objects", { source: SOURCE }).set(objects);
    metrics.gauge("patina_source_problems", { source: SOURCE }).set(problems.length);
    this.#problemLog.update(new Set([...problems, ...warnings]));
    board.setSource(SOURCE, { problems, warnings });
  }
}

const SOURCE = "kubernetes";
/** Maximum wait for the release of the Lease, which otherwise expires. */
const STOP_MS = 2_000;
