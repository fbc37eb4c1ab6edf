// @ts-check
/**
 * Locates or builds the native addon for sockets and TLS (`proxy/sockets/native/`). Building it
 * requires GCC and Node's headers. An edge also works without the addon, so a
 * failed build only prints a warning.
 */
import { ensureAddon, findToolchain } from "./addons.js";
import { runCommand } from "./command.js";
import { ADDON_SOURCES, builtSocketsAddonPath, rootFolder } from "./paths.js";
import { SetupError, runStep, printNote } from "./report.js";

/**
 * Returns the addon's absolute path, or `ADDON_OFF`. Throws SetupError if PATINA_SOCKETS_ADDON is
 * set to a file that does not exist.
 * @param {{ nodePath: string }} options `nodePath` is the pinned Node.
 */
export async function ensureSocketsAddon({ nodePath }) {
  return await ensureAddon(ADDON, nodePath);
}

/**
 * Compiles the addon to `output`. Throws SetupError.
 * @param {{ nodePath: string, output: string, variant?: import("./http3-libraries.js").Variant }} options
 */
export async function buildSocketsAddon({ nodePath, output, variant }) {
  const { cc, headers } = findToolchain(nodePath);
  const sources = ADDON_SOURCES.filter((path) => path.endsWith(".c"));
  const args = [...FLAGS, ...(variant?.flags ?? []), `-I${headers}`, ...sources, "-o", output];
  await runStep("building the sockets addon", async () => {
    const { isOk, output: said } = await runCommand(cc, args, { cwd: rootFolder });
    if (!isOk) throw new SetupError(`${/^.*error.*$/m.exec(said)?.[0] ?? "cc has failed"}.`);
  });
}

/** @type {import("./addons.js").Addon} */
const ADDON = {
  name: "sockets-addon",
  variable: "PATINA_SOCKETS_ADDON",
  effect: "requests will use more CPU",
  builtPath: builtSocketsAddonPath,
  build: buildSocketsAddon,
  // This checks that Node exports every symbol the addon uses and that the OS allows it to poll.
  proof: `
    const addon = { exports: {} };
    process.dlopen(addon, process.argv[1]);
    addon.exports.openPoller(new Int32Array(2), () => {}, new Int32Array(1));
    addon.exports.openTls(new Int32Array(2), new Uint8Array(1));`,
  warn: ({ message }) =>
    printNote(`the sockets addon is unavailable, so ${ADDON.effect}: ${message}`),
};

/**
 * Compiler flags. `-z now` makes a missing Node symbol fail at load time instead of during a
 * request.
 */
const FLAGS =
  "-O2 -std=c23 -fPIC -shared -fvisibility=hidden -fstack-protector-strong -Wl,-z,now".split(" ");
