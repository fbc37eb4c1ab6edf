/**
 * Installs the builds that benchmarks compare. Each gets its own home directory and its own
 * copies of Node, because PSS would otherwise divide Node's pages among unrelated processes.
 */
import { execFile } from "node:child_process";
import * as fs from "node:fs";
import { dirname, join, resolve } from "node:path";
import { promisify } from "node:util";
import { findOnPath } from "#scripts/setup/command.js";
import { cacheFolder, platformName, rootFolder } from "#scripts/setup/paths.js";
import { earlierTree } from "#tests/support/earlier-tree.ts";

export interface Install {
  readonly name: string;
  /** Path of the `patina` executable. */
  readonly command: string;
  readonly env: Readonly<Record<string, string> & { TMPDIR: string }>;
}

/** Builds the checkout's release, and returns its directory. */
export async function buildRelease(): Promise<string> {
  await run("npm", ["run", "release", "--", "--snapshot", "--this-platform"], { cwd: rootFolder });
  return join(rootFolder, "release");
}

/** Installs the archive or the npm package from the directory `release`. */
export function installRelease(
  kind: "archive" | "npm",
  release: string,
  directory: string,
): Promise<Install> {
  return kind === "npm"
    ? installPackage(kind, findFile(release, "*.tgz"), directory)
    : installArchive(findFile(release, `*-linux-${ARCHITECTURE}.tar.gz`), directory);
}

async function installArchive(archive: string, directory: string): Promise<Install> {
  const root = join(directory, "patina");
  await unpack(archive, root);
  return { name: "archive", command: join(root, "bin", "patina"), env: environmentIn(directory) };
}

/** Lays out a tarball as npm does, with this checkout's dependencies and the Node on the PATH. */
export async function installPackage(
  name: string,
  tarball: string,
  directory: string,
): Promise<Install> {
  const modules = join(directory, "node_modules");
  const own = join(modules, "patina");
  await unpack(tarball, own);
  const manifest = JSON.parse(fs.readFileSync(join(own, "package.json"), "utf8"));
  for (const dependency of Object.keys(manifest.dependencies)) {
    fs.mkdirSync(dirname(join(modules, dependency)), { recursive: true });
    fs.symlinkSync(join(rootFolder, "node_modules", dependency), join(modules, dependency));
  }
  fs.cpSync(process.execPath, join(modules, `node-${platformName()}`, "bin", "node"));
  const launcherNode = findOnPath("node") ?? process.execPath;
  fs.cpSync(fs.realpathSync(launcherNode), join(directory, "bin", "node"));
  return { name, command: join(own, manifest.bin.patina), env: environmentIn(directory) };
}

/** Returns the path of an earlier commit's npm package, which is built once and then cached. */
export async function earlierPackage(commit: string): Promise<string> {
  const cached = join(cacheFolder(), `package-${commit}-${platformName()}.tgz`);
  if (fs.existsSync(cached)) return cached;
  const tree = await earlierTree(commit);
  if (!tree.ok) throw new Error(tree.error);
  const cwd = tree.value;
  try {
    // The launcher and npm point these variables at the working tree.
    const inherited = Object.entries(process.env).filter(
      ([name]) => !/^(?:PATINA|npm)_/.test(name),
    );
    await run("npm", ["pack", "--ignore-scripts=false"], {
      cwd,
      env: Object.fromEntries(inherited),
    });
    fs.copyFileSync(join(cwd, fs.globSync("*.tgz", { cwd })[0] ?? ""), `${cached}.${process.pid}`);
    fs.renameSync(`${cached}.${process.pid}`, cached);
    return cached;
  } finally {
    fs.rmSync(cwd, { recursive: true, force: true });
  }
}

async function unpack(file: string, directory: string): Promise<void> {
  fs.mkdirSync(directory, { recursive: true });
  await run("tar", ["-xf", file, "-C", directory, "--strip-components=1"]);
}

function findFile(cwd: string, pattern: string): string {
  const [file] = fs.globSync(pattern, { cwd });
  if (file === undefined) throw new Error(`${cwd} has no file that matches ${pattern}`);
  return resolve(cwd, file);
}

/** Returns an environment whose home is a new directory in `directory`. */
export function environmentIn(directory: string): Install["env"] {
  const home = join(directory, "home");
  fs.mkdirSync(home);
  return { HOME: home, TMPDIR: home, PATH: `${join(directory, "bin")}:/usr/bin:/bin` };
}

const ARCHITECTURE = process.arch === "x64" ? "amd64" : process.arch;
const run = promisify(execFile);
