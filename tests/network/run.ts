/** `npm run test:network`: runs vitest on this directory inside the lab's sandbox. */
import { join } from "node:path";
import { exitAs, runForeground } from "#scripts/setup/child.js";
import { ROOT } from "../support/source-tree.ts";
import { describeMissingRequirements, sandboxCommand } from "./lab/sandbox.ts";

const missing = describeMissingRequirements();
if (missing !== null) {
  process.stderr.write(`${missing}\n`);
  process.exit(1);
}
const vitest = [process.execPath, join(ROOT, "node_modules/vitest/vitest.mjs"), "run"];
const config = [
  "--configLoader=native",
  `--config=${join(import.meta.dirname, "vitest.config.js")}`,
];
const [program, ...args] = sandboxCommand([...vitest, ...config, ...process.argv.slice(2)]);
exitAs(await runForeground(program, args));
