// @ts-check
/**
 * Builds the cr-sqlite extension with stable Rust from the sources in its npm package.
 *
 * Upstream requires a 2023 nightly compiler, bindgen (which needs libclang) and a custom panic
 * handler. A library that runs on an operating system needs none of these, so a copy of the sources
 * is patched before the build:
 *
 * - `#![feature]` lines are removed. The features that the remaining code uses are stable.
 * - The pregenerated bindings in the package replace bindgen.
 * - The bundle crate uses std, so its panic handler and lang items are removed.
 *
 * The library's file name contains a hash of this file, so any change here triggers a rebuild.
 */
import { cpSync, readFileSync, readdirSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { runCommand } from "./command.js";
import { SetupError } from "./report.js";

/**
 * Copies the sources to `target` and patches them for stable Rust.
 * @param {{ packageFolder: string, target: string }} options
 */
export function prepareSources({ packageFolder, target }) {
  const rs = join(packageFolder, "rs");
  cpSync(join(packageFolder, "src"), join(target, "src"), { recursive: true });
  for (const crate of CRATES) {
    // The toolchain file would make rustup fetch the nightly, and `target` has upstream's build
    // output.
    const isWanted = (/** @type {string} */ path) =>
      !["target", "rust-toolchain.toml", "build.rs"].includes(basename(path));
    cpSync(join(rs, crate), join(target, "rs", crate), { recursive: true, filter: isWanted });
    changeCrate(join(target, "rs", crate));
  }
  const capi = join(target, "rs", "sqlite-rs-embedded", "sqlite3_capi", "src");
  cpSync(findBindings(rs), join(capi, "bindings.rs"));
}

/**
 * Builds the extension from prepared sources.
 * @param {{ folder: string, output: string, cargo: string, cc: string, version: string }} options
 * `folder` contains the prepared sources, `output` is the library to write, and `cargo` and `cc`
 * are absolute paths.
 */
export async function buildExtension({ folder, output, cargo, cc, version }) {
  const crate = join(folder, "rs", "bundle_static");
  const targetFolder = join(folder, "target");
  /** @type {NodeJS.ProcessEnv} */
  const env = { ...process.env, CRSQLITE_COMMIT_SHA: `v${version}` };
  for (const name of OVERRIDES) delete env[name];
  const args = ["build", "--release", "--offline", "--features", "loadable_extension"];
  const built = await runCommand(cargo, [...args, "--target-dir", targetFolder], {
    cwd: crate,
    env,
  });
  if (!built.isOk) {
    throw new SetupError(
      "cargo failed to build cr-sqlite (output above). Set PATINA_CRSQLITE to a crsqlite library" +
        " built elsewhere.",
      { output: built.output },
    );
  }
  const library = join(targetFolder, "release", "libcrsql_bundle_static.a");
  const sources = ["crsqlite.c", "changes-vtab.c", "ext-data.c"].map((name) => join("src", name));
  // Upstream's Makefile also compiles these files as C99.
  const flags = ["-O2", "-std=c99", "-fPIC", "-shared", "-Isrc", join("-Isrc", "sqlite")];
  const linked = await runCommand(
    cc,
    [...flags, ...sources, library, "-o", output, ...LINK_FLAGS, "-lpthread", "-ldl", "-lm"],
    { cwd: folder, env },
  );
  if (!linked.isOk) {
    throw new SetupError(
      "cc failed to link cr-sqlite (output above). Check that the C library's headers are" +
        " installed (on Debian: `apt-get install libc6-dev`).",
      { output: linked.output },
    );
  }
}

/** Directories of the crates that make up the extension. */
const CRATES = [
  "bundle_static",
  "bundle",
  "core",
  "fractindex-core",
  join("sqlite-rs-embedded", "sqlite3_capi"),
  join("sqlite-rs-embedded", "sqlite3_allocator"),
  join("sqlite-rs-embedded", "sqlite_nostd"),
];

/**
 * Environment variables that are cleared for the build, because they would change its output or
 * location.
 */
const OVERRIDES = [
  "CARGO_BUILD_TARGET",
  "CARGO_TARGET_DIR",
  "RUSTFLAGS",
  "CARGO_ENCODED_RUSTFLAGS",
];

/**
 * Linker flags that export only the entry point. Node and other native modules contain Rust symbols
 * with the same names, and the first one loaded would be used.
 */
const LINK_FLAGS = ["-Wl,--exclude-libs,ALL", "-Wl,-Bsymbolic", "-Wl,--gc-sections", "-Wl,-s"];

/** Patches the manifest and the root module of one crate. @param {string} folder */
function changeCrate(folder) {
  const manifest = join(folder, "Cargo.toml");
  const withoutBindgen = readFileSync(manifest, "utf8").replace(
    /^\[(build|dev)-dependencies\]\n(?:[^[\n].*\n|\n)*/gm,
    "",
  );
  writeFileSync(manifest, withoutBindgen);
  const root = join(folder, "src", "lib.rs");
  writeFileSync(root, changeRoot(readFileSync(root, "utf8"), basename(folder)));
}

/**
 * @param {string} text Contents of a crate's lib.rs.
 * @param {string} crate
 */
function changeRoot(text, crate) {
  const stable = text.replace(/^#!\[feature\(.*\)\]\n/gm, "");
  if (crate === "sqlite3_capi")
    return stable.replace(/include!\(.*\);/, 'include!("bindings.rs");');
  if (crate !== "bundle") return stable;
  return stable
    .replace("#![no_std]\n", "")
    .replace("use core::panic::PanicInfo;\n", "")
    .replace(/#\[panic_handler\]\nfn panic[\s\S]*?\n\}\n/, "")
    .replace(/#\[cfg\(not\(target_family = "wasm"\)\)\]\n#\[lang[^\n]*\n[^\n]*\{\}\n/, "");
}

/** Returns the path of upstream's pregenerated 64-bit bindings. @param {string} rs */
function findBindings(rs) {
  const build = join(rs, "bundle_static", "target", "release", "build");
  const folder = readdirSync(build).find((name) => name.startsWith("sqlite3_capi-"));
  if (folder === undefined)
    throw new SetupError(`bindings.rs is missing from the cr-sqlite sources in ${rs}.`);
  return join(build, folder, "out", "bindings.rs");
}
