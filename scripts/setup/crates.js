// @ts-check
/**
 * Fetches the Rust crates that cr-sqlite needs (bytes, num-traits, num-derive and their
 * dependencies), so that cargo can build offline. They come from the Rust registry if it is
 * reachable, and otherwise from Debian's librust-*-dev source packages. Those are unpacked into the
 * build directory, which does not require root.
 */
import { cpSync, existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { findOnPath, runCommand } from "./command.js";
import { isVersionAtLeast } from "./paths.js";
import { SetupError } from "./report.js";

/**
 * Fetches the crates needed to run `cargo build --offline` in rs/bundle_static.
 * @param {{ folder: string, cargo: string }} options `folder` contains the prepared sources.
 */
export async function provideCrates({ folder, cargo }) {
  const crate = join(folder, "rs", "bundle_static");
  const aptGet = findOnPath("apt-get");
  const { stdout } = await runCommand(cargo, ["--version"]);
  const version = /(\d+\.\d+\.\d+)/.exec(stdout)?.[1] ?? "0.0.0";
  // Prefer Debian's packages before cargo 1.68, which clones the registry's entire index and is
  // very slow.
  if (aptGet === null || isVersionAtLeast(version, "1.68.0")) {
    const env = { ...process.env, CARGO_NET_RETRY: "1", CARGO_HTTP_TIMEOUT: "10" };
    const fetched = await runCommand(cargo, ["fetch"], {
      cwd: crate,
      env,
      timeoutMs: FETCH_MS_MAX,
    });
    if (fetched.isOk) return;
    if (aptGet === null) {
      throw new SetupError(
        "cargo cannot reach the Rust registry (output above) to fetch the crates bytes," +
          " num-traits and num-derive for cr-sqlite. Check the network, or set" +
          " PATINA_CRSQLITE to a library built elsewhere.",
        { output: fetched.output },
      );
    }
  }
  await provideDebianCrates(folder, crate);
}

/**
 * @param {string} folder
 * @param {string} crate
 */
async function provideDebianCrates(folder, crate) {
  const registry = join(folder, "crates");
  const debs = join(folder, "debs");
  mkdirSync(registry);
  mkdirSync(debs);
  const missing = await listMissingPackages();
  const fetched = await runCommand("apt-get", ["download", ...missing], { cwd: debs });
  if (missing.length > 0 && !fetched.isOk) throw crateFailure(fetched.output);
  for (const deb of readdirSync(debs)) {
    const unpacked = await runCommand("dpkg", ["-x", join(debs, deb), join(folder, "debian")]);
    if (!unpacked.isOk) throw crateFailure(unpacked.output);
  }
  for (const source of [INSTALLED_REGISTRY, join(folder, "debian", INSTALLED_REGISTRY)]) {
    if (existsSync(source)) cpSync(source, registry, { recursive: true, dereference: true });
  }
  mkdirSync(join(crate, ".cargo"), { recursive: true });
  writeFileSync(
    join(crate, ".cargo", "config.toml"),
    `[source.crates-io]\nreplace-with = "debian"\n[source.debian]\ndirectory = ${JSON.stringify(registry)}\n`,
  );
  // The lock file pins the registry's versions, which differ from Debian's.
  rmSync(join(crate, "Cargo.lock"), { force: true });
}

/** Returns the Debian crate packages that are not installed yet. @returns {Promise<string[]>} */
async function listMissingPackages() {
  const args = ["-s", "-o", "Debug::NoLocking=1", "install", "--no-install-recommends"];
  const planned = await runCommand("apt-get", [...args, ...CRATE_PACKAGES]);
  if (!planned.isOk) throw crateFailure(planned.output);
  return [...planned.stdout.matchAll(/^Inst (librust-\S+)/gm)].map((match) => match[1] ?? "");
}

/** @param {string} output */
function crateFailure(output) {
  return new SetupError(
    "cannot fetch the Rust crates for cr-sqlite from the Rust registry or as Debian" +
      " packages (output above). Try `apt-get update && apt-get install" +
      ` ${CRATE_PACKAGES.join(" ")}\`, or set PATINA_CRSQLITE to a library built elsewhere.`,
    { output },
  );
}

const CRATE_PACKAGES = ["librust-bytes-dev", "librust-num-traits-dev", "librust-num-derive-dev"];

/** Directory in which Debian installs crate sources. */
const INSTALLED_REGISTRY = "/usr/share/cargo/registry";

/** Timeout for `cargo fetch`. A reachable sparse registry responds within seconds. */
const FETCH_MS_MAX = 40_000;
