// @ts-check
/** Locates, builds and tests a native addon. The edge works without its addons, so a failed build is not fatal. */
import { existsSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { findBundled } from "./carried.js";
import { runCommand } from "./command.js";
import { ensureBuilt } from "./crsqlite.js";
import { ADDON_OFF } from "./paths.js";
import { SetupError, printNote } from "./report.js";
import { testGiven } from "./stamps.js";
import { findTools } from "./tools.js";

/**
 * @typedef {object} Addon
 * @property {import("./paths.js").ExtensionName} name The name of the bundled library.
 * @property {string} variable The environment variable that selects a file or disables the addon.
 * @property {string} effect The consequence of running without the addon.
 * @property {() => string} builtPath Returns the path of the cached build.
 * @property {(options: { nodePath: string, output: string }) => Promise<void>} build Throws SetupError.
 * @property {string} proof A script that loads `process.argv[1]`, and throws if the addon does not work.
 * @property {(error: SetupError) => void} warn Prints a failed build.
 */

/**
 * Returns the addon's absolute path, or `ADDON_OFF`. Throws SetupError if its variable is set to a
 * file that does not exist.
 * @param {Addon} addon
 * @param {string} nodePath The pinned Node.
 */
export async function ensureAddon(addon, nodePath) {
  const { variable } = addon;
  const given = process.env[variable];
  if (given?.toLowerCase() === ADDON_OFF) return ADDON_OFF;
  const built = addon.builtPath();
  const prove = async (/** @type {string} */ library) => {
    const args = ["-e", addon.proof, library];
    const { isOk, output } = await runCommand(nodePath, args, { timeoutMs: PROOF_MS_MAX });
    return isOk ? null : (/^Error.*$/m.exec(output)?.[0] ?? "the addon cannot be loaded.");
  };
  if (given && resolve(given) !== built) {
    const fault = await testGiven(variable, given, prove);
    if (fault !== null) printNote(`${variable} does not work, so ${addon.effect}: ${fault}`);
    return resolve(given);
  }
  const carried = existsSync(built) ? null : await findBundled(addon.name, prove);
  if (carried !== null) return carried;
  try {
    await ensureBuilt(built, async (output) => {
      await addon.build({ nodePath, output });
      const fault = await prove(output);
      if (fault !== null) throw new SetupError(fault);
    });
    return built;
  } catch (error) {
    if (!(error instanceof SetupError)) throw error;
    const message = `${error.message} Set ${variable}=${ADDON_OFF} to suppress this warning.`;
    addon.warn(new SetupError(message, { output: error.output }));
    return ADDON_OFF;
  }
}

/** Returns the C compiler and the directory of Node's headers. Throws SetupError. @param {string} nodePath */
export function findToolchain(nodePath) {
  const { cc } = findTools({ what: "building it", tools: ["cc"], wayOut: null });
  const headers = join(dirname(nodePath), "..", "include", "node");
  if (!existsSync(join(headers, "openssl")))
    throw new SetupError(`Node's headers are missing from ${headers}.`);
  return { cc, headers };
}

/** Timeout for the smoke test, which normally takes a tenth of a second. */
const PROOF_MS_MAX = 30_000;
