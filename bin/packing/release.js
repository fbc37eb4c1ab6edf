// @ts-check
/**
 * `npm run release`: writes the package, the list of its components and their checksums to `release/`.
 * The package has libraries for x86-64 and arm64, or only for this host with `--this-platform`.
 * See docs/internals/releasing.md.
 */
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { runCommand } from "../setup/command.js";
import { platformName, rootFolder } from "../setup/paths.js";
import { EXIT_SETUP_FAILED, SetupError, printFailure, runStep } from "../setup/report.js";
import { sha256OfFile } from "../setup/stamps.js";
import { BUNDLE_ARM64_VARIABLE } from "./arm64-bundle.js";
import { ensureArm64Emulation } from "./arm64-emulation.js";
import { formatComponents, listComponents } from "./components.js";

/** A build continues without these addons, but a release must have them. */
const ADDONS = ["sockets-addon", "http3-addon"];
const target = join(rootFolder, "release");
const { values } = parseArgs({ options: { "this-platform": { type: "boolean" } } });
const isForBoth = values["this-platform"] !== true;

rmSync(target, { recursive: true, force: true });
try {
  const version = readVersion();
  // The build would do this too, but npm pack hides its progress.
  if (isForBoth) await ensureArm64Emulation();
  mkdirSync(target);
  await runStep(`building Patina ${version}`, pack);
  const files = [`patina-${version}.tgz`, `patina-${version}-components.csv`];
  writeFileSync(
    join(target, `patina-${version}-components.csv`),
    formatComponents(listComponents()),
  );
  const checksums = files.map((file) => `${sha256OfFile(join(target, file))}  ${file}\n`);
  writeFileSync(join(target, "SHA256SUMS"), checksums.join(""));
  for (const file of [...files, "SHA256SUMS"]) process.stdout.write(`${join(target, file)}\n`);
} catch (error) {
  // An incomplete release must not be published by mistake.
  rmSync(target, { recursive: true, force: true });
  if (!(error instanceof SetupError)) throw error;
  printFailure(error);
  process.exitCode = EXIT_SETUP_FAILED;
}

/** Returns the version in package.json. Throws SetupError if the changelog does not begin with it. */
function readVersion() {
  const read = (/** @type {string} */ file) => readFileSync(join(rootFolder, file), "utf8");
  /** @type {string} */
  const version = JSON.parse(read("package.json")).version;
  if (/^## (.*)$/m.exec(read("CHANGELOG.md"))?.[1] === version) return version;
  throw new SetupError(`the first section of CHANGELOG.md must have the heading "${version}".`);
}

async function pack() {
  const args = ["pack", "--ignore-scripts=false", "--pack-destination", target];
  const env = { ...process.env, [BUNDLE_ARM64_VARIABLE]: isForBoth ? "1" : "0" };
  const { isOk, output } = await runCommand("npm", args, { cwd: rootFolder, env });
  if (!isOk) throw new SetupError("npm pack failed (output above).", { output });
  const missing = [platformName(), ...(isForBoth ? ["linux-arm64"] : [])]
    .flatMap((platform) => ADDONS.map((name) => join(platform, name)))
    .filter((path) => !existsSync(join(rootFolder, "dist", "carried", path)));
  if (missing.length === 0) return;
  throw new SetupError(
    `the package lacks ${missing.join(" and ")}. Unset PATINA_SOCKETS_ADDON and` +
      " PATINA_HTTP3_ADDON, and check the output above for build errors.",
    { output },
  );
}
