/**
 * Starts data-plane threads before the process serves, so that they can load their code and warm up. Such a
 * thread has no sockets and no shared state until it is adopted, and its failure until then only loses that head start.
 */
import { Worker } from "node:worker_threads";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { DATA_PLANE_LIMITS } from "../../threads/data-plane-heap.ts";
import type { DataPlaneThreadData, EarlyThreadCommand, EarlyThreadData } from "./messages.ts";

export class EarlyThreads {
  readonly #workerByName = new Map<string, Worker>();
  readonly #log: Logger;

  constructor(log: Logger) {
    this.#log = log;
  }

  /** Starts a thread, which waits for `adoptOrStart`. */
  start(name: string, data: EarlyThreadData): Worker {
    const worker = startWorker(name, data);
    this.#workerByName.set(name, worker);
    worker.once("error", (error) => {
      if (!this.#workerByName.delete(name)) return;
      const text = `${name} crashed during its warm-up and will start without one: ${errorText(error)}`;
      this.#log.warn?.("warm-up-failed", text);
    });
    worker.once("exit", () => this.#workerByName.delete(name));
    return worker;
  }

  /** Starts a thread, and resolves when its warm-up has ended or the thread has exited. */
  warmUp(name: string, data: EarlyThreadData, signal: AbortSignal): Promise<void> {
    const worker = this.start(name, data);
    signal.addEventListener("abort", () => {
      if (this.#workerByName.has(name)) send(worker, { kind: "stopWarmUp" });
    });
    return new Promise((resolve) => {
      worker.once("message", () => resolve());
      worker.once("exit", () => resolve());
    });
  }

  /** Returns a thread that serves with `data`: the one that has started early, or otherwise a new one. */
  adoptOrStart(name: string, data: DataPlaneThreadData): Worker {
    const worker = this.#workerByName.get(name);
    if (worker === undefined) return startWorker(name, data);
    this.#workerByName.delete(name);
    send(worker, { kind: "serve", data });
    return worker;
  }
}

function startWorker(name: string, workerData: DataPlaneThreadData | EarlyThreadData): Worker {
  const entry = new URL("./data-plane-thread.ts", import.meta.url);
  return new Worker(entry, { name, workerData, resourceLimits: DATA_PLANE_LIMITS });
}

function send(worker: Worker, command: EarlyThreadCommand): void {
  worker.postMessage(command);
}
