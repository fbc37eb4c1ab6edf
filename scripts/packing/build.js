// @ts-check
/**
 * Builds `dist/`, the contents of the npm package. It runs for `npm run build`, for `npm pack` (the
 * `prepack` script), and when npm installs Patina from git.
 *
 * For a git install, npm clones the repository, runs `npm install` in it and packs the result. The
 * build uses the hook `postprepare`, because `prepare` also runs while npm packs, and would build a
 * second time. The hook also runs after a plain `npm install` in a checkout, where the build is
 * skipped.
 */
import { existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import { rootFolder } from "../setup/paths.js";
import { EXIT_SETUP_FAILED, SetupError, printFailure } from "../setup/report.js";
import { ensureSetup } from "../setup/setup.js";
import { BUNDLE_ARM64_VARIABLE, bundleArm64 } from "./arm64-bundle.js";
import { buildCode } from "./code.js";
import { bundleExtensions } from "./extensions.js";
import { hidePrepareScript } from "./prepare-script.js";

const hook = process.env["npm_lifecycle_event"];
/** npm sets this variable while it builds a package from a git clone. */
const isForGit = process.env["_PACOTE_NO_PREPARE_"] !== undefined;

if (isForGit || hook !== "postprepare") {
  const target = join(rootFolder, "dist");
  rmSync(target, { recursive: true, force: true });
  try {
    // A fresh clone has no dependencies yet. For a git install, npm has already installed them.
    if (!isForGit && !existsSync(join(rootFolder, "node_modules", "typescript"))) {
      // Setup runs npm, which would otherwise inherit the flag of `npm pack --dry-run`.
      delete process.env["npm_config_dry_run"];
      await ensureSetup({ isDev: true });
    }
    await buildCode(target);
    // A git install may have no compiler. In that case the first startup reports what is missing.
    await bundleExtensions({ target: join(target, "carried"), isOptional: isForGit });
    if (process.env[BUNDLE_ARM64_VARIABLE] === "1") await bundleArm64(join(target, "carried"));
    if (hook === "prepack" || hook === "postprepare") hidePrepareScript();
  } catch (error) {
    if (!(error instanceof SetupError)) throw error;
    printFailure(error);
    process.exitCode = EXIT_SETUP_FAILED;
  }
}
