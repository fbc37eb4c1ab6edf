// @ts-check
/**
 * Builds the Debian package from the directory that `archive.js` assembles. The maintainer scripts are in
 * `debian/`, and `debian/postinst` explains how an upgrade keeps the running version's files.
 */
import { createHash } from "node:crypto";
import { cpSync, lstatSync, mkdirSync, readFileSync, readdirSync } from "node:fs";
import { symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { gzipSync } from "node:zlib";
import { pinnedNodePath, rootFolder } from "../setup/paths.js";
import { normalizeModes } from "./archive.js";
import { runTool } from "./arm64-tools.js";

/**
 * @typedef {object} PackageSource
 * @property {string} tree The assembled directory. It is not changed.
 * @property {string} root A new directory for the package's files, on the same file system.
 * @property {string} version A version in Debian's format.
 * @property {string} architecture
 */

/** Converts an npm version. In Debian, `~` sorts a prerelease first. @param {string} version */
export function debianVersionOf(version) {
  return version.replace("-", "~").replaceAll("-", ".");
}

/** Writes the package to `file`. Throws SetupError. @param {string} file @param {PackageSource} source */
export async function writeDebianPackage(file, source) {
  const { tree, root, version } = source;
  for (const name of readdirSync(tree)) {
    const directory = join(root, PROGRAM.includes(name) ? "usr/lib/patina/package" : DOCUMENTS);
    mkdirSync(directory, { recursive: true });
    // The copyright file refers to the system's copy of the licence.
    if (name !== "LICENSE") await runTool("cp", ["-al", join(tree, name), directory], HINT);
  }
  const unit = read("docs/examples/patina.service").replaceAll("=patina ", "=/usr/bin/patina ");
  writeFiles(root, {
    [`${UNITS}/patina.service`]: unit,
    [`${UNITS}/patina-agent.service`]: unit
      .replace(/^Description=.*$/m, "Description=Patina agent for a worker host")
      .replace("/patina run ", "/patina agent "),
    [LOG_ROTATION]: read(`${FILES}/logrotate`),
    [`${DOCUMENTS}/copyright`]: read(`${FILES}/copyright`),
    [`${DOCUMENTS}/changelog.gz`]: gzipSync(changelogOf(version), { level: 9 }),
    "usr/share/lintian/overrides/patina": read(`${FILES}/lintian-overrides`),
    "usr/share/bash-completion/completions/patina": await completionFor("bash"),
    "usr/share/zsh/vendor-completions/_patina": await completionFor("zsh"),
    "usr/share/fish/vendor_completions.d/patina.fish": await completionFor("fish"),
  });
  mkdirSync(join(root, "usr/bin"));
  symlinkSync("../lib/patina/current/bin/patina", join(root, "usr/bin/patina"));
  writeControlFiles(source);
  await normalizeModes(root);
  // xz would save a third, but takes minutes.
  await runTool("dpkg-deb", ["--root-owner-group", "-Zgzip", "-z6", "--build", root, file], HINT);
}

/** @param {PackageSource} source */
function writeControlFiles({ root, version, architecture }) {
  const entries = readdirSync(root, { recursive: true, encoding: "utf8" })
    .sort()
    .map((path) => ({ path, stats: lstatSync(join(root, path)) }));
  const kibibytes = entries.reduce((sum, { stats }) => sum + Math.ceil(stats.size / 1024), 0);
  const sums = entries
    .filter(({ path, stats }) => stats.isFile() && path !== LOG_ROTATION)
    .map(({ path }) => {
      const hash = createHash("md5").update(readFileSync(join(root, path)));
      return `${hash.digest("hex")}  ${path}\n`;
    });
  const fields =
    `Package: patina\nVersion: ${version}\nArchitecture: ${architecture}\n` +
    `Maintainer: ${maintainer()}\nInstalled-Size: ${kibibytes}\n`;
  writeFiles(join(root, "DEBIAN"), {
    control: fields + read(`${FILES}/control`),
    conffiles: `/${LOG_ROTATION}\n`,
    md5sums: sums.join(""),
  });
  for (const script of ["preinst", "postinst", "prerm", "postrm"]) {
    cpSync(join(rootFolder, FILES, script), join(root, "DEBIAN", script));
  }
}

/** @param {string} version */
function changelogOf(version) {
  const date = new Date().toUTCString().replace("GMT", "+0000");
  return (
    `patina (${version}) stable; urgency=medium\n\n` +
    `  * See /${DOCUMENTS}/CHANGELOG.md.\n\n -- ${maintainer()}  ${date}\n`
  );
}

/** Uses the same variables as Debian's own tools. */
function maintainer() {
  const { DEBFULLNAME = "Patina maintainers", DEBEMAIL = "patina@example.org" } = process.env;
  return `${DEBFULLNAME} <${DEBEMAIL}>`;
}

/** @param {string} shell */
function completionFor(shell) {
  const args = [join(rootFolder, "dist/cli/cli.js"), "completion", shell];
  return runTool(pinnedNodePath() ?? process.execPath, args, { hint: "Run `npm run build`." });
}

/** @param {string} root @param {Record<string, string | Buffer>} files */
function writeFiles(root, files) {
  for (const [path, content] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), content);
  }
}

/** @param {string} path Path relative to the project root. */
function read(path) {
  return readFileSync(join(rootFolder, path), "utf8");
}

/** The entries of the assembled directory that a running process uses. */
const PROGRAM = ["bin", "dist", "node_modules", "runtime"];
const FILES = "scripts/packing/debian";
const DOCUMENTS = "usr/share/doc/patina";
const UNITS = "lib/systemd/system";
const LOG_ROTATION = "etc/logrotate.d/patina";
const HINT = { hint: "Build the release on Debian, or use --npm-only." };
