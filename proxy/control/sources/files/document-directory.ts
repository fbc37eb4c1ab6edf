/** Lists and loads the document files in a directory tree. */
import { readdirSync, readFileSync, statSync, type Stats } from "node:fs";
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import { fingerprintOf } from "./directory-fingerprint.ts";
import { readDocumentFile, unreadableFile, type DocumentFile } from "./document-file.ts";
import type { Environment } from "./environment-values.ts";
import { formatOf } from "./file-extensions.ts";

/**
 * Returns the relative path of each document file, with a fingerprint that changes whenever the
 * file does. Throws if a directory cannot be read, because its files would seem to be deleted.
 *
 * Hidden entries are skipped, which covers editors' lock files, `.git` and the `..data` directory
 * of a Kubernetes volume. Symbolic links are followed. `onSkip` receives each file that has another extension.
 * `onVisit` receives each document file, and each directory before its entries are read.
 */
export function listDocumentFiles(
  root: string,
  onSkip?: (name: string) => void,
  onVisit?: (name: string, stats: Stats | undefined, isLink: boolean) => void,
): Map<string, string> {
  const files = new Map<string, string>();
  const visited = new Set<string>();
  const visit = (directory: string, { dev, ino }: Stats): void => {
    if (visited.has(`${dev}:${ino}`)) return;
    visited.add(`${dev}:${ino}`);
    for (const entry of readdirSync(join(root, directory), { withFileTypes: true })) {
      const name = join(directory, entry.name);
      const isDocument = formatOf(name) !== null;
      if (entry.name.startsWith(".")) continue;
      if (entry.isFile() && !isDocument) {
        onSkip?.(name);
        continue;
      }
      const stats = statSync(join(root, name), { throwIfNoEntry: false });
      if (isDocument || stats?.isDirectory() === true)
        onVisit?.(name, stats, entry.isSymbolicLink());
      if (stats?.isDirectory() === true) visit(name, stats);
      else if (isDocument) files.set(name, fingerprintOf(stats));
      else if (stats === undefined && entry.isSymbolicLink())
        throw new Error(`${join(root, name)} is a broken symbolic link`);
      else onSkip?.(name);
    }
  };
  const stats = statSync(root);
  onVisit?.("", stats, false);
  visit("", stats);
  return files;
}

/** Returns the warning about a file that `listDocumentFiles` has skipped, or null if it is not meant to be read. */
export function skippedFileWarning(path: string): string | null {
  if (NOT_A_SITE.test(path) || originalOf(path) !== null) return null;
  return `${path} is ignored, because it is not a .yaml, .yml, .toml or .json file`;
}

/** Returns the path that a backup or a disabled file had before it was renamed, or null for any other file. */
export function originalOf(path: string): string | null {
  return BACKUP_SUFFIX.test(path) ? path.replace(BACKUP_SUFFIX, "") : null;
}

/** Reads and validates a file, like `readDocumentFile`. Never throws. */
export function loadDocumentFile(
  path: string,
  node?: string,
  environment?: Environment,
): DocumentFile {
  const format = formatOf(path);
  if (format === null)
    return unreadableFile(`${path}: expected a .toml, .yaml, .yml or .json file`);
  let bytes: Uint8Array;
  try {
    const stats = statSync(path);
    // Reading a named pipe or a device could block forever.
    if (!stats.isFile()) throw new Error("it is not a regular file");
    if (stats.size > FILE_MIB_MAX * 2 ** 20)
      throw new Error(`it is larger than ${FILE_MIB_MAX} MiB; split it into several files`);
    bytes = readFileSync(path);
  } catch (error) {
    return unreadableFile(`${path}: cannot be read: ${errorText(error)}`);
  }
  return readDocumentFile(path, bytes, format, node, environment);
}

/**
 * Returns the IDs of the apps that an invalid file may define, or null if it may define any. The file's
 * structure is unknown, so every word counts if the file mentions apps, sites or settings at all.
 */
export function possibleAppsIn(path: string): ReadonlySet<string> | null {
  let text: string;
  try {
    const stats = statSync(path);
    if (!stats.isFile()) return new Set();
    if (stats.size > FILE_MIB_MAX * 2 ** 20) return null;
    // Dropping NUL makes UTF-16 readable.
    text = readFileSync(path, "latin1").replaceAll("\0", "");
  } catch {
    // `loadDocumentFile` has reported the error.
    return null;
  }
  if (!/apps|settings|sites/i.test(text)) return new Set();
  // A variable can stand for any ID.
  if (/\b(?:app|id)"?\s?[:=][^\n,]{0,200}\$\{/.test(text)) return null;
  const words = new Set(text.match(/[A-Za-z0-9][\w.:-]*/g));
  // YAML without the space after a colon has `id:shop`.
  for (const [, id = ""] of text.matchAll(/\bid:([\w.:-]+)/g)) words.add(id);
  return words.size > WORDS_MAX ? null : words;
}

/** Returns a string that changes whenever one of the files does. Never throws. */
export function fingerprintFiles(paths: readonly string[]): string {
  const fingerprints = paths.map((path) => {
    try {
      return fingerprintOf(statSync(path));
    } catch (error) {
      // Loading the file that refers to this path reports the error.
      return errorText(error);
    }
  });
  return fingerprints.join(" ");
}

/** Matches documentation and CA files. */
const NOT_A_SITE = /(?:\.(?:md|pem|crt|cer)|README|LICENSE)$/;
const BACKUP_SUFFIX = /(?:~|\.(?:bak|orig|old|disabled))$/;
const FILE_MIB_MAX = 16;
/** Limits the size of the message that carries the words to the replica thread. */
const WORDS_MAX = 10_000;
