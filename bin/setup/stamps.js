// @ts-check
/**
 * What is remembered of a library, so that it is read or tried once and not at every start: a stamp is a file
 * with the size and time that the library had then.
 */
import { createHash } from "node:crypto";
import { readFileSync, renameSync, statSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { makeFolder } from "./folders.js";
import { cacheFolder } from "./paths.js";
import { runStep } from "./report.js";

/**
 * Tries a library that is not in the cache folder, once per file. Answers null when it works, else what went
 * wrong.
 * @param {string} library absolute
 * @param {(library: string) => Promise<string | null>} prove
 */
export async function proveOnce(library, prove) {
  const id = sha256(library).slice(0, 12);
  const stamp = join(cacheFolder(), `given-${id}.stamp`);
  if (readText(stamp) === stampOf(library)) return null;
  const fault = await runStep(`trying ${library}`, () => prove(library));
  if (fault !== null) return fault;
  try {
    makeFolder(dirname(stamp));
    writeStamp(library, stamp);
  } catch {
    // Without a cache folder it is tried at every start.
  }
  return null;
}

/** Size and time of a file as one line, or null without the file. @param {string} path */
export function stampOf(path) {
  const stats = statSync(path, { throwIfNoEntry: false });
  return stats === undefined ? null : `${stats.size} ${stats.mtimeMs}\n`;
}

/** @param {string} library @param {string} stamp */
export function writeStamp(library, stamp) {
  writeWhole(stamp, stampOf(library) ?? "");
}

/** @param {string} path @param {string} text */
export function writeWhole(path, text) {
  const aside = `${path}.${process.pid}`;
  writeFileSync(aside, text);
  renameSync(aside, path);
}

/** The text of a file, or null when it cannot be read. @param {string} path */
export function readText(path) {
  try {
    return readFileSync(path, "utf8");
  } catch {
    return null;
  }
}

/** As `sha256sum` prints it. @param {string} path */
export function sha256OfFile(path) {
  return sha256(readFileSync(path));
}

/** @param {string | Buffer} content */
export function sha256(content) {
  return createHash("sha256").update(content).digest("hex");
}
