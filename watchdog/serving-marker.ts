/**
 * Records when an edge that knows another edge last served, as the modification time of an empty file in the
 * state directory. After a long pause, such an edge has probably missed changes, and its visitors can use
 * the other edge until it has synced. A cluster's only edge has no such file.
 */
import { statSync } from "node:fs";
import { rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { every, type PeriodicTask } from "#base/periodic-task.ts";
import { serialTask } from "#base/serial-task.ts";

/** Returns whether the edge knows another edge and has been off for over a minute. */
export function wasOffForLong(stateFolder: string): boolean {
  try {
    // A time in the future means that the clock was set back, so the length of the pause is unknown.
    return Math.abs(Date.now() - statSync(join(stateFolder, FILE)).mtimeMs) > OFF_MS_MAX;
  } catch {
    // The file is missing, or the disk has a fault, at which the edge would stop waiting anyway.
    return false;
  }
}

/** Keeps the file up to date until `stop`. */
export class ServingMarker {
  /** Updates the file now. Never rejects. */
  readonly update: () => Promise<void>;
  readonly #task: PeriodicTask;

  constructor(stateFolder: string, hasOtherEdge: () => boolean, log: Logger) {
    const path = join(stateFolder, FILE);
    // The watchdog reports disk faults, and a failure only affects the wait at the next start.
    const logFailure = (error: unknown): void =>
      log.debug?.("serving-marker-failed", errorText(error), { file: path });
    this.update = serialTask(() =>
      (hasOtherEdge() ? writeFile(path, "") : rm(path, { force: true })).catch(logFailure),
    );
    this.#task = every(PERIOD_MS, this.update, logFailure);
    void this.update();
  }

  async stop(): Promise<void> {
    this.#task.stop();
    await this.update();
  }
}

const FILE = "last-served";
/** A restart or a reboot is usually shorter, and the edges of a cluster may restart together. */
const OFF_MS_MAX = 60_000;
/** After a kill or a power failure, the pause appears longer by up to this time. */
const PERIOD_MS = 5_000;
