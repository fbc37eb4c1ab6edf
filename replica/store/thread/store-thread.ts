/**
 * Starts the store worker (the thread that owns the SQLite database) and creates ports connected to
 * it. A port can be transferred to any thread and wrapped in a `StoreClient` there.
 */
import type { MessagePort, WorkerOptions } from "node:worker_threads";
import { MessageChannel, Worker } from "node:worker_threads";
import { interruptWriters } from "../database.ts";
import { recordToError, storeError, toStoreError } from "../errors.ts";
import type { StoreOptions } from "../store.ts";
import type { StoreThreadEvent, StoreThreadMessage } from "./store-worker.ts";

/** Handle for a running store worker, held by the thread that started it. */
export interface StoreThread {
  /** Warnings about the schema files that the store was opened with. */
  readonly schemaWarnings: readonly string[];
  /**
   * Returns a new port for `StoreClient.connect`. The port can be transferred to another thread.
   */
  connect(): MessagePort;
  /** Closes the database and waits for the thread to exit. Idempotent. */
  close(): Promise<void>;
  /**
   * Terminates the thread even if it is running endless SQL. Any open transaction is rolled back
   * and the database is closed. The promise never resolves if the thread is stuck in other native
   * code.
   */
  terminate(): Promise<void>;
  /**
   * Registers a listener that is called once if the thread exits unexpectedly, because of a bug or
   * an abort in the extension.
   */
  onFailure(listener: (error: Error) => void): void;
}

/** Options for a caller that wraps the store thread's entry point. */
interface StoreThreadOptions {
  /** Custom entry module, which does its own setup and then calls `serveStore`. */
  readonly entry?: URL;
  /** Extra `workerData` for the custom entry module. */
  readonly workerData?: Readonly<Record<string, unknown>>;
  /** A running thread to use instead. It has `STORE_WORKER_OPTIONS`, and the options as `workerData`. */
  readonly worker?: Worker;
}

/**
 * Starts the worker; resolves when the database is open. Rejects with `STORE_LOCKED`,
 * `STORE_EXTENSION`, `STORE_IDENTITY`, `STORE_SCHEMA`, `STORE_CORRUPT` or `STORE_FULL`.
 */
export async function startStore(
  options: StoreOptions,
  thread: StoreThreadOptions = {},
): Promise<StoreThread> {
  const worker =
    thread.worker ??
    new Worker(thread.entry ?? new URL("./store-main.ts", import.meta.url), {
      ...STORE_WORKER_OPTIONS,
      workerData: { ...options, ...thread.workerData },
    });
  const listeners: ((error: Error) => void)[] = [];
  let failure: Error | null = null;
  let isClosing = false;
  const fail = (error: Error): void => {
    if (isClosing || failure !== null) return;
    failure = error;
    for (const listener of listeners) listener(error);
  };
  const exited = new Promise<void>((resolve) => {
    worker.once("exit", (code) => {
      fail(storeError("STORE_CLOSED", `the store thread exited with code ${code}`));
      resolve();
    });
  });
  worker.on("error", (thrown) => fail(toStoreError(thrown, "STORE_CLOSED")));
  const schemaWarnings = await new Promise<readonly string[]>((resolve, reject) => {
    listeners.push(reject);
    worker.once("message", (event: StoreThreadEvent) => {
      if (event.kind !== "failed")
        return resolve(event.kind === "ready" ? event.schemaWarnings : []);
      isClosing = true;
      return reject(recordToError(event.error));
    });
  });
  listeners.length = 0;
  const send = (message: StoreThreadMessage, ports: MessagePort[]): void =>
    worker.postMessage(message, ports);
  return {
    schemaWarnings,
    connect: () => {
      const { port1, port2 } = new MessageChannel();
      send({ kind: "connect", port: port1 }, [port1]);
      return port2;
    },
    close: async () => {
      if (!isClosing) send({ kind: "close" }, []);
      isClosing = true;
      await exited;
    },
    terminate: async () => {
      isClosing = true;
      const ended = worker.terminate();
      interruptWriters(options);
      await ended;
    },
    onFailure: (listener) => {
      if (failure === null) listeners.push(listener);
      else listener(failure);
    },
  };
}

/**
 * Size of the store thread's young generation heap. Changes become garbage as soon as they are
 * written, and V8's default lets 3 × 16 MiB accumulate before collecting. With 12 MiB, and SQLite's
 * page cache at `CACHE_KIB`, a process that is catching up peaks at 296 MiB of resident memory
 * instead of 453 MiB, for the same CPU time.
 */
const YOUNG_GENERATION_MIB = 12;

export const STORE_WORKER_OPTIONS: WorkerOptions = {
  name: "store",
  // Do not inherit the parent's flags, which may include `--eval`.
  execArgv: [],
  resourceLimits: { maxYoungGenerationSizeMb: YOUNG_GENERATION_MIB },
};
