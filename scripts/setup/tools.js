// @ts-check
/** Finds the tools that setup needs on PATH, and reports those that are missing or too old. */
import { spawnSync } from "node:child_process";
import { findOnPath } from "./command.js";
import { isVersionAtLeast } from "./paths.js";
import { SetupError } from "./report.js";

/** @typedef {"npm" | "cargo" | "cc" | "crossCc"} ToolName */

/**
 * @template {ToolName} Name
 * @typedef {object} Work A setup step that needs external tools.
 * @property {string} what Description of the step, such as "building cr-sqlite".
 * @property {readonly Name[]} tools
 * @property {string | null} wayOut An alternative to installing the tools.
 */

/**
 * @typedef {object} Tool
 * @property {string} title
 * @property {readonly string[]} commands The names to look for, in order of preference.
 * @property {{ least: string, flag: string }} [version] The oldest accepted version, and the flag that
 * prints the version.
 */

/**
 * Returns the absolute paths of the tools for one step. Throws SetupError, like `requireTools`.
 * @template {ToolName} Name
 * @param {Work<Name>} work
 * @returns {Record<Name, string>}
 */
export function findTools(work) {
  requireTools([work]);
  const found = work.tools.map((name) => [name, findTool(TOOLS[name])]);
  return /** @type {Record<Name, string>} */ (Object.fromEntries(found));
}

/**
 * Throws one SetupError that lists the missing tools of all steps, and the alternatives.
 * @param {readonly Work<ToolName>[]} works
 */
export function requireTools(works) {
  const names = new Set(works.flatMap((work) => work.tools));
  const missing = [...names].filter((name) => findTool(TOOLS[name]) === null);
  if (missing.length === 0) return;
  const blocked = works.filter((work) => work.tools.some((name) => missing.includes(name)));
  const steps = inWords(blocked.map((work) => work.what));
  const tools = inWords(missing.map((name) => describeMissing(TOOLS[name])));
  const waysOut = inWords(blocked.flatMap(({ wayOut }) => wayOut ?? []));
  throw new SetupError(
    `${steps} ${blocked.length > 1 ? "need" : "needs"} ${tools}. Install what is missing (see` +
      ` docs/getting-started/install.md)${waysOut === "" ? "" : `, or ${waysOut}`}.`,
  );
}

/** Returns the path of the first command that is new enough, or null. @param {Tool} tool */
function findTool({ commands, version }) {
  const isAccepted = (/** @type {string} */ path) =>
    version === undefined || isVersionAtLeast(versionOf(path, version.flag) ?? "0", version.least);
  return pathsOf(commands).find(isAccepted) ?? null;
}

/** @param {Tool} tool */
function describeMissing({ title, commands, version }) {
  if (version === undefined) return title;
  const [path] = pathsOf(commands);
  const state =
    path === undefined
      ? `${commands[0]} is not on PATH`
      : `${path} has ${versionOf(path, version.flag) ?? "an unknown version"}`;
  return `${title} ${version.least} or newer (${state})`;
}

/** @param {readonly string[]} commands */
function pathsOf(commands) {
  return commands.flatMap((command) => findOnPath(command) ?? []);
}

/** Returns undefined if the command prints no version. @param {string} path @param {string} flag */
function versionOf(path, flag) {
  const { stdout } = spawnSync(path, [flag], { encoding: "utf8" });
  return /\d+\.\d+\.\d+/.exec(stdout ?? "")?.[0];
}

/** Joins phrases as in "a, b and c". @param {readonly string[]} phrases */
function inWords(phrases) {
  return new Intl.ListFormat("en-GB").format(phrases);
}

const GCC = { least: "16", flag: "-dumpfullversion" };
/** Releases for arm64 are cross-compiled, and GCC 15 is the newest cross compiler that they were built with. */
const ARM64_GCC = { ...GCC, least: "15" };

/** @type {Record<ToolName, Tool>} */
const TOOLS = {
  npm: { title: "npm", commands: ["npm"] },
  cargo: { title: "Rust", commands: ["cargo"], version: { least: "1.100", flag: "--version" } },
  cc: {
    title: "GCC",
    commands: ["cc", "gcc", `gcc-${GCC.least}`],
    version: process.arch === "arm64" ? ARM64_GCC : GCC,
  },
  crossCc: { title: "GCC", commands: ["aarch64-linux-gnu-gcc"], version: ARM64_GCC },
};
