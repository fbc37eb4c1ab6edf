/**
 * Runs a source's thread. The file source's thread exits while its files are unchanged, and leaves its state
 * here. This class then polls the directory, and starts another thread with that state after a change.
 */
import { EventEmitter } from "node:events";
import { Worker } from "node:worker_threads";
import { IdleTimeout } from "#base/idle-timeout.ts";
import { every, type PeriodicTask } from "#base/periodic-task.ts";
import { smallHeap } from "#watchdog/thread-heap.ts";
import type { ConsulConfig } from "#replica/config.ts";
import type { PatinaConfig } from "../../config/config.ts";
import type { AppContainer } from "../apps/tokens/address-limits.ts";
import { fingerprintDirectory, SCAN_MIN_MS } from "./files/directory-fingerprint.ts";
import type { SuspendedFiles } from "./files/file-source.ts";
import type { HostIdentity } from "./labels.ts";
import type { PublishedMachine, SourceUpdate } from "./source-update.ts";

export type SourceSettings =
  | {
      readonly source: "files";
      readonly path: string;
      readonly env: readonly string[];
      readonly defaults: PatinaConfig["sites"];
    }
  | {
      readonly source: "docker";
      readonly socket: string;
      readonly recordsPath: string;
      readonly network?: string | undefined;
      readonly allowsSettings: boolean;
      /** The arguments of `LocalTargets`, or null unless edges use this host's relay. */
      readonly relayHost: readonly [config: PatinaConfig, stateFolder: string] | null;
    }
  | { readonly source: "consul"; readonly tag: string; readonly agent: ConsulConfig };

export interface SourceThreadData {
  readonly settings: SourceSettings;
  readonly host: HostIdentity;
  /** The units whose objects are already published. */
  readonly published: readonly string[];
  readonly machines: readonly PublishedMachine[];
}

/** A message from a source's thread. Only the Docker source sends containers. */
export type SourceMessage = SourceUpdate | { readonly containers: readonly AppContainer[] };

export interface SourceWorkerData extends SourceThreadData {
  readonly idleMs: number;
  readonly suspended: SuspendedFiles | null;
}

export type SourceWorkerMessage =
  | SourceMessage
  | { readonly suspended: SuspendedFiles }
  | { readonly scannedNs: bigint };

/** Emits `message`, `error` and `exit` like a `Worker`, but no `exit` for a thread that was only idle. */
export class SourceWorker extends EventEmitter {
  /** Every change to the files before this value of `process.hrtime.bigint()` has been emitted. */
  scannedNs = 0n;
  readonly #data: SourceThreadData;
  readonly #timeout: IdleTimeout;
  #worker: Worker | null = null;
  #polling: PeriodicTask | null = null;
  #isTerminated = false;

  constructor(data: SourceThreadData, timeout = new IdleTimeout()) {
    super();
    this.#data = data;
    this.#timeout = timeout;
    this.#start(null);
  }

  get hasThread(): boolean {
    return this.#worker !== null;
  }

  async terminate(): Promise<void> {
    this.#isTerminated = true;
    this.#polling?.stop();
    await this.#worker?.terminate();
  }

  #start(previous: SuspendedFiles | null): void {
    this.#timeout.recordStart(performance.now());
    const idleMs = this.#timeout.currentMs;
    this.#worker = new Worker(new URL("./source-thread.ts", import.meta.url), {
      name: this.#data.settings.source,
      workerData: { ...this.#data, idleMs, suspended: previous } satisfies SourceWorkerData,
      resourceLimits: smallHeap(YOUNG_GENERATION_MIB),
    });
    let suspended: SuspendedFiles | null = null;
    this.#worker.on("message", (message: SourceWorkerMessage) => {
      if ("suspended" in message) suspended = message.suspended;
      else if ("scannedNs" in message) this.scannedNs = message.scannedNs;
      else this.emit("message", message);
    });
    this.#worker.on("error", (error) => this.emit("error", error));
    this.#worker.on("exit", () => {
      this.#worker = null;
      if (suspended === null || this.#isTerminated) this.emit("exit");
      else this.#awaitChange(suspended);
    });
  }

  #awaitChange(suspended: SuspendedFiles): void {
    this.#timeout.recordExpiry(performance.now());
    const { directory, dependencies, fingerprint, pendingUpdate } = suspended;
    const poll = async (): Promise<void> => {
      const startedNs = process.hrtime.bigint();
      const current = await fingerprintDirectory(directory, dependencies);
      if (current === fingerprint) this.scannedNs = startedNs;
      if (current === fingerprint || this.#isTerminated) return;
      this.emit("message", pendingUpdate);
      this.#start(suspended);
      this.#polling?.stop();
    };
    this.#polling = every(SCAN_MIN_MS, poll, (error) => {
      this.#polling?.stop();
      this.emit("error", error);
      this.emit("exit");
    });
  }
}

const YOUNG_GENERATION_MIB = 6;
