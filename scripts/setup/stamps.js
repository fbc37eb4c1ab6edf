// @ts-check
/**
 * Stamp files record a library's size and modification time when it was last verified, so that it
 * is not hashed or tested at every startup.
 */
import { createHash } from "node:crypto";
import { existsSync, readFileSync, renameSync, statSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { makeFolder } from "./folders.js";
import { cacheFolder } from "./paths.js";
import { SetupError, runStep } from "./report.js";

/**
 * Tests a library outside the cache directory, unless the same file has passed before. Returns null
 * if it works, and otherwise the error.
 * @param {string} library Absolute path.
 * @param {(library: string) => Promise<string | null>} prove
 */
export async function testOnce(library, prove) {
  const id = sha256(library).slice(0, 12);
  const stamp = join(cacheFolder(), `given-${id}.stamp`);
  if (readText(stamp) === stampOf(library)) return null;
  const fault = await runStep(`testing ${library}`, () => prove(library));
  if (fault !== null) return fault;
  try {
    makeFolder(dirname(stamp));
    writeStamp(library, stamp);
  } catch {
    // Without a writable cache directory, the library is tested at every startup.
  }
  return null;
}

/**
 * Tests the library that an environment variable names, with `testOnce`. Throws SetupError if the
 * file does not exist.
 * @param {string} variable
 * @param {string} given
 * @param {(library: string) => Promise<string | null>} prove
 */
export async function testGiven(variable, given, prove) {
  if (existsSync(given)) return await testOnce(resolve(given), prove);
  throw new SetupError(`${variable} is set to ${given}, which does not exist.`);
}

/**
 * Returns a file's size and modification time as one line, or null if it does not exist.
 * @param {string} path
 */
export function stampOf(path) {
  const stats = statSync(path, { throwIfNoEntry: false });
  return stats === undefined ? null : `${stats.size} ${stats.mtimeMs}\n`;
}

/** @param {string} library @param {string} stamp */
export function writeStamp(library, stamp) {
  writeAtomically(stamp, stampOf(library) ?? "");
}

/**
 * Replaces a file atomically. Setup cannot import `replica/base/atomic-file.ts`, because it runs on
 * Node versions that do not load TypeScript.
 * @param {string} path @param {string} text
 */
export function writeAtomically(path, text) {
  const aside = `${path}.${process.pid}`;
  writeFileSync(aside, text);
  renameSync(aside, path);
}

/** Returns a file's contents, or null if it cannot be read. @param {string} path */
export function readText(path) {
  try {
    return readFileSync(path, "utf8");
  } catch {
    return null;
  }
}

/** Returns a file's SHA-256 hash in hexadecimal. @param {string} path */
export function sha256OfFile(path) {
  return sha256(readFileSync(path));
}

/** @param {string | Buffer} content */
export function sha256(content) {
  return createHash("sha256").update(content).digest("hex");
}
