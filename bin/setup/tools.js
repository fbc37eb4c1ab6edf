// @ts-check
/** The tools that the set-up needs: found on PATH, or installed on Debian as root. */
import { findOnPath, runCommand } from "./command.js";
import { SetupError, runStep } from "./report.js";

/** @typedef {"npm" | "cargo" | "cc"} ToolName */

/**
 * @template {ToolName} Name
 * @typedef {object} Work Something that the set-up may have to do, and needs tools for.
 * @property {string} what As in "building cr-sqlite".
 * @property {readonly Name[]} tools
 * @property {string | null} wayOut What to do without them.
 */

/**
 * Absolute paths of the tools for one piece of work, made sure of as `requireTools` does.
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
 * Makes sure of the tools for all the work ahead; on Debian as root, missing compilers are installed. Throws
 * one SetupError, which names all that is missing, how to install it, and the ways out.
 * @param {readonly Work<ToolName>[]} works
 */
export async function requireTools(works) {
  const lacking = lackingTools(works);
  const aptGet = findOnPath("apt-get");
  // npm has to fit the Node that is here, which may not be Debian's.
  if (lacking.length > 0 && !lacking.includes("npm") && aptGet && process.getuid?.() === 0) {
    const packages = lacking.flatMap((name) => TOOLS[name].debian);
    await runStep(`installing ${packages.join(", ")} with apt-get`, () =>
      aptInstall(aptGet, packages),
    );
  }
  const stillLacking = lackingTools(works);
  if (stillLacking.length > 0) throw missingTools(stillLacking, works);
}

/** The C compiler, for work that can be left undone; null = there is none. */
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
