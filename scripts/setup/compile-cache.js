// @ts-check
/**
 * Keeps Node's compile cache filled and up to date with a checkout's sources. The package has no
 * TypeScript, so its threads fill the cache as they run.
 *
 * On a cache miss, a thread loads Node's TypeScript compiler, which is WebAssembly. Growing its
 * memory detaches an ArrayBuffer, and from then on V8 checks for detachment on every typed array
 * access. That costs 4% of a request's CPU time until the next restart.
 */
import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { runCommand } from "./command.js";
import { makeFolder } from "./folders.js";
import { compileCacheFolder, isPacked, rootFolder } from "./paths.js";
import { runStep } from "./report.js";
import { sha256 } from "./stamps.js";

/**
 * Fills the compile cache if necessary. Never throws, because a missing cache only makes Patina
 * slower.
 * @param {{ nodePath: string, isDev: boolean }} options
 */
export async function fillCompileCache({ nodePath, isDev }) {
  if (isPacked) return;
  const folder = compileCacheFolder();
  try {
    if (!claimFilling({ folder, root: rootFolder, isDev })) return;
  } catch {
    return;
  }
  const env = { ...process.env, NODE_COMPILE_CACHE: folder };
  const script = join(rootFolder, "scripts", "setup", "warm.js");
  await runStep("filling Node's compile cache", () =>
    runCommand(nodePath, [script], { env, timeoutMs: WARM_MS_MAX }),
  );
}

/**
 * Returns true if the caller must fill the cache, because the directory is new or this checkout has
 * changed since it last filled it. A different checkout refills an existing cache only for the
 * development tools.
 * @param {{ folder: string, root: string, isDev: boolean }} options
 */
export function claimFilling({ folder, root, isDev }) {
  const isNew = !existsSync(folder) && makeFolder(folder);
  const file = join(folder, `sources-${sha256(root).slice(0, 16)}.stamp`);
  const filledFor = existsSync(file) ? readFileSync(file, "utf8") : null;
  if (filledFor === null && !isNew && !isDev) return false;
  const stamp = sha256(SOURCE_FOLDERS.flatMap((name) => changesIn(join(root, name))).join("\n"));
  if (stamp === filledFor) return false;
  writeFileSync(file, stamp);
  return true;
}

/**
 * Returns the path and modification time of every source file under a directory.
 * @param {string} folder
 * @returns {string[]}
 */
function changesIn(folder) {
  return readdirSync(folder, { withFileTypes: true }).flatMap((entry) => {
    const path = `${folder}/${entry.name}`;
    if (entry.isDirectory()) return changesIn(path);
    return /(?<!\.test)\.ts$/.test(entry.name) ? [`${path} ${statSync(path).mtimeMs}`] : [];
  });
}

/** Directories that contain the code an edge runs. */
const SOURCE_FOLDERS = ["proxy", "replica", "routing", "watchdog"];
/**
 * Timeout for filling the cache, several times the usual duration, in case a module hangs while
 * loading.
 */
const WARM_MS_MAX = 30_000;
