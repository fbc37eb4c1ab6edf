// @ts-check
/**
 * The `prepare` script. It makes `npm install -g git+URL` fail with instructions.
 *
 * npm builds a Git package with a second `npm install` in a temporary clone, and that command inherits
 * `-g`. It skips the build and links the global package to the clone, which npm then deletes. Without this
 * script, npm would report success and leave no `patina` command. No other script runs in that case.
 */
import { EXIT_SETUP_FAILED, printNote } from "../setup/report.js";

const { _PACOTE_NO_PREPARE_: gitUrls, npm_config_global, npm_config_location } = process.env;

if (gitUrls !== undefined && (npm_config_global === "true" || npm_config_location === "global")) {
  printNote(
    "npm cannot install Patina globally from Git. Run `npm pack` with the same URL, and then" +
      " `npm install -g` with the file that it creates.",
  );
  process.exitCode = EXIT_SETUP_FAILED;
}
