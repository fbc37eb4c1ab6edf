/** Selects the code that test hosts run: the bundle that `.ci/run` has built, or otherwise the sources. */
import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { ROOT } from "./source-tree.ts";

const bundle = process.env["PATINA_TEST_BUNDLE"] || "off";
const TESTED_ROOT = resolve(bundle === "off" ? ROOT : bundle);

/** Directory that contains the `patina` executable. */
export const TESTED_BIN = join(TESTED_ROOT, "bin");

/** Returns the CLI's script in a source tree, or by default in the tested code. */
export function cliScript(tree?: string): string {
  if (tree !== undefined) return pathInTree(tree, "cli/cli.ts");
  return pathInTree(TESTED_ROOT, bundle === "off" ? "cli/cli.ts" : "cli/cli.js");
}

/** Returns the path of a file of `cli/` or `scripts/` in a source tree. Releases up to 0.8 have both in `bin/`. */
export function pathInTree(tree: string, path: string): string {
  return join(tree, existsSync(join(tree, "cli")) ? path : path.replace(/^\w+/, "bin"));
}
