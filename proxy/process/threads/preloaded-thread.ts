/**
 * Starts a thread before its `workerData` is known, so that it has loaded its code when it is needed.
 * Such a thread owns nothing until it is adopted, and its failure until then only loses that head start.
 */
import { once } from "node:events";
import {
  MessageChannel,
  Worker,
  workerData,
  type MessagePort,
  type WorkerOptions,
} from "node:worker_threads";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";

/** The `workerData` of a thread that has not been adopted yet. */
interface WaitingData {
  readonly adoptionPort?: MessagePort;
}

/** Creates the threads of one entry module, of which the first can be started in advance. */
export class PreloadedThread {
  readonly #entry: URL;
  readonly #options: WorkerOptions;
  #waiting: { readonly worker: Worker; readonly port: MessagePort } | null = null;

  /** The entry module must await `receiveWorkerData` before it reads `workerData`. */
  constructor(entry: URL, options: WorkerOptions) {
    this.#entry = entry;
    this.#options = options;
  }

  /** Starts the thread, and resolves when it has loaded its code or has exited. */
  preload(log: Logger): Promise<void> {
    const { port1: port, port2: adoptionPort } = new MessageChannel();
    const worker = this.#create({ adoptionPort } satisfies WaitingData, [adoptionPort]);
    this.#waiting = { worker, port };
    worker.once("error", (error) => {
      if (this.#waiting?.worker !== worker) return;
      this.#waiting = null;
      const text = `the ${this.#options.name} thread crashed while loading its code in advance, and will load it again when it is needed: ${errorText(error)}`;
      log.warn?.("warm-up-failed", text);
    });
    return new Promise((resolve) => {
      port.once("message", () => resolve());
      worker.once("exit", () => {
        if (this.#waiting?.worker === worker) this.#waiting = null;
        resolve();
      });
    });
  }

  /** Returns a thread that runs with `data`: the preloaded one, or otherwise a new one. */
  start(data: object, transferList: MessagePort[] = []): Worker {
    const waiting = this.#waiting;
    if (waiting === null) return this.#create(data, transferList);
    this.#waiting = null;
    waiting.port.postMessage(data, transferList);
    return waiting.worker;
  }

  #create(data: object, transferList: MessagePort[]): Worker {
    return new Worker(this.#entry, { ...this.#options, workerData: data, transferList });
  }
}

/**
 * In a preloaded thread, runs `load`, waits for the adoption, and then completes `workerData`. In any
 * other thread, does nothing.
 */
export async function receiveWorkerData(load: () => Promise<unknown>): Promise<void> {
  const { adoptionPort: port } = workerData as WaitingData;
  if (port === undefined) return;
  await load();
  port.postMessage("loaded");
  const [data] = (await once(port, "message")) as [object];
  port.close();
  Object.assign(workerData as object, data);
}
