/**
 * Builds the C libraries of an earlier commit with that commit's own recipes: `node earlier-setup.ts ROOT`.
 *
 * The commit's launcher cannot be used for this. If its lock file differs from the working tree's, it
 * reinstalls `node_modules`, which the two trees share.
 */
import { existsSync } from "node:fs";
import { pathToFileURL } from "node:url";
import { ADDON_OFF } from "#scripts/setup/paths.js";
import { pathInTree } from "#tests/support/tested-code.ts";

type Recipe = (options: { root: string; nodePath: string }) => Promise<string>;

const [root = ""] = process.argv.slice(2);
await build("sql-deadline.js", "ensureSqlDeadline");
const addon = await build("sockets-addon.js", "ensureSocketsAddon");
if (addon === ADDON_OFF && process.env["PATINA_SOCKETS_ADDON"] !== ADDON_OFF) {
  throw new Error(
    `the earlier commit's socket addon cannot be built; set PATINA_SOCKETS_ADDON=${ADDON_OFF} to compare both trees without it`,
  );
}

/** Returns the path of the library, or null if the commit does not have this recipe yet. */
async function build(file: string, name: string): Promise<string | null> {
  const path = pathInTree(root, `scripts/setup/${file}`);
  if (!existsSync(path)) return null;
  const recipe = ((await import(pathToFileURL(path).href)) as Record<string, Recipe>)[name];
  if (recipe === undefined) throw new Error(`${path} does not export ${name}`);
  return await recipe({ root, nodePath: process.execPath });
}
