// @ts-check
/** Installs the npm packages of the manual's site, unless they are up to date. */
import { join } from "node:path";
import { ensurePackages } from "../setup/packages.js";
import { rootFolder } from "../setup/paths.js";
import { EXIT_SETUP_FAILED, SetupError, printFailure } from "../setup/report.js";

try {
  await ensurePackages({ root: join(rootFolder, "docs-website"), isDev: false });
} catch (error) {
  if (!(error instanceof SetupError)) throw error;
  printFailure(error);
  process.exitCode = EXIT_SETUP_FAILED;
}
