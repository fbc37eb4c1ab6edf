// @ts-check
/**
 * Locates or builds the native addon for HTTP/3 (`proxy/http3/native/`). Building it requires
 * GCC, Node's headers and the sources in `http3-sources.js`. Without the addon an
 * edge serves only TCP, so a failed build only prints a warning.
 */
import { statSync, writeFileSync } from "node:fs";
import { ensureAddon, findToolchain } from "./addons.js";
import { runCommand } from "./command.js";
import { ensureHttp3Libraries } from "./http3-libraries.js";
import {
  ADDON_OFF,
  builtHttp3AddonPath,
  http3AddonSources,
  http3LibrariesFolder,
  rootFolder,
} from "./paths.js";
import { SetupError, printFailure, runStep } from "./report.js";
import { readText } from "./stamps.js";

/**
 * Returns the addon's absolute path, or `ADDON_OFF`. Throws SetupError if PATINA_HTTP3_ADDON is set
 * to a file that does not exist.
 * @param {{ nodePath: string }} options `nodePath` is the pinned Node.
 */
export async function ensureHttp3Addon({ nodePath }) {
  return http3AddonSources().length === 0 ? ADDON_OFF : await ensureAddon(ADDON, nodePath);
}

/**
 * Compiles the addon to `output`. Throws SetupError.
 * @param {{ nodePath: string, output: string, variant?: import("./http3-libraries.js").Variant }} options
 */
export async function buildHttp3Addon({ nodePath, output, variant }) {
  const { cc, headers } = findToolchain(nodePath);
  const { flags, archive } = variant
    ? await ensureHttp3Libraries({ cc, variant })
    : await withRetryDelay(() => ensureHttp3Libraries({ cc }));
  const sources = http3AddonSources().filter((path) => path.endsWith(".c"));
  const args = [...flags, ...LINK_FLAGS, `-I${headers}`, ...sources, archive, "-o", output];
  await runStep("building the HTTP/3 addon", async () => {
    const built = await runCommand(cc, args, { cwd: rootFolder });
    if (!built.isOk) throw new SetupError("cc failed (output above).", { output: built.output });
  });
}

/**
 * Runs `work`, unless it failed recently. Setup runs before every command, and each attempt on a
 * host without network access would wait for a download to time out.
 * @template T
 * @param {() => Promise<T>} work
 */
async function withRetryDelay(work) {
  const record = `${http3LibrariesFolder()}.failed`;
  const failedAtMs = statSync(record, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  if (Math.abs(Date.now() - failedAtMs) < RETRY_DELAY_MS) {
    throw new SetupError(`${readText(record)} Delete ${record} to retry now.`);
  }
  try {
    return await work();
  } catch (error) {
    if (error instanceof SetupError) writeFileSync(record, error.message);
    throw error;
  }
}

/** @type {import("./addons.js").Addon} */
const ADDON = {
  name: "http3-addon",
  variable: "PATINA_HTTP3_ADDON",
  effect: "HTTP/3 is unavailable",
  builtPath: builtHttp3AddonPath,
  build: buildHttp3Addon,
  // This checks that Node exports every symbol that the addon uses.
  proof: "process.dlopen({ exports: {} }, process.argv[1])",
  warn: ({ message, output }) =>
    printFailure(new SetupError(`${ADDON.effect}: ${message}`, { output })),
};

/** `-z now` makes a missing Node symbol fail at load time instead of during a request. */
const LINK_FLAGS = ["-shared", "-Wl,-z,now,-z,relro,--gc-sections,--exclude-libs,ALL"];

const RETRY_DELAY_MS = 24 * 3_600_000;
