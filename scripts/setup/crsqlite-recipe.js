// @ts-check
/**
 * Builds the cr-sqlite extension with stable Rust from the sources in its npm package.
 *
 * Upstream requires a 2023 nightly compiler, bindgen (which needs libclang) and a custom panic
 * handler. A library that runs on an operating system needs none of these, so a copy of the sources
 * is patched before the build:
 *
 * - `#![feature]` lines are removed, and the features are replaced with stable Rust (`C_TYPES`).
 * - The pregenerated bindings in the package replace bindgen.
 * - The bundle crate uses std, so its panic handler and lang items are removed.
 * - The version requirements of three crates are relaxed to accept a distribution's packages.
 *
 * The C types and `std::error` are imported from their older paths, so Rust 1.63 (Debian 12) is
 * enough. The build was tested with Rust 1.63, cargo 0.66 and Debian's crates, and with Rust 1.95
 * and the registry's crates.
 *
 * The library's file name contains a hash of this file, so any change here triggers a rebuild.
 */
import { cpSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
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
  const bindings = readFileSync(findBindings(rs), "utf8");
  const capi = join(target, "rs", "sqlite-rs-embedded", "sqlite3_capi", "src");
  writeFileSync(join(capi, "bindings.rs"), changeRust(bindings));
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
      "cargo failed to build cr-sqlite (output above). Install Rust 1.63 or newer, or set" +
        " PATINA_CRSQLITE to a crsqlite library built elsewhere.",
      { output: built.output },
    );
  }
  const library = join(targetFolder, "release", "libcrsql_bundle_static.a");
  const sources = ["crsqlite.c", "changes-vtab.c", "ext-data.c"].map((name) => join("src", name));
  const flags = ["-O2", "-std=c99", "-fPIC", "-shared", "-Isrc", join("-Isrc", "sqlite")];
  const linked = await runCommand(
    cc,
    [...flags, ...sources, library, "-o", output, ...LINK_FLAGS, "-lpthread", "-ldl", "-lm"],
    { cwd: folder, env },
  );
  if (!linked.isOk) {
    throw new SetupError(
      "cc failed to link cr-sqlite (output above). Check that the C library's headers are" +
        " installed (on Debian: `apt-get install gcc libc6-dev`).",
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
 * with the same names, and on Linux the first one loaded would be used.
 */
const LINK_FLAGS =
  process.platform === "darwin"
    ? ["-Wl,-exported_symbol,_sqlite3_crsqlite_init", "-Wl,-dead_strip"]
    : ["-Wl,--exclude-libs,ALL", "-Wl,-Bsymbolic", "-Wl,--gc-sections", "-Wl,-s"];

/** Patches the manifest and the sources of one crate. @param {string} folder */
function changeCrate(folder) {
  const manifest = join(folder, "Cargo.toml");
  writeFileSync(manifest, changeManifest(readFileSync(manifest, "utf8")));
  // Only bundle_static's lock file is used. The other crates' lock files only pin bindgen.
  if (basename(folder) !== "bundle_static") rmSync(join(folder, "Cargo.lock"), { force: true });
  for (const path of rustFiles(join(folder, "src"))) {
    let text = changeRust(readFileSync(path, "utf8"));
    if (basename(path) === "lib.rs") text = changeRoot(text, basename(folder));
    writeFileSync(path, text);
  }
}

/** @param {string} text Contents of a Cargo.toml. */
function changeManifest(text) {
  return text
    .replace(/^\[(build|dev)-dependencies\]\n(?:[^[\n].*\n|\n)*/gm, "")
    .replace(/^bytes = .*$/m, 'bytes = { version = "1", default-features = false }')
    .replace(/^num-traits = .*$/m, 'num-traits = { version = "0.2", default-features = false }')
    .replace(/^num-derive = .*$/m, 'num-derive = ">=0.3, <0.5"');
}

/** @param {string} text Contents of a Rust source file. */
function changeRust(text) {
  return text
    .replace(/^#!\[feature\(.*\)\]\n/gm, "")
    .replace(/^use (alloc|core)::\{([^{}\n]*\b(?:ffi|error)::[^{}\n]*)\};$/gm, ungroup)
    .replace(/\bcore::error::/g, "std::error::")
    .replace(/(?:::)?\b(?:core|alloc)::ffi::/g, "crate::c_types::")
    .replace(/\b(\w+)\.into_raw_parts\(\)/g, "crate::c_types::raw_parts($1)");
}

/**
 * Splits a grouped `use` into one statement per name, so that each path can be rewritten
 * separately.
 * @param {string} _
 * @param {string} crate
 * @param {string} names
 */
function ungroup(_, crate, names) {
  return names
    .split(", ")
    .map((name) => `use ${crate}::${name};`)
    .join("\n");
}

/**
 * @param {string} text Contents of a crate's lib.rs.
 * @param {string} crate
 */
function changeRoot(text, crate) {
  let changed = text.replace(/^#!\[(cfg_attr\(not\(test\), )?no_std\)?\]\n/m, "");
  if (crate === "bundle") {
    changed = changed
      .replace(/^use core::panic::PanicInfo;\n/m, "")
      .replace(/#\[panic_handler\]\nfn panic[\s\S]*?\n\}\n/, "")
      .replace(/#\[cfg\(not\(target_family = "wasm"\)\)\]\n#\[lang[^\n]*\n[^\n]*\{\}\n/, "")
      .replace(
        /#\[cfg\(target_family = "wasm"\)\]\n#\[no_mangle\]\npub fn __rust_alloc[\s\S]*?\n\}\n/,
        "",
      );
  }
  if (crate === "sqlite3_capi") {
    changed = changed.replace(/include!\(.*\);/, 'include!("bindings.rs");');
  }
  return `${changed}\n${C_TYPES}`;
}

/**
 * Rust module that re-exports the C types from their pre-1.64 paths and replaces `into_raw_parts`,
 * which is stable only since 1.93. Callers pass the memory on to SQLite, which is the global
 * allocator.
 */
const C_TYPES = `
#[allow(dead_code, unused_imports)]
mod c_types {
    pub use std::ffi::{CStr, CString, IntoStringError, NulError};
    pub use std::os::raw::*;

    pub fn raw_parts(text: impl Into<Vec<u8>>) -> (*mut u8, usize, usize) {
        let mut bytes = std::mem::ManuallyDrop::new(text.into());
        (bytes.as_mut_ptr(), bytes.len(), bytes.capacity())
    }
}
`;

/** @param {string} folder @returns {string[]} */
function rustFiles(folder) {
  return readdirSync(folder, { withFileTypes: true }).flatMap((entry) => {
    const path = join(folder, entry.name);
    if (entry.isDirectory()) return rustFiles(path);
    return entry.name.endsWith(".rs") ? [path] : [];
  });
}

/** Returns the path of upstream's pregenerated 64-bit bindings. @param {string} rs */
function findBindings(rs) {
  const build = join(rs, "bundle_static", "target", "release", "build");
  const folder = readdirSync(build).find((name) => name.startsWith("sqlite3_capi-"));
  if (folder === undefined)
    throw new SetupError(`bindings.rs is missing from the cr-sqlite sources in ${rs}.`);
  return join(build, folder, "out", "bindings.rs");
}
