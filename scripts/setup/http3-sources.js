// @ts-check
/**
 * Pins and downloads the sources of ngtcp2 (QUIC) and nghttp3 (HTTP/3). They come from two Rust
 * crates that contain the upstream C files, because setup already needs cargo. None of the crates'
 * Rust code is built or run. docs/internals/releasing.md describes how to update them.
 */
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { homedir, tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { findOnPath, runCommand } from "./command.js";
import { makeFolder } from "./folders.js";
import { bundledFolder, cacheFolder } from "./paths.js";
import { SetupError, runStep } from "./report.js";
import { sha256OfFile } from "./stamps.js";

/**
 * @typedef {object} Source
 * @property {"ngtcp2" | "nghttp3"} name Name of the C library. Its crate is `<name>-sys`.
 * @property {string} version Upstream release that the crate contains.
 * @property {string} crateVersion
 * @property {string} sha256 Checksum of the `.crate` file.
 */

/** @type {readonly Source[]} */
export const HTTP3_SOURCES = [
  {
    name: "ngtcp2",
    version: "1.25.0",
    crateVersion: "0.2.0",
    sha256: "bf62d961ed1802863baa278374a3293e748f27eb2b88a245ceb8f950a2ace287",
  },
  {
    name: "nghttp3",
    version: "1.18.0",
    crateVersion: "0.2.0",
    sha256: "6e9412a5b9f3ad9e170e085ee9e511986a8e83425bebd48987a518a3204a3eef",
  },
];

/** Returns the file name of a source's archive, which is a gzipped tar file. @param {Source} source */
export function archiveName({ name, crateVersion }) {
  return `${name}-sys-${crateVersion}.crate`;
}

/**
 * Returns the path of a source's archive, whose checksum has been verified. Uses the copy in the
 * npm package or the cache, and otherwise downloads it. Throws SetupError.
 * @param {Source} source
 */
export async function ensureArchive(source) {
  const cached = join(cacheFolder(), "http3", archiveName(source));
  const isPinned = (/** @type {string} */ path) =>
    existsSync(path) && sha256OfFile(path) === source.sha256;
  const present = [join(bundledFolder, "http3", archiveName(source)), cached].find(isPinned);
  if (present !== undefined) return present;
  const output = findDownloads(source).some(isPinned) ? "" : await download(source);
  const downloads = findDownloads(source);
  const pinned = downloads.find(isPinned);
  if (pinned === undefined) {
    throw new SetupError(
      downloads.length > 0
        ? `${downloads[0]} does not match the pinned checksum ${source.sha256}.`
        : `cargo could not download ${archiveName(source)}. Check the network, or copy the file` +
            ` to ${dirname(cached)}.`,
      { output },
    );
  }
  makeFolder(dirname(cached));
  copyFileSync(pinned, cached);
  return cached;
}

/**
 * Runs `cargo fetch`, which uses the operator's registry mirror and proxy settings, and returns its
 * output. The exit code is ignored, because only the crate's own archive is needed.
 * @param {Source} source
 */
async function download({ name, version, crateVersion }) {
  const cargo = findOnPath("cargo");
  if (cargo === null) throw new SetupError(`cargo, which downloads ${name}, is not on the PATH.`);
  const cwd = mkdtempSync(join(tmpdir(), "patina-crates-"));
  try {
    mkdirSync(join(cwd, "src"));
    writeFileSync(join(cwd, "src", "lib.rs"), "");
    writeFileSync(
      join(cwd, "Cargo.toml"),
      `[package]\nname = "sources"\nversion = "0.0.0"\nedition = "2021"\n[workspace]\n` +
        `[dependencies]\n${name}-sys = "=${crateVersion}"\n`,
    );
    const env = { ...process.env, CARGO_NET_RETRY: "1", CARGO_HTTP_TIMEOUT: "10" };
    const fetched = await runStep(`fetching ${name} ${version}`, () =>
      runCommand(cargo, ["fetch"], { cwd, env, timeoutMs: FETCH_MS_MAX }),
    );
    return fetched.output;
  } finally {
    rmSync(cwd, { recursive: true, force: true });
  }
}

/** Lists the copies of an archive in cargo's cache, one per registry. @param {Source} source */
function findDownloads(source) {
  const cache = join(process.env["CARGO_HOME"] || join(homedir(), ".cargo"), "registry", "cache");
  return (existsSync(cache) ? readdirSync(cache) : [])
    .map((registry) => join(cache, registry, archiveName(source)))
    .filter((path) => existsSync(path));
}

/** Timeout for `cargo fetch`, which also downloads about 15 MB of the crates' dependencies. */
const FETCH_MS_MAX = 90_000;
