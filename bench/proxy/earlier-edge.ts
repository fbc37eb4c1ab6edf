/**
 * Prepares an earlier commit to run as a rival of the working tree.
 *
 * The commit gets its own build of the socket addon and a filled compile cache. With the working tree's
 * addon, a change to the C code would be on both sides of the comparison. Without the cache, an edge uses
 * 4% more CPU.
 */
import { execFile, spawnSync } from "node:child_process";
import { existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { ADDON_OFF, rootFolder, socketsAddonPath } from "#scripts/setup/paths.js";
import { pathInTree } from "#tests/support/tested-code.ts";
import { earlierTree, RELEASES } from "#tests/support/earlier-tree.ts";

/** The code that an edge runs. */
export interface EdgeBuild {
  /** Root directory of the project. */
  readonly code: string;
  readonly env: Readonly<Record<string, string>>;
  readonly hasHttp2: boolean;
}

/** The commit against which the CPU budget is measured, and the highest allowed ratio of CPU per request. */
export const CPU_BUDGET = { commit: RELEASES["0.1-second"], ratioAtMost: 1.05 } as const;

/** Returns the first seven digits of the commit that a revision such as `HEAD~2` names, or null. */
export function resolveCommit(revision: string): string | null {
  const args = ["rev-parse", "--verify", "--quiet", "--end-of-options", `${revision}^{commit}`];
  const { status, stdout } = spawnSync("git", args, { cwd: rootFolder, encoding: "utf8" });
  return status === 0 ? stdout.slice(0, CPU_BUDGET.commit.length) : null;
}

/** Unpacks and sets up a commit. The directory is removed with the stack. */
export async function buildEarlierEdge(
  commit: string,
  stack: AsyncDisposableStack,
): Promise<EdgeBuild> {
  const tree = await earlierTree(commit);
  if (!tree.ok) throw new Error(tree.error);
  const code = tree.value;
  stack.defer(() => rmSync(code, { recursive: true, force: true }));
  // The launcher points these variables at the working tree's libraries. An empty value selects the default.
  const env = {
    PATINA_SOCKETS_ADDON: socketsAddonPath() === undefined ? ADDON_OFF : "",
    PATINA_SQL_DEADLINE: "",
    NODE_COMPILE_CACHE: join(code, "compile-cache"),
  };
  await runNode([EARLIER_SETUP, code], env);
  await fillCompileCache(code, env);
  return { code, env, hasHttp2: existsSync(join(code, "proxy", "http2")) };
}

/** Fills a tree's compile cache. Unlike the launcher, this does not give up on a busy machine. */
export async function fillCompileCache(code: string, env: EdgeBuild["env"] = {}): Promise<void> {
  await runNode([pathInTree(code, "scripts/setup/warm.js")], env);
}

async function runNode(args: readonly string[], env: EdgeBuild["env"]): Promise<void> {
  await promisify(execFile)(process.execPath, args, { env: { ...process.env, ...env } });
}

const EARLIER_SETUP = fileURLToPath(new URL("./earlier-setup.ts", import.meta.url));
