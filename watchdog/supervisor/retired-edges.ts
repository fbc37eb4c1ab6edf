/**
 * Tracks the edge processes that upgrades have replaced until they exit. Several can drain at the same
 * time: each keeps its idle connections open for a while, which must not delay the next upgrade.
 */
import type { EdgeProcess } from "./driver/edge-process.ts";

type RetiredProcess = Pick<EdgeProcess, "signal" | "send">;

export class RetiredEdges {
  readonly #drainLimitMs: number;
  readonly #processes = new Map<RetiredProcess, Promise<void>>();
  #isStopping = false;

  /** `drainLimitMs` is the time from a process's SIGTERM to its SIGKILL. */
  constructor(drainLimitMs: number) {
    this.#drainLimitMs = drainLimitMs;
  }

  /** Returns whether another upgrade has to wait for one of the processes to exit. */
  isFull(drainingMax = RETIRED_MAX): boolean {
    return this.#processes.size >= Math.min(drainingMax, RETIRED_MAX);
  }

  /** Starts draining a process. `exited` settles when it has exited. */
  add(process: RetiredProcess, exited: Promise<void>): void {
    process.signal("SIGTERM");
    const timer = setTimeout(() => process.signal("SIGKILL"), this.#drainLimitMs);
    const removed = exited.then(() => {
      clearTimeout(timer);
      this.#processes.delete(process);
    });
    this.#processes.set(process, removed);
  }

  /** Makes the processes close their idle connections immediately. A second call kills them. */
  stop(): void {
    for (const process of this.#processes.keys()) {
      if (this.#isStopping) process.signal("SIGKILL");
      else process.send("closeIdle");
    }
    this.#isStopping = true;
  }

  /** Resolves when all processes have exited. */
  async exited(): Promise<void> {
    await Promise.all(this.#processes.values());
  }
}

/** Bounds the memory that a script can tie up by upgrading in a loop. */
const RETIRED_MAX = 8;
