/**
 * Simulates a write storm: a program on a worker host that keeps updating the same rows, like one
 * stuck in a retry loop.
 */
import { setTimeout } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import type { Platform } from "./platform.ts";

export class WriteStorm {
  readonly #platform: Platform;
  readonly #workerName: string;
  readonly #running: Promise<void>;
  #isFinished = false;
  /** Number of row updates so far. */
  rows = 0;
  /** The error that ended the storm, or null if none has occurred. */
  error: string | null = null;

  /** Starts writing immediately. */
  constructor(platform: Platform, workerName: string) {
    this.#platform = platform;
    this.#workerName = workerName;
    this.#running = this.#run();
  }

  /** Stops the storm and waits for the last write to finish. */
  async stop(): Promise<void> {
    this.#isFinished = true;
    await this.#running;
  }

  async #run(): Promise<void> {
    try {
      while (!this.#isFinished) {
        await this.#platform.write(this.#workerName, [[CHANGE_ALL, [STORM_APP, ROWS]]]);
        this.rows += ROWS;
        await setTimeout(PAUSE_MS);
      }
    } catch (error) {
      this.error = errorText(error);
    }
  }
}

/**
 * ID of the app whose machines the storm updates. They have no services, so they receive no
 * requests.
 */
export const STORM_APP = "storm";
const ROWS = 50;
/**
 * Pause between writes. It allows thousands of rows per second and still leaves CPU for the rest of
 * the demo.
 */
const PAUSE_MS = 20;
const CHANGE_ALL = `WITH RECURSIVE numbers (number) AS (
    SELECT 1 UNION ALL SELECT number + 1 FROM numbers WHERE number < ?2
  )
  INSERT INTO machines (id, app_id, updated_at) SELECT ?1 || '-' || number, ?1, 1 FROM numbers
  WHERE true ON CONFLICT (id) DO UPDATE SET updated_at = updated_at + 1`;
