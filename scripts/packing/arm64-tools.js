// @ts-check
/**
 * Provides the programs that build and run Patina for arm64 on an x86-64 Debian host: the emulator, and
 * stand-ins for `cc`, `ar`, `strip` and `cargo` that cross-compile. With these on the PATH, the ordinary
 * setup builds arm64 libraries, but the compilers run at native speed.
 */
import {
  chmodSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  renameSync,
  rmSync,
  symlinkSync,
} from "node:fs";
import { dirname, isAbsolute, join } from "node:path";
import { findOnPath, runCommand } from "../setup/command.js";
import { makeFolder } from "../setup/folders.js";
import { rootFolder } from "../setup/paths.js";
import { SetupError, runStep } from "../setup/report.js";
import { sha256OfFile, writeAtomically } from "../setup/stamps.js";
import { findTools } from "../setup/tools.js";

/**
 * Writes the stand-ins to a directory. Throws SetupError if a compiler is missing.
 * @param {string} folder
 */
export async function writeCrossCompilers(folder) {
  const { cargo, crossCc } = findTools(CROSS_BUILD);
  await ensureRustTarget();
  writeScript(join(folder, "cc"), `exec ${quote(crossCc)} "$@"`);
  writeScript(join(folder, "ar"), 'exec aarch64-linux-gnu-ar "$@"');
  writeScript(join(folder, "strip"), 'exec aarch64-linux-gnu-strip "$@"');
  writeScript(
    join(folder, "cargo"),
    `# Cargo links build scripts and macros for the host, so it needs the host's cc.
PATH=${quote(process.env["PATH"] ?? "")}
[ "$1" = build ] || exec ${quote(cargo)} "$@"
${quote(cargo)} "$@" --target ${RUST_TARGET} || exit
# Move the output to the location of a native build. The last argument is the target directory.
for target; do :; done
mv "$target/${RUST_TARGET}/release/"*.a "$target/release/"`,
  );
}

/**
 * Links the cross compiler's runtime libraries into a directory that the emulator uses as the root of the
 * arm64 system. Compilers store them in several places.
 * @param {string} root
 */
export async function writeRuntimeRoot(root) {
  const { crossCc } = findTools(CROSS_BUILD);
  const hint = "Install the cross compiler with `scripts/install-gcc.sh DIRECTORY --cross`.";
  // Depending on its distribution, the dynamic loader searches one of these directories.
  const folders = [join(root, "lib"), join(root, "lib64")];
  for (const folder of folders) makeFolder(folder);
  for (const name of RUNTIME_LIBRARIES) {
    const library = (await runTool(crossCc, [`-print-file-name=${name}`], { hint })).trim();
    if (!isAbsolute(library)) throw new SetupError(`${crossCc} has no ${name}. ${hint}`);
    for (const folder of folders) {
      // Emulated processes may be running, so the link is replaced atomically.
      const partial = join(folder, `${name}.partial`);
      rmSync(partial, { force: true });
      symlinkSync(library, partial);
      renameSync(partial, join(folder, name));
    }
  }
}

/**
 * Returns the path of qemu-aarch64-static. If it is not installed, this unpacks it from Debian's
 * package, because an installation would register it with the kernel for the entire machine.
 * @param {string} folder Directory for the unpacked program.
 */
export async function ensureEmulator(folder) {
  const emulator = findOnPath(EMULATOR) ?? join(folder, EMULATOR);
  if (existsSync(emulator)) return emulator;
  const cwd = mkdtempSync(join(folder, "download-"));
  try {
    await runStep("downloading qemu-user-static", async () => {
      const hint = "Run `apt-get update`, or install qemu-user-static.";
      await runTool("apt-get", ["download", "qemu-user-static"], { cwd, hint });
      await runTool("dpkg", ["-x", ...readdirSync(cwd), "."], { cwd, hint });
    });
    renameSync(join(cwd, "usr", "bin", EMULATOR), emulator);
  } finally {
    rmSync(cwd, { recursive: true, force: true });
  }
  return emulator;
}

/**
 * Builds `arm64-steering.c` if necessary, and returns the library that emulated processes preload.
 * @param {string} folder
 */
export async function ensureSteeringLibrary(folder) {
  const source = join(rootFolder, "scripts", "packing", "arm64-steering.c");
  const helper = join(folder, `steering-${sha256OfFile(source).slice(0, 12)}`);
  const library = `${helper}.so`;
  if (existsSync(library)) return library;
  const { cc, crossCc } = findTools(CROSS_BUILD);
  const flags = ["-shared", "-fPIC", `-DHELPER=${JSON.stringify(helper)}`];
  const hint = "Check that both compilers have the C library's headers.";
  await runTool(cc, [source, "-o", helper], { hint });
  await runTool(crossCc, [...flags, source, "-o", `${library}.partial`], { hint });
  renameSync(`${library}.partial`, library);
  return library;
}

/** Writes an executable shell script. @param {string} path @param {string} body */
export function writeScript(path, body) {
  makeFolder(dirname(path));
  writeAtomically(path, `#!/bin/sh\n${body}\n`);
  chmodSync(path, 0o755);
}

/** Quotes a word for the shell. @param {string} word */
export function quote(word) {
  return `'${word.replaceAll("'", `'\\''`)}'`;
}

/**
 * Runs a tool and returns its standard output. Throws SetupError if it fails.
 * @param {string} tool
 * @param {readonly string[]} args
 * @param {import("../setup/command.js").CommandOptions & { hint: string }} options `hint` ends the
 * error message.
 */
export async function runTool(tool, args, { hint, ...options }) {
  const { isOk, stdout, output } = await runCommand(tool, args, options);
  if (isOk) return stdout;
  throw new SetupError(`${tool} failed (output above). ${hint}`, { output });
}

async function ensureRustTarget() {
  const hint = `Install Rust's standard library for ${RUST_TARGET}, for example with rustup.`;
  const args = ["--print", "target-libdir", "--target", RUST_TARGET];
  if (existsSync((await runTool("rustc", args, { hint })).trim())) return;
  await runStep(`adding the Rust target ${RUST_TARGET}`, () =>
    runTool("rustup", ["target", "add", RUST_TARGET], { hint }),
  );
}

/** @type {import("../setup/tools.js").Work<"cargo" | "cc" | "crossCc">} */
const CROSS_BUILD = {
  what: "building for arm64",
  tools: ["cargo", "cc", "crossCc"],
  wayOut: "run `scripts/install-gcc.sh DIRECTORY --cross` and put DIRECTORY/bin on the PATH",
};

/** The libraries that Node and the native components load. */
const RUNTIME_LIBRARIES = [
  "ld-linux-aarch64.so.1",
  "libatomic.so.1",
  "libc.so.6",
  "libdl.so.2",
  "libgcc_s.so.1",
  "libm.so.6",
  "libpthread.so.0",
  "librt.so.1",
  "libstdc++.so.6",
];

const RUST_TARGET = "aarch64-unknown-linux-gnu";
const EMULATOR = "qemu-aarch64-static";
