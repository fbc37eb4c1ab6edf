// @ts-check
/**
 * Locates or builds the native addon for HTTP/3 (`proxy/http3/native/`). Building it requires
 * Linux, a C compiler, Node's headers and the sources in `http3-sources.js`. Without the addon an
 * edge serves only TCP, so a failed build only prints a warning.
 */
import { existsSync, statSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { findBundled } from "./carried.js";
import { runCommand } from "./command.js";
import { ensureBuilt } from "./crsqlite.js";
import { ensureHttp3Libraries } from "./http3-libraries.js";
import {
  ADDON_OFF,
  builtHttp3AddonPath,
  http3AddonSources,
  http3LibrariesFolder,
  rootFolder,
} from "./paths.js";
import { SetupError, printFailure, printNote, runStep } from "./report.js";
import { readText, testGiven } from "./stamps.js";
import { findCompiler } from "./tools.js";

/**
 * Returns the addon's absolute path, or `ADDON_OFF`. Throws SetupError if PATINA_HTTP3_ADDON is set
 * to a file that does not exist.
 * @param {{ nodePath: string }} options `nodePath` is the pinned Node.
 */
export async function ensureHttp3Addon({ nodePath }) {
  const given = process.env["PATINA_HTTP3_ADDON"];
  if (given?.toLowerCase() === ADDON_OFF || process.platform !== "linux") return ADDON_OFF;
  if (http3AddonSources().length === 0) return ADDON_OFF;
  const built = builtHttp3AddonPath();
  const prove = (/** @type {string} */ library) => proveAddon(nodePath, library);
  if (given && resolve(given) !== built) {
    const fault = await testGiven("PATINA_HTTP3_ADDON", given, prove);
    if (fault !== null)
      printNote(`PATINA_HTTP3_ADDON does not work, so HTTP/3 is unavailable: ${fault}`);
    return resolve(given);
  }
  const carried = existsSync(built) ? null : await findBundled("http3-addon", prove);
  if (carried !== null) return carried;
  try {
    await ensureBuilt(built, async (output) => {
      await buildHttp3Addon({ nodePath, output });
      const fault = await prove(output);
      if (fault !== null) throw new SetupError(fault);
    });
    return built;
  } catch (error) {
    if (!(error instanceof SetupError)) throw error;
    const message =
      `HTTP/3 is unavailable: ${error.message} Set PATINA_HTTP3_ADDON=${ADDON_OFF} to suppress` +
      " this warning.";
    printFailure(new SetupError(message, { output: error.output }));
    return ADDON_OFF;
  }
}

/**
 * Compiles the addon to `output`. Throws SetupError.
 * @param {{ nodePath: string, output: string, variant?: import("./http3-libraries.js").Variant }} options
 */
export async function buildHttp3Addon({ nodePath, output, variant }) {
  const cc = findCompiler();
  if (cc === null) throw new SetupError("no C compiler was found.");
  const headers = join(dirname(nodePath), "..", "include", "node");
  if (!existsSync(join(headers, "openssl"))) {
    throw new SetupError(`Node's headers are missing from ${headers}.`);
  }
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

/**
 * Checks that Node exports every symbol that the addon uses. Returns null on success, and otherwise
 * the error.
 * @param {string} nodePath
 * @param {string} library
 */
async function proveAddon(nodePath, library) {
  const script = "process.dlopen({ exports: {} }, process.argv[1])";
  const tried = await runCommand(nodePath, ["-e", script, library], { timeoutMs: PROOF_MS_MAX });
  if (tried.isOk) return null;
  return /^Error.*$/m.exec(tried.output)?.[0] ?? "the addon cannot be loaded.";
}

/** `-z now` makes a missing Node symbol fail at load time instead of during a request. */
const LINK_FLAGS = ["-shared", "-Wl,-z,now,-z,relro,--gc-sections,--exclude-libs,ALL"];

const RETRY_DELAY_MS = 24 * 3_600_000;

/** Timeout for the smoke test, which normally takes a tenth of a second. */
const PROOF_MS_MAX = 30_000;
