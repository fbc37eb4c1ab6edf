// @ts-check
/**
 * Provides the addon for sockets and TLS (`proxy/sockets/native/`): a copy already built, one that came
 * along, or a build. It needs Linux, a C compiler and the headers that come with Node. An edge works without
 * it, so what is missing is said and fails nothing.
 */
import { existsSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { findCarried } from "./carried.js";
import { runCommand } from "./command.js";
import { ensureBuilt } from "./crsqlite.js";
import { ADDON_OFF, ADDON_SOURCES, builtSocketsAddonPath, rootFolder } from "./paths.js";
import { SetupError, runStep, say } from "./report.js";
import { findCompiler } from "./tools.js";

/**
 * Answers its absolute path, or `ADDON_OFF`. Throws SetupError for a path that the user has given in vain.
 * @param {{ nodePath: string }} options nodePath: the pinned Node.
 */
export async function ensureSocketsAddon({ nodePath }) {
  const given = process.env["PATINA_SOCKETS_ADDON"];
  if (given?.toLowerCase() === ADDON_OFF || process.platform !== "linux") return ADDON_OFF;
  const built = builtSocketsAddonPath();
  if (given && resolve(given) !== built) {
    if (existsSync(given)) return resolve(given);
    throw new SetupError(`PATINA_SOCKETS_ADDON names ${given}, which does not exist.`);
  }
  const prove = (/** @type {string} */ library) => proveAddon(nodePath, library);
  const carried = existsSync(built) ? null : await findCarried("sockets-addon", prove);
  if (carried !== null) return carried;
  try {
    await ensureBuilt(built, async (output) => {
      await build({ nodePath, output });
      const fault = await prove(output);
      if (fault !== null) throw new SetupError(fault);
    });
    return built;
  } catch (error) {
    if (!(error instanceof SetupError)) throw error;
    say(
      `no addon for sockets, so requests take more CPU: ${error.message}` +
        ` PATINA_SOCKETS_ADDON=${ADDON_OFF} does without it silently.`,
    );
    return ADDON_OFF;
  }
}

/** @param {{ nodePath: string, output: string }} options */
async function build({ nodePath, output }) {
  const cc = findCompiler();
  const headers = join(dirname(nodePath), "..", "include", "node");
  if (cc === null) throw new SetupError("there is no C compiler.");
  if (!existsSync(join(headers, "openssl")))
    throw new SetupError(`${headers} lacks Node's headers.`);
  const sources = ADDON_SOURCES.filter((path) => path.endsWith(".c"));
  const args = [...FLAGS, `-I${headers}`, ...sources, "-o", output];
  await runStep("building the addon for sockets", async () => {
    const { isOk, output: said } = await runCommand(cc, args, { cwd: rootFolder });
    if (!isOk) throw new SetupError(`${/^.*error.*$/m.exec(said)?.[0] ?? "cc has failed"}.`);
  });
}

/**
 * Null where Node has all that it calls, and the system lets it poll; else what went wrong.
 * @param {string} nodePath
 * @param {string} library
 */
async function proveAddon(nodePath, library) {
  const script = `
    const addon = { exports: {} };
    process.dlopen(addon, process.argv[1]);
    addon.exports.openPoller(new Int32Array(2), () => {});
    addon.exports.openTls(new Int32Array(2), new Uint8Array(1));`;
  const tried = await runCommand(nodePath, ["-e", script, library], { timeoutMs: PROOF_MS_MAX });
  return tried.isOk ? null : (/^Error.*$/m.exec(tried.output)?.[0] ?? "it cannot be loaded.");
}

/** With `-z now` a function that Node lacks fails the loading, and no request. */
const FLAGS =
  "-O2 -std=gnu11 -fPIC -shared -fvisibility=hidden -fstack-protector-strong -Wl,-z,now".split(" ");
/** Far more than the tenth of a second it takes. */
const PROOF_MS_MAX = 30_000;
