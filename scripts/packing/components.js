// @ts-check
/**
 * Lists the third-party components of an installed Patina with their licences: the code in the package,
 * its npm dependencies, and the libraries that are compiled into either.
 *
 * No manifest describes the compiled-in libraries, so `embedded-components.json` records them for an exact
 * version of each component. A key can list several components, separated by spaces. Node reports the
 * versions of its libraries, so its entry applies to a whole major version, and a security update needs no
 * edit. docs/internals/releasing.md describes how to update that file.
 */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { HTTP3_SOURCES } from "../setup/http3-sources.js";
import { pinnedNodePath, rootFolder } from "../setup/paths.js";
import { SetupError } from "../setup/report.js";

/**
 * @typedef {object} Component
 * @property {string} name
 * @property {string} version Empty if upstream does not record it.
 * @property {string} licence An SPDX expression.
 * @property {string} partOf The component that contains this one, or "npm dependencies".
 */

/** @typedef {{ version: string, license?: string, dev?: boolean, os?: string | string[] }} LockEntry */

/**
 * Returns all components. Throws SetupError if a licence is unknown, or if a component's compiled-in
 * libraries were recorded for another version.
 * @param {Record<string, LockEntry>} [packages] The `packages` of the lock file.
 * @returns {Component[]}
 */
export function listComponents(packages = readJson("package-lock.json").packages) {
  const direct = [...listPackaged(packages), ...listDependencies(packages)];
  const ids = direct.map(({ name, version }) => `${name}@${version}`);
  const reported = readNodeVersions();
  /** @type {Record<string, [name: string, version: string, licence: string][]>} */
  const embedded = readJson(EMBEDDED_FILE);
  const entries = Object.entries(embedded).flatMap(([key, rows]) =>
    key.split(" ").map((described) => ({ described, rows })),
  );
  const indirect = entries.flatMap(({ described, rows }) => {
    const partOf = ids.find((id) => id === described || id.startsWith(`${described}.`));
    if (partOf === undefined) {
      throw new SetupError(
        `${EMBEDDED_FILE} describes ${described}, which is not installed. ${HINT}`,
      );
    }
    return rows.map(([name, version, licence]) => ({
      name,
      version: resolveVersion(version, reported),
      licence,
      partOf,
    }));
  });
  return [...direct, ...indirect];
}

/** Formats components as CSV with a header row. @param {readonly Component[]} components */
export function formatComponents(components) {
  const rows = components.map(({ name, version, licence, partOf }) =>
    [name, version, licence, partOf].join(","),
  );
  return `${["component,version,licence,part_of", ...new Set(rows)].join("\n")}\n`;
}

/**
 * Lists the third-party code and data in the package itself.
 * @param {Record<string, LockEntry>} packages
 */
function listPackaged(packages) {
  const crsqlite = packages["node_modules/@vlcn.io/crsqlite"]?.version ?? "";
  return [
    // cr-sqlite's licence file is MIT, and its manifests declare Apache-2.0.
    { name: "cr-sqlite", version: crsqlite, licence: "MIT AND Apache-2.0" },
    ...HTTP3_SOURCES.map(({ name, version }) => ({ name, version, licence: "MIT" })),
    // The archive and the Debian package have the build host's copy.
    { name: "libatomic", version: "", licence: "GPL-3.0-or-later WITH GCC-exception-3.1" },
    // The dashboard's map.
    { name: "world-atlas", version: "2.0.2", licence: "ISC" },
  ].map((component) => ({ ...component, partOf: "patina" }));
}

/**
 * Lists the runtime dependencies, for Linux on either architecture.
 * @param {Record<string, LockEntry>} packages
 */
function listDependencies(packages) {
  return Object.entries(packages).flatMap(([path, { version, license, dev, os = "linux" }]) => {
    if (path === "" || dev || ![os].flat().includes("linux")) return [];
    const name = path.replace(/^.*node_modules\//, "");
    if (license === undefined) throw new SetupError(`the lock file has no licence for ${name}.`);
    return [{ name, version, licence: license, partOf: "npm dependencies" }];
  });
}

/**
 * Returns `process.versions` of the pinned Node, because a release may be built with another one.
 * @returns {Record<string, string>}
 */
function readNodeVersions() {
  const args = ["--print", "JSON.stringify(process.versions)"];
  return JSON.parse(execFileSync(pinnedNodePath() ?? process.execPath, args, { encoding: "utf8" }));
}

/**
 * Replaces a reference such as `process.versions.openssl` with the upstream version that Node reports.
 * Returns any other string unchanged.
 * @param {string} version
 * @param {Record<string, string>} reported
 */
function resolveVersion(version, reported) {
  const key = /^process\.versions\.(\w+)$/.exec(version)?.[1];
  if (key === undefined) return version;
  // A suffix identifies the patches of Node or Chromium, as in `14.6.202.34-node.59`.
  const upstream = reported[key]?.replace(/-.*/, "");
  if (upstream === undefined) throw new SetupError(`Node lacks ${version}. ${HINT}`);
  return upstream;
}

/** @param {string} path Path relative to the project root. */
function readJson(path) {
  return JSON.parse(readFileSync(join(rootFolder, path), "utf8"));
}

const EMBEDDED_FILE = "scripts/packing/embedded-components.json";
const HINT = "Update its entry as docs/internals/releasing.md describes.";
