/** Builds the bundled code of Patina's packages, so that the benchmark measures what users install. */
import { execFile } from "node:child_process";
import { existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { rootFolder } from "#scripts/setup/paths.js";
import { pathInTree } from "#tests/support/tested-code.ts";
import { buildEarlierEdge } from "../proxy/earlier-edge.ts";

/**
 * Bundles a commit, or by default the working tree, and returns the environment in which the lab's hosts run it.
 * The bundle is removed with the stack.
 */
export async function buildBundle(
  stack: AsyncDisposableStack,
  commit?: string,
): Promise<Record<string, string>> {
  const { code, env } =
    commit === undefined ? { code: rootFolder, env: {} } : await buildEarlierEdge(commit, stack);
  const bundle = join(code, `.test-bundle-fleet-${process.pid}`);
  stack.defer(() => rmSync(bundle, { recursive: true, force: true }));
  // Commits up to 0.8 build the bundle with a subcommand.
  const dispatcher = pathInTree(code, "scripts/dev/dev.js");
  const script = join(code, "scripts/dev/test-bundle.js");
  const args = existsSync(dispatcher) ? [dispatcher, "bundle", bundle] : [script, bundle];
  await promisify(execFile)(process.execPath, args, { env: { ...process.env, ...env } });
  return { ...env, PATINA_TEST_BUNDLE: bundle };
}
