// @ts-check
/**
 * Verifies the native bindings that come prebuilt in npm packages. Setup cannot build them, and npm
 * silently omits a binding that does not exist for the platform.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { rejectMissingSystemLibrary } from "./carried.js";
import { runCommand } from "./command.js";
import { packageFolder, platformName, rootFolder } from "./paths.js";
import { SetupError, printNote } from "./report.js";
import { testOnce } from "./stamps.js";

/**
 * @typedef {object} Binding
 * @property {string} name The npm package that loads the binding.
 * @property {string} module The module whose import fails without the binding.
 * @property {[npmPackage: string, path: string]} file The binding's usual location.
 */

/** @type {Binding} */
const SQLITE = {
  name: "better-sqlite3",
  module: "better-sqlite3",
  file: ["better-sqlite3", `prebuilds/${platformName()}.node`],
};

/** @type {Binding} */
const QUIC = {
  name: "@matrixai/quic",
  module: "@matrixai/quic/native/index.js",
  file: [`@matrixai/quic-${platformName()}`, "node.napi.node"],
};

/**
 * Tests SQLite's binding on the pinned Node, unless the same file has passed before. Throws SetupError.
 * @param {{ nodePath: string }} options
 */
export async function verifyBindings({ nodePath }) {
  const fault = await testBinding(SQLITE, nodePath);
  if (fault === null) return;
  rejectMissingSystemLibrary(fault);
  throw new SetupError(describeFault(SQLITE.name, fault));
}

/**
 * Tests quiche's binding, which gossip with TLS needs if the HTTP/3 addon is missing. It only warns,
 * because a single host and the commands that call another host's API still work.
 * @param {{ nodePath: string }} options
 */
export async function verifyQuiche({ nodePath }) {
  const fault = await testBinding(QUIC, nodePath);
  if (fault === null) return;
  printNote(
    `warning: this host cannot join a cluster with TLS, because the native binding of ${QUIC.name}` +
      ` for ${platformName()} cannot be loaded (${fault.trim().split("\n")[0]}), and the HTTP/3` +
      " addon, which can replace it, is not built or is disabled.",
  );
}

export function sqliteBindingFile() {
  return fileOf(SQLITE);
}

/** Loads SQLite's binding into this process, which must run on the pinned Node. Throws SetupError. */
export async function requireBindings() {
  const fault = await loadBinding(SQLITE.name);
  if (fault !== null) throw new SetupError(describeFault(SQLITE.name, fault));
}

/** Loads a package's binding. Returns null on success, and otherwise the error. @param {string} name */
export async function loadBinding(name) {
  const binding = name === SQLITE.name ? SQLITE : QUIC;
  try {
    const loaded = await import(binding.module);
    // better-sqlite3 loads its binding when it opens the first database.
    if (binding === SQLITE) new loaded.default(":memory:").close();
    return null;
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}

/**
 * Returns the message for a binding that cannot be loaded.
 * @param {string} name
 * @param {string} fault The loader's error.
 */
function describeFault(name, fault) {
  return (
    `Patina cannot start, because the native binding of ${name} for ${platformName()} cannot be loaded` +
    ` (${fault.trim().split("\n")[0]}). Reinstall the npm packages without --omit=optional.`
  );
}

/**
 * Loads a binding in a child process, because a damaged file can crash the process that loads it.
 * @param {Binding} binding
 * @param {string} nodePath
 */
async function testBinding(binding, nodePath) {
  const script = `
    const fault = await (await import(process.argv[1])).loadBinding(process.argv[2]);
    if (fault !== null) console.log(fault), process.exit(1);`;
  const args = ["--input-type=module", "-e", script, import.meta.url, binding.name];
  const prove = async () => {
    const tried = await runCommand(nodePath, args, { cwd: rootFolder, timeoutMs: PROOF_MS_MAX });
    return tried.isOk ? null : tried.output || "the test process crashed";
  };
  const file = fileOf(binding);
  return existsSync(file) ? await testOnce(file, prove) : await prove();
}

/** Returns the binding's usual path, or an empty string if its package is missing. @param {Binding} binding */
function fileOf({ file: [npmPackage, path] }) {
  const folder = packageFolder(npmPackage);
  return folder === null ? "" : join(folder, path);
}

/** Timeout for the test, which normally takes a tenth of a second. */
const PROOF_MS_MAX = 30_000;
