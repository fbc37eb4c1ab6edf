// @ts-check
/**
 * Finds the tools that setup needs on PATH. When running as root on Debian, it installs missing
 * ones.
 */
import { findOnPath, runCommand } from "./command.js";
import { SetupError, runStep } from "./report.js";

/** @typedef {"npm" | "cargo" | "cc" | "crossCc"} ToolName */

/**
 * @template {ToolName} Name
 * @typedef {object} Work A setup step that needs external tools.
 * @property {string} what Description of the step, such as "building cr-sqlite".
 * @property {readonly Name[]} tools
 * @property {string | null} wayOut An alternative to installing the tools.
 */

/**
 * Returns the absolute paths of the tools for one step, after checking them with `requireTools`.
 * @template {ToolName} Name
 * @param {Work<Name>} work
 * @returns {Promise<Record<Name, string>>}
 */
export async function findTools(work) {
  await requireTools([work]);
  const found = work.tools.map((name) => [name, TOOLS[name].find()]);
  return /** @type {Record<Name, string>} */ (Object.fromEntries(found));
}

/**
 * Checks that the tools for all steps are available, and installs missing compilers when running as
 * root on Debian. Throws one SetupError that lists all missing tools, how to install them, and the
 * alternatives.
 * @param {readonly Work<ToolName>[]} works
 */
export async function requireTools(works) {
  const lacking = lackingTools(works);
  const aptGet = findOnPath("apt-get");
  // Never install npm, because it must match the installed Node, which may not be Debian's.
  if (lacking.length > 0 && !lacking.includes("npm") && aptGet && process.getuid?.() === 0) {
    const packages = lacking.flatMap((name) => TOOLS[name].debian);
    await runStep(`installing ${packages.join(", ")} with apt-get`, () =>
      aptInstall(aptGet, packages),
    );
  }
  const stillLacking = lackingTools(works);
  if (stillLacking.length > 0) throw missingTools(stillLacking, works);
}

/** Returns the path of the C compiler, or null if there is none. Installs nothing. */
export function findCompiler() {
  return TOOLS.cc.find();
}

/** @param {readonly Work<ToolName>[]} works */
function lackingTools(works) {
  const names = new Set(works.flatMap((work) => work.tools));
  return [...names].filter((name) => TOOLS[name].find() === null);
}

const TOOLS = {
  npm: {
    what: "npm",
    debian: ["npm"],
    mac: "brew install node",
    find: () => findOnPath("npm"),
  },
  cargo: {
    what: "Rust 1.63 or newer (cargo)",
    debian: ["cargo", "rustc"],
    mac: "brew install rust",
    find: () => findOnPath("cargo"),
  },
  cc: {
    what: "a C compiler (cc)",
    debian: ["gcc", "libc6-dev"],
    mac: "xcode-select --install",
    find: () => findOnPath("cc") ?? findOnPath("gcc") ?? findOnPath("clang"),
  },
  crossCc: {
    what: "a C compiler for arm64 (aarch64-linux-gnu-gcc)",
    debian: ["gcc-aarch64-linux-gnu", "libc6-dev-arm64-cross"],
    mac: "use a Linux host",
    find: () => findOnPath("aarch64-linux-gnu-gcc"),
  },
};

/**
 * @param {string} aptGet
 * @param {readonly string[]} packages
 */
async function aptInstall(aptGet, packages) {
  const env = { ...process.env, DEBIAN_FRONTEND: "noninteractive" };
  const args = ["install", "-y", "--no-install-recommends", ...packages];
  let installed = await runCommand(aptGet, args, { env });
  if (!installed.isOk) {
    // A fresh container has no package lists.
    await runCommand(aptGet, ["update"], { env });
    installed = await runCommand(aptGet, args, { env });
  }
  if (installed.isOk) return;
  throw new SetupError(`apt-get could not install ${packages.join(" ")} (output above).`, {
    output: installed.output,
  });
}

/**
 * @param {readonly ToolName[]} names
 * @param {readonly Work<ToolName>[]} works
 */
function missingTools(names, works) {
  const tools = names.map((name) => TOOLS[name]);
  const concerned = works.filter((work) => work.tools.some((name) => names.includes(name)));
  const needing = inWords(concerned.map((work) => work.what));
  const hint =
    process.platform === "darwin"
      ? tools.map((tool) => tool.mac).join("; ")
      : `on Debian or Ubuntu: apt-get install ${tools.flatMap((tool) => tool.debian).join(" ")}`;
  const waysOut = concerned.flatMap(({ wayOut }) => (wayOut === null ? [] : [wayOut]));
  return new SetupError(
    `${needing} ${concerned.length > 1 ? "need" : "needs"} ${inWords(tools.map((tool) => tool.what))}, not` +
      ` found on PATH. Install what is missing (${hint})` +
      (waysOut.length > 0 ? `, or ${inWords(waysOut)}.` : "."),
  );
}

/** @param {readonly string[]} texts */
function inWords(texts) {
  return texts.length < 2
    ? texts.join("")
    : `${texts.slice(0, -1).join(", ")} and ${texts.at(-1) ?? ""}`;
}
