/**
 * Reloads a group of files, such as a certificate and its key, when any of them changes.
 *
 * The caller polls. Polling with `stat` follows symlinks and detects files that were replaced by a
 * rename, which is how renewal tools and Kubernetes update certificates.
 */
import { readFileSync, type Stats, statSync } from "node:fs";
import { readFile, stat } from "node:fs/promises";
import { errorText } from "./errors.ts";

/** Returns the contents of a file, or throws the error of reading it. */
export type FileReader = (file: string) => Buffer;

export interface FileWatch {
  /** Reloads the files if they changed. Never throws. Costs one `stat` per file if none changed. */
  check(): FileCheck;
  /**
   * Like `check`, but never blocks the thread, provided that `reload` uses its reader. Call it again only
   * after it has resolved.
   */
  poll(): Promise<FileCheck>;
}

type FileCheck =
  | { readonly kind: "same" | "changed" }
  | {
      readonly kind: "failed";
      readonly reason: string;
      /** Whether the previous check failed on the same files. Callers use it to log only once. */
      readonly isRepeated: boolean;
      /** Whether one of the files is missing or cannot be reached. */
      readonly isMissing: boolean;
    };

/**
 * Records the current state of `files`, and throws if one is missing. Call it before the first
 * load, so that a change during that load is detected.
 *
 * `reload` must throw if the files are unusable, and leave the previous content in use. It is then
 * retried at every check, because a fix such as `chmod` does not change the modification time.
 */
export function watchFiles(
  files: readonly string[],
  reload: (read: FileReader) => void,
): FileWatch {
  const statAll = (): string => fingerprintOf(files.map((file) => statSync(file)));
  let loaded = statAll();
  let rejected: string | null = null;
  const apply = (current: string, read: FileReader): FileCheck => {
    const isSame = current === loaded;
    if (!isSame) reload(read);
    loaded = current;
    rejected = null;
    return { kind: isSame ? "same" : "changed" };
  };
  const reject = (current: string, error: unknown): FileCheck => {
    const isRepeated = current === rejected;
    rejected = current;
    return { kind: "failed", reason: errorText(error), isRepeated, isMissing: current === MISSING };
  };
  return {
    check() {
      let current = MISSING;
      try {
        current = statAll();
        return apply(current, readFileSync);
      } catch (error) {
        return reject(current, error);
      }
    },
    async poll() {
      let current = MISSING;
      try {
        // The calls run in sequence, so that a stalled disk occupies only one thread of libuv's pool.
        current = fingerprintOf(await Array.fromAsync(files, (file) => stat(file)));
        const contents = await Array.fromAsync(current === loaded ? [] : files, (file) =>
          readFile(file),
        );
        return apply(current, (file) => contents[files.indexOf(file)] as Buffer);
      } catch (error) {
        return reject(current, error);
      }
    },
  };
}

/** Returns a string that changes when any of the files is modified or replaced. */
function fingerprintOf(files: readonly Stats[]): string {
  return files.map(({ ino, size, mtimeMs }) => `${ino}:${size}:${mtimeMs}`).join(" ");
}

/** Stands in for the fingerprint when `stat` fails. */
const MISSING = "missing";
