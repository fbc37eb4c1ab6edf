/**
 * The file in which the supervisor shows commands the progress of a process that is not ready yet. The
 * process's admin socket cannot do that, because it opens only after the routing table has been loaded.
 */
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { writeAtomically } from "#base/atomic-file.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { serialTask } from "#base/serial-task.ts";
import { objectWith, readStateFileSync } from "#base/state-file.ts";
import { FileQueue } from "./driver/file-queue.ts";
import { runningSupervisor } from "./state-folder.ts";

export interface Startup {
  /** The starting process. */
  readonly pid: number;
  readonly text: string;
  /** Time from the launch of the process to its latest progress. */
  readonly elapsedMs: number;
}

/** Returns the progress of a starting process, or null if there is none. */
export function readStartup(stateFolder: string): Startup | null {
  try {
    // The file is not synced, so a power failure can truncate it.
    const stored = readStateFileSync(fileIn(stateFolder), SCHEMA, { onDamage: "ignore" });
    if (stored === null) return null;
    const { supervisor, ...startup } = stored;
    return supervisor === runningSupervisor(stateFolder) ? startup : null;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "EACCES") return null;
    throw error;
  }
}

export class StartupFile {
  readonly #path: string;
  readonly #log: Logger;
  readonly #files: FileQueue;
  /** The contents that the file must have, or null if it must not exist. */
  #stored: Stored | null = null;
  #hasFailed = false;
  readonly #save = serialTask(() => this.#saveOrLog());

  constructor(stateFolder: string, log: Logger, files = new FileQueue(log)) {
    this.#path = fileIn(stateFolder);
    this.#log = log;
    this.#files = files;
  }

  async write(startup: Startup): Promise<void> {
    this.#stored = { supervisor: process.pid, ...startup };
    await this.#save();
  }

  /** Deletes the file if it describes this process, which has become ready or has exited. */
  async clear(pid: number): Promise<void> {
    if (pid !== this.#stored?.pid) return;
    this.#stored = null;
    await this.#save();
  }

  /** Only logs the first disk error, which must not prevent serving. */
  async #saveOrLog(): Promise<void> {
    try {
      await this.#files.run(() =>
        this.#stored === null
          ? rm(this.#path, { force: true })
          : writeAtomically(this.#path, JSON.stringify(this.#stored), { durable: false }),
      );
    } catch (error) {
      const text = "the startup's progress could not be written, so patina status cannot show it";
      const fields = { file: this.#path, error: errorText(error) };
      if (!this.#hasFailed) this.#log.warn?.("supervisor-file-lost", text, fields);
      this.#hasFailed = true;
    }
  }
}

type Stored = Startup & { readonly supervisor: number };
const SCHEMA = objectWith<Stored>({ supervisor: "number", text: "string", elapsedMs: "number" });

function fileIn(stateFolder: string): string {
  return join(stateFolder, "startup.json");
}
