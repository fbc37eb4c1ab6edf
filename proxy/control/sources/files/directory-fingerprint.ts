/** Detects changes in a small directory of documents, without blocking the thread or loading a parser. */
import type { Stats } from "node:fs";
import { readdir, stat } from "node:fs/promises";
import { join } from "node:path";
import { formatOf } from "./file-extensions.ts";

/**
 * Returns a string that changes whenever the result of `listDocumentFiles` or one of the `dependencies` does.
 * Returns null if there are too many paths or one cannot be read, in which case only a scan can decide.
 *
 * The calls run in sequence, so that a stalled disk occupies only one thread of libuv's pool.
 */
export async function fingerprintDirectory(
  root: string,
  dependencies: readonly string[],
): Promise<string | null> {
  const parts: string[] = [];
  const directories = [root];
  let pathCount = dependencies.length;
  try {
    for (const directory of directories) {
      const names = (await readdir(directory)).filter((name) => !name.startsWith("."));
      pathCount += names.length;
      if (pathCount > PATHS_MAX) return null;
      for (const name of names) {
        const path = join(directory, name);
        const stats = await stat(path);
        if (stats.isDirectory()) directories.push(path);
        else parts.push(path, formatOf(name) === null ? "" : fingerprintOf(stats));
      }
    }
    for (const path of dependencies) parts.push(fingerprintOf(await stat(path)));
  } catch {
    // The scan reports the error.
    return null;
  }
  return parts.join("\0");
}

/** Includes `ctime`, which also changes with `chmod` and with a copy that preserves `mtime`. */
export function fingerprintOf(stats: Stats | undefined): string {
  return stats === undefined ? "missing" : `${stats.ino}:${stats.size}:${stats.ctimeMs}`;
}

/** Time between a notification and the check that it causes, within which a small file is written completely. */
export const COALESCE_MS = 5;
/** An asynchronous `stat` costs several times as much CPU time as the synchronous one of a scan. */
const PATHS_MAX = 32;
