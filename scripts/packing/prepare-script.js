// @ts-check
/**
 * Keeps the `prepare` script out of the package. Git installs need it (see `reject-global-git.js`), but
 * npm warns every user who installs a tarball that has one. The script is therefore renamed in
 * package.json while npm packs.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { rootFolder } from "../setup/paths.js";
import { writeAtomically } from "../setup/stamps.js";

/** Renames the script, so that npm does not recognize it. */
export function hidePrepareScript() {
  replaceInManifest(ACTIVE_KEY, HIDDEN_KEY);
}

/** Reverts `hidePrepareScript`. */
export function restorePrepareScript() {
  replaceInManifest(HIDDEN_KEY, ACTIVE_KEY);
}

/** @param {string} from @param {string} to */
function replaceInManifest(from, to) {
  const path = join(rootFolder, "package.json");
  writeAtomically(path, readFileSync(path, "utf8").replace(from, to));
}

const ACTIVE_KEY = '"prepare":';
const HIDDEN_KEY = '"prepare:checkout":';
