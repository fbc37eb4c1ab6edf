// @ts-check
/**
 * `node scripts/run.js TOOL [ARGUMENTS]` runs setup, and then a development tool on the pinned Node. The npm
 * scripts use it, so that they work in a fresh clone. TOOL is `node`, or an executable of an npm package.
 */
import { join } from "node:path";
import { runAfterSetup } from "./setup/launch.js";
import { rootFolder } from "./setup/paths.js";

const [tool = "node", ...args] = process.argv.slice(2);
const script = tool === "node" ? [] : [join(rootFolder, "node_modules", ".bin", tool)];
await runAfterSetup([...script, ...args], { isDev: true });
