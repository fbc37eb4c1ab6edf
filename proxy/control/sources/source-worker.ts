/**
 * Runs a source's thread. The file source's thread exits while its files are unchanged, and leaves its state
 * here. This class then watches the directory, and starts another thread with that state after a change.
 */
import { EventEmitter } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { Worker } from "node:worker_threads";
import { IdleTimeout } from "#base/idle-timeout.ts";
import { every } from "#base/periodic-task.ts";
import { serialTask } from "#base/serial-task.ts";
import { smallHeap } from "#watchdog/thread-heap.ts";
import type { ConsulConfig } from "#replica/config.ts";
import type { PatinaConfig } from "../../config/config.ts";
import type { AppContainer } from "../apps/tokens/address-limits.ts";
import { COALESCE_MS, fingerprintDirectory } from "./files/directory-fingerprint.ts";
import { PathWatcher } from "./files/path-watcher.ts";
import type { SuspendedFiles } from "./files/scan-loop.ts";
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

/**
 * Emits `message`, `error` and `exit` like a `Worker`, but no `exit` for a thread that was only idle. It emits
 * `scanned` when `scannedNs` has advanced.
 */
export class SourceWorker extends EventEmitter {
  /** Every change to the files before this value of `process.hrtime.bigint()` has been emitted. */
  scannedNs = 0n;
  readonly #data: SourceThreadData;
  readonly #timeout: IdleTimeout;
  #worker: Worker | null = null;
  /** Watches the directory while no thread does. */
  #watch: { check(): void; stop(): void } | null = null;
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

  /** Makes the file source look for changes now, after which `scannedNs` advances. */
  requestScan(): void {
    // oxlint-disable-next-line unicorn/require-post-message-target-origin -- This is not a window.
    this.#worker?.postMessage(null);
    this.#watch?.check();
  }

  async terminate(): Promise<void> {
    this.#isTerminated = true;
    this.#watch?.stop();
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
      else if ("scannedNs" in message) this.#recordScan(message.scannedNs);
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
    const { directory, dependencies, fingerprint, pendingUpdate, watched, pollMs } = suspended;
    const compare = serialTask(async () => {
      const startedNs = process.hrtime.bigint();
      const current = await fingerprintDirectory(directory, dependencies);
      if (this.#watch !== watch) return;
      // Only a thread can replace a watch that has ended.
      if (current === fingerprint && watcher.paths.length === watchCount)
        return this.#recordScan(startedNs);
      watch.stop();
      this.emit("message", pendingUpdate);
      this.#start(suspended);
    });
    const fail = (error: unknown): void => {
      watch.stop();
      this.emit("error", error);
      this.emit("exit");
    };
    const compareSoon = serialTask(() => sleep(COALESCE_MS).then(compare).catch(fail));
    const watcher = new PathWatcher(() => void compareSoon());
    const watchCount = watched.filter((path) => watcher.add(path)).length;
    const polling = every(
      watchCount === watched.length ? pollMs : UNWATCHED_POLL_MS,
      compare,
      fail,
    );
    const watch = {
      check: () => void compare().catch(fail),
      stop: (): void => {
        this.#watch = null;
        watcher.close();
        polling.stop();
      },
    };
    this.#watch = watch;
    // A change or a request may have arrived while the thread was exiting.
    watch.check();
  }

  #recordScan(startedNs: bigint): void {
    this.scannedNs = startedNs;
    this.emit("scanned");
  }
}

const UNWATCHED_POLL_MS = 1_000;
const YOUNG_GENERATION_MIB = 6;
