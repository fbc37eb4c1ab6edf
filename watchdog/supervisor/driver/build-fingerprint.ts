/** Detects that the edge's build has been overwritten, without blocking the supervisor. */
import { stat } from "node:fs/promises";
import { dirname } from "node:path";
import { errorText } from "#base/errors.ts";
import { serialTask } from "#base/serial-task.ts";
import type { FileQueue } from "./file-queue.ts";

export class BuildFingerprint {
  /** The ctimes of the entry point and its directory. Replacing a build's files changes one of them. */
  current = "";
  /** Updates `current`, after the file operations that are already queued. */
  readonly refresh: () => Promise<void>;
  #readAtMs = -Infinity;

  constructor(files: FileQueue, edgeEntry: () => string) {
    const read = async (): Promise<string> => {
      const entry = edgeEntry();
      return `${(await stat(entry)).ctimeMs} ${(await stat(dirname(entry))).ctimeMs}`;
    };
    this.refresh = serialTask(async () => {
      // After an error, a standby could not load the rest of this build either. The next start reports it.
      this.current = await files.run(read).catch(errorText);
      this.#readAtMs = performance.now();
    });
  }

  /** Time since `current` was last updated. */
  get ageMs(): number {
    return performance.now() - this.#readAtMs;
  }
}
