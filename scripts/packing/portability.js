// @ts-check
/** Checks that the binaries of a release do not depend on the build host's C library or directories. */
import { closeSync, openSync, readSync, readdirSync } from "node:fs";
import { join, relative } from "node:path";
import { isVersionAtLeast } from "../setup/paths.js";
import { SetupError } from "../setup/report.js";
import { runTool } from "./arm64-tools.js";

/** The oldest supported glibc, which RHEL 9 has. The manual, `debian/control` and `install-gcc.sh` repeat it. */
const GLIBC_MIN = "2.34";

/**
 * Checks every ELF file in a directory, and returns their relative paths. Throws SetupError if one needs a
 * newer glibc, or searches an absolute path for libraries, which another user of a host might control.
 * @param {string} directory
 */
export async function requirePortable(directory) {
  const files = readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => relative(directory, join(entry.parentPath, entry.name)))
    .filter((file) => isElf(join(directory, file)));
  /** @type {string[]} */
  const problems = [];
  for (const file of files) {
    const found = await findProblems(join(directory, file));
    problems.push(...found.map((problem) => `${file} ${problem}`));
  }
  if (problems.length === 0) return files;
  throw new SetupError(
    `a release must run on any host with glibc ${GLIBC_MIN}, but ${problems.join(", and ")}.` +
      " Build it with the compiler from scripts/install-gcc.sh, and an empty XDG_CACHE_HOME.",
  );
}

/** @param {string} path */
function isElf(path) {
  const magic = Buffer.alloc(4);
  const fd = openSync(path, "r");
  try {
    readSync(fd, magic);
  } finally {
    closeSync(fd);
  }
  return magic.toString("latin1") === "\x7fELF";
}

/** @param {string} path */
async function findProblems(path) {
  const args = ["--dynamic", "--version-info", "--wide", path];
  const env = { ...process.env, LC_ALL: "C" };
  const text = await runTool("readelf", args, { env, hint: "Install binutils." });
  // Names without a number, such as GLIBC_ABI_DT_RELR, are all newer than the oldest supported version.
  const newer = [...text.matchAll(/Name: GLIBC_(\S+) +Flags: none/g)]
    .map(([, version = ""]) => version)
    .filter((version) => !/^\d/.test(version) || !isVersionAtLeast(GLIBC_MIN, version));
  const searched = [...text.matchAll(/Library r(?:un)?path: \[(.*)\]/g)]
    .flatMap(([, list = ""]) => list.split(":"))
    .filter((entry) => !entry.startsWith("$ORIGIN"));
  return [
    ...[...new Set(newer)].map((version) => `needs GLIBC_${version}`),
    ...searched.map((entry) => `searches ${entry} for libraries`),
  ];
}
