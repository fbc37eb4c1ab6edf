// @ts-check
/**
 * Compiles ngtcp2 and nghttp3 into a static archive in the cache. This takes about 20 seconds and
 * happens once, so that rebuilding the HTTP/3 addon only compiles Patina's own files.
 *
 * The C files are compiled directly, because upstream's builds need CMake or autotools. ngtcp2's
 * TLS backends are omitted, because `proxy/http3/native/` has its own.
 */
import {
  existsSync,
  mkdirSync,
  readFileSync,
  readdirSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { runCommand } from "./command.js";
import { HTTP3_PATCHES, applyPatches } from "./http3-patches.js";
import { HTTP3_SOURCES, ensureArchive } from "./http3-sources.js";
import { withLock } from "./lock.js";
import { printWaiting } from "./packages.js";
import { http3LibrariesFolder } from "./paths.js";
import { SetupError, runStep } from "./report.js";

/**
 * @typedef {object} Variant A build with other compiler flags than the release's, such as sanitizers.
 * @property {string} suffix Distinguishes the build's files in the cache.
 * @property {readonly string[]} flags
 */

/**
 * Builds the libraries if necessary, and returns what a program needs to use them: the compiler
 * flags, including the header directories, and the archive. Throws SetupError.
 * @param {{ cc: string, variant?: Variant }} options
 * @returns {Promise<{ flags: string[], archive: string }>}
 */
export async function ensureHttp3Libraries({ cc, variant }) {
  const folder = http3LibrariesFolder() + (variant?.suffix ?? "");
  const flags = [...FLAGS, ...FEATURE_FLAGS, ...(variant?.flags ?? RELEASE_FLAGS)];
  if (!existsSync(folder)) {
    await withLock(`${folder}.lock`, printWaiting, async () => {
      if (existsSync(folder)) return;
      const work = `${folder}.partial`;
      rmSync(work, { recursive: true, force: true });
      try {
        for (const source of HTTP3_SOURCES) await unpack(source, join(work, source.name));
        await runStep("building ngtcp2 and nghttp3", () => compile({ cc, flags, work }));
        renameSync(work, folder);
      } finally {
        rmSync(work, { recursive: true, force: true });
      }
    });
  }
  return { flags: [...flags, ...includeFlags(folder)], archive: join(folder, ARCHIVE) };
}

/**
 * Extracts a library's upstream files to `target`, patches them and generates its `version.h`.
 * @param {import("./http3-sources.js").Source} source
 * @param {string} target
 */
async function unpack(source, target) {
  const { name, version, crateVersion } = source;
  const archive = await ensureArchive(source);
  mkdirSync(target, { recursive: true });
  const member = `${name}-sys-${crateVersion}/deps/${name}`;
  await run("tar", ["-xzf", archive, "--no-same-owner", "--strip-components=3", member], target);
  applyPatches(join(target, "lib"), HTTP3_PATCHES[name]);
  const header = join(target, "lib", "includes", name, "version.h");
  const digits = version.split(".").map((part) => Number(part).toString(16).padStart(2, "0"));
  const text = readFileSync(`${header}.in`, "utf8")
    .replace("@PACKAGE_VERSION@", version)
    .replace("@PACKAGE_VERSION_NUM@", `0x${digits.join("")}`);
  writeFileSync(header, text);
}

/** @param {{ cc: string, flags: readonly string[], work: string }} options */
async function compile({ cc, flags, work }) {
  const objects = join(work, "objects");
  mkdirSync(objects);
  const files = SOURCE_FOLDERS.flatMap((folder) =>
    readdirSync(join(work, folder))
      .filter((name) => name.endsWith(".c"))
      .map((name) => join("..", folder, name)),
  );
  await run(cc, [...flags, ...includeFlags(".."), "-c", ...files], objects);
  await run("ar", ["rcs", join(work, ARCHIVE), ...readdirSync(objects).sort()], objects);
  rmSync(objects, { recursive: true });
}

/** @param {string} folder */
function includeFlags(folder) {
  return HEADER_FOLDERS.map((path) => `-I${join(folder, path)}`);
}

/** @param {string} tool @param {readonly string[]} args @param {string} cwd */
async function run(tool, args, cwd) {
  const { isOk, output } = await runCommand(tool, args, { cwd });
  if (!isOk) throw new SetupError(`${tool} failed to build ngtcp2 and nghttp3.`, { output });
}

const ARCHIVE = "libraries.a";

const SOURCE_FOLDERS = ["ngtcp2/lib", "nghttp3/lib", "nghttp3/lib/sfparse"];

/** Includes the private headers, which `qpack.c` and `path-mtu.c` in the addon need. */
const HEADER_FOLDERS = ["ngtcp2/lib/includes", "nghttp3/lib/includes", "ngtcp2/lib", "nghttp3/lib"];

/**
 * Flags for the libraries and their users. The symbols are hidden, so that they cannot be confused
 * with the copy of ngtcp2 in some builds of Node. Assertions stay enabled, as in upstream's builds.
 */
const FLAGS = [
  "-std=c23",
  "-fPIC",
  "-fvisibility=hidden",
  "-fstack-protector-strong",
  "-ffunction-sections",
  "-D_GNU_SOURCE=",
  "-DNGTCP2_STATICLIB",
  "-DNGHTTP3_STATICLIB",
];

const RELEASE_FLAGS = ["-O2", "-U_FORTIFY_SOURCE", "-D_FORTIFY_SOURCE=2"];

/** Results of upstream's feature tests on little-endian Linux, with glibc or musl. */
const FEATURE_FLAGS = [
  "ARPA_INET_H",
  "BYTESWAP_H",
  "DECL_BE64TOH",
  "DECL_BSWAP_64",
  "ENDIAN_H",
  "EXPLICIT_BZERO",
  "NETINET_IN_H",
  "UNISTD_H",
].map((feature) => `-DHAVE_${feature}=1`);
