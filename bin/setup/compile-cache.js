// @ts-check
/**
 * Keeps Node's compile cache filled. In a checkout it has to follow the sources: a thread that misses one
 * file there loads the compiler of TypeScript, which is WebAssembly. Its memory grows, which detaches a
 * buffer, and from then on V8 checks for that at each access to bytes: 4 % of a request's CPU time, until
 * the next start.
 */
import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { runCommand } from "./command.js";
import { makeFolder } from "./folders.js";
import { compileCacheFolder, isPacked, rootFolder } from "./paths.js";
import { runStep } from "./report.js";
import { sha256 } from "./stamps.js";

/**
 * Never fails: without the cache the first start of each command is slower, no more.
 * @param {{ nodePath: string, isDev: boolean }} options
 */
export async function fillCompileCache({ nodePath, isDev }) {
  const folder = compileCacheFolder();
  try {
    if (!claimFilling({ folder, root: isPacked ? null : rootFolder, isDev })) return;
  } catch {
    return;
  }
  const env = { ...process.env, NODE_COMPILE_CACHE: folder };
  const script = join(rootFolder, "bin", "setup", "warm.js");
  await runStep("filling Node's compile cache", () =>
    runCommand(nodePath, [script], { env, timeoutMs: WARM_MS_MAX }),
  );
}

/**
 * Whether the caller is to fill the cache: it has made the folder, or the checkout that filled it has changed
 * since. Another checkout takes the cache over only to be tested or measured.
 * @param {{ folder: string, root: string | null, isDev: boolean }} options `root` is null for a package
 */
export function claimFilling({ folder, root, isDev }) {
  const isNew = !existsSync(folder) && makeFolder(folder);
  if (root === null) return isNew;
  const file = join(folder, `sources-${sha256(root).slice(0, 16)}.stamp`);
  const filledFor = existsSync(file) ? readFileSync(file, "utf8") : null;
  if (filledFor === null && !isNew && !isDev) return false;
  const stamp = sha256(SOURCE_FOLDERS.flatMap((name) => changesIn(join(root, name))).join("\n"));
  if (stamp === filledFor) return false;
  writeFileSync(file, stamp);
  return true;
}

/**
 * When each source below a folder was changed.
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

/** What an edge runs. */
const SOURCE_FOLDERS = ["proxy", "replica", "routing", "watchdog"];
/** Ten times what it takes; a module that hangs when loaded must not hang the set-up. */
const WARM_MS_MAX = 15_000;
