/**
 * The file in which the supervisor shows commands the progress of a process that is not ready yet. The
 * process's admin socket cannot do that, because it opens only after the routing table has been loaded.
 */
import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { writeAtomicallySync } from "#base/atomic-file.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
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
    const { supervisor, ...startup } = JSON.parse(
      readFileSync(fileIn(stateFolder), "utf8"),
    ) as Stored;
    return supervisor === runningSupervisor(stateFolder) ? startup : null;
  } catch (error) {
    // The file is not synced, so a power failure can truncate it.
    const { code = "" } = error as NodeJS.ErrnoException;
    if (error instanceof SyntaxError || ["ENOENT", "EACCES"].includes(code)) return null;
    throw error;
  }
}

export class StartupFile {
  readonly #path: string;
  readonly #log: Logger;
  #pid: number | null = null;
  #hasFailed = false;

  constructor(stateFolder: string, log: Logger) {
    this.#path = fileIn(stateFolder);
    this.#log = log;
  }

  write(startup: Startup): void {
    this.#pid = startup.pid;
    const stored: Stored = { supervisor: process.pid, ...startup };
    this.#attempt(() =>
      writeAtomicallySync(this.#path, JSON.stringify(stored), { durable: false }),
    );
  }

  /** Deletes the file if it describes this process, which has become ready or has exited. */
  clear(pid: number): void {
    if (pid !== this.#pid) return;
    this.#pid = null;
    this.#attempt(() => rmSync(this.#path, { force: true }));
  }

  /** Only logs the first disk error, which must not prevent serving. */
  #attempt(change: () => void): void {
    try {
      change();
    } catch (error) {
      const text = "the startup's progress could not be written, so patina status cannot show it";
      const fields = { file: this.#path, error: errorText(error) };
      if (!this.#hasFailed) this.#log.warn?.("supervisor-file-lost", text, fields);
      this.#hasFailed = true;
    }
  }
}

type Stored = Startup & { readonly supervisor: number };

function fileIn(stateFolder: string): string {
  return join(stateFolder, "startup.json");
}
