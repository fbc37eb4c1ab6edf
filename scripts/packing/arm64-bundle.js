// @ts-check
/** Adds the arm64 libraries to a package that is built on x86-64. */
import { runForeground } from "../setup/child.js";
import { SetupError } from "../setup/report.js";
import { ensureArm64Emulation } from "./arm64-emulation.js";

/** Environment variable that the release command sets to 1, so that the build calls `bundleArm64`. */
export const BUNDLE_ARM64_VARIABLE = "PATINA_BUNDLE_ARM64";

/**
 * Runs `bundleLibraries` under emulation, which also tests each new library on the arm64 Node. Throws
 * SetupError.
 * @param {string} target
 */
export async function bundleArm64(target) {
  const module = new URL("extensions.js", import.meta.url).href;
  const script = "await (await import(process.argv[1])).bundleLibraries(process.argv[2])";
  const command = ["node", "--input-type=module", "-e", script, module, target];
  const { code } = await runForeground(await ensureArm64Emulation(), command);
  if (code !== 0) throw new SetupError("the arm64 libraries could not be built (output above).");
}
