// @ts-check
/** Creates directories for setup. */
import { existsSync, mkdirSync } from "node:fs";
import { dirname } from "node:path";

/**
 * Creates a directory and its parents. Returns false if it already existed.
 *
 * Node's recursive `mkdir` is not used, because it loops forever on a file system such as /proc,
 * which rejects new directories with ENOENT.
 * @param {string} path
 * @returns {boolean}
 */
export function makeFolder(path) {
  if (existsSync(path)) return false;
  const parent = dirname(path);
  if (parent !== path) makeFolder(parent);
  try {
    mkdirSync(path);
    return true;
  } catch (error) {
    // A concurrent setup created the directory first.
    if (existsSync(path)) return false;
    throw error;
  }
}
