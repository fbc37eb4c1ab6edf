/**
 * Tests the npm package. Each installation method starts from an empty directory. The installed
 * command must print its version, and an edge and a worker host must serve a request, with no
 * compiler on the PATH and a separate cache directory.
 *
 * CI unpacks a release's tarball next to symlinks to its dependencies, and installs a package from a Git URL.
 * `npm run test:full` also runs the manual's other install commands. `tests/emulated/arm64/` tests the release
 * for both architectures, which needs a cross compiler and an emulator.
 */
import { execFile, spawn, type ChildProcess, type ExecFileOptions } from "node:child_process";
import { once } from "node:events";
import {
  chmodSync,
  chownSync,
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { basename, dirname, join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import { requirePortable } from "#scripts/packing/portability.js";
import { send, until } from "../support/request-fixture.ts";
import { IS_FULL } from "../support/rounds.ts";
import { copySource } from "../support/source-copy.ts";
import { ROOT } from "../support/source-tree.ts";
import { buildRelease } from "./snapshot-fixture.ts";

/** An installed copy of Patina. */
interface Installed {
  readonly command: string;
  /** The package directory. */
  readonly folder: string;
  /** UID to run it as. Defaults to the test's user. */
  readonly user?: number | undefined;
}

/**
 * Timeout for an install. From git, npm unpacks about 600 MB twice, possibly on a busy test host.
 */
const INSTALL_MS_MAX = 900_000;

const TARBALL_NAME = `patina-${manifestOf(ROOT).version}.tgz`;
const GIT_URL = "git+https://HOST/PATH.git";

/** The commands of docs/operations/installation.md. */
const MANUAL = {
  pack: "npm pack",
  packFromGit: `npm pack ${GIT_URL}`,
  installGlobally: `npm install -g ./${TARBALL_NAME}`,
  installInProject: `npm install ./${TARBALL_NAME}`,
  runInProject: "npx patina --version",
};

let folder: string;
/** A git repository with a copy of the working tree, including uncommitted changes. */
let source: string;
let release: string;
let tarball: string;
/** The unpacked tarball. */
let contents: string;
const children = new Set<ChildProcess>();

beforeAll(async () => {
  folder = mkdtempSync(join(tmpdir(), "patina-package-"));
  // Make the directory accessible to the user `nobody`.
  chmodSync(folder, 0o755);
  source = copySource(join(folder, "repository"), { isRepository: true });
  release = await buildRelease(folder, "--npm-only");
  tarball = join(release, TARBALL_NAME);
  contents = join(folder, "contents");
  mkdirSync(contents);
  await run("tar", ["-xzf", tarball, "-C", contents, "--strip-components=1"]);
}, INSTALL_MS_MAX);

afterEach(async () => {
  await Promise.all([...children].map(end));
});

// Removing the full suite's installs can take minutes on a busy computer.
afterAll(() => {
  rmSync(folder, { recursive: true, force: true });
}, INSTALL_MS_MAX);

test("a release has the package, the component list, and checksums that sha256sum accepts", async () => {
  const cwd = release;
  const list = TARBALL_NAME.replace(".tgz", "-components.csv");
  const others = readdirSync(cwd).filter((file) => /\.(?:deb|tar\.gz)$/.test(file));
  expect(await run("sha256sum", ["-c", "SHA256SUMS"], { cwd })).toBe(
    [TARBALL_NAME, list, ...others].map((file) => `${file}: OK\n`).join(""),
  );
  expect(readFileSync(join(cwd, list), "utf8")).toMatch(/^quiche,[\d.]+,BSD-2-Clause,@matrixai/m);
});

test("a release fails and leaves no files if the changelog does not begin with its version", async () => {
  const cwd = join(folder, "unreleased");
  for (const path of ["bin", "scripts", "proxy/process/library-paths.js", "package.json"])
    cpSync(join(ROOT, path), join(cwd, path), { recursive: true });
  writeFileSync(join(cwd, "CHANGELOG.md"), "# Changelog\n\n## Unreleased\n");
  await expect(run("npm", ["run", "release"], { cwd })).rejects.toThrow("CHANGELOG.md must have");
  expect(existsSync(join(cwd, "release"))).toBe(false);
});

test("the package has the generated files and the addons, has no tests, and is within its size limit", () => {
  const files = readdirSync(contents, { recursive: true, encoding: "utf8" }).filter((path) =>
    statSync(join(contents, path)).isFile(),
  );
  // A release has the libraries twice, once for each architecture.
  const libraries = files.filter((path) => path.startsWith("dist/carried/linux-"));
  const bytes = [...files, ...libraries].reduce(
    (sum, path) => sum + statSync(join(contents, path)).size,
    0,
  );
  expect(bytes).toBeLessThan(UNPACKED_BYTES_MAX);
  expect(files).toContain("dist/types/cli/library/library.d.ts");
  expect(files).toContain("dist/config.schema.json");
  expect(files).toContain("dist/openapi.json");
  expect(files).toContain("deploy/prometheus/alerting-rules.yml");
  expect(files).toContain("deploy/grafana/fleet.json");
  expect(files).toContain("deploy/Dockerfile");
  expect(files).toContain(`dist/carried/${process.platform}-${process.arch}/http3-addon`);
  // The manual links to these pages.
  expect(files.filter((path) => NOT_SHIPPED.test(path)).toSorted()).toEqual([
    "bench/README.md",
    "tests/README.md",
  ]);
});

test("the package's native libraries run on glibc 2.34", async () => {
  const libraries = (await requirePortable(contents)).map((path) => basename(path));
  expect(libraries.toSorted()).toEqual([
    "crsqlite",
    "http3-addon",
    "sockets-addon",
    "sql-deadline",
  ]);
});

test("packing omits the prepare script, about which npm would warn, and restores package.json", () => {
  expect(manifestOf(contents).scripts).not.toHaveProperty("prepare");
  expect(manifestOf(dirname(release))).toEqual(manifestOf(ROOT));
  expect(manifestOf(ROOT).scripts).toHaveProperty("prepare");
});

test("the manual has exactly the install commands that the tests run", () => {
  const pages = [
    "README.md",
    ...globSync("docs/{getting-started,guides,operations}/*.md", { cwd: ROOT }),
  ];
  const commands = pages.flatMap(
    (page) =>
      readFileSync(join(ROOT, page), "utf8").match(/\b(?:npm (?:install|i|pack)\b|npx )[^`\n]*/g) ??
      [],
  );
  expect(new Set(commands)).toEqual(new Set(Object.values(MANUAL)));
});

test("the package contains every file that its README and manual link to", () => {
  const pages = globSync(["*.md", "{bench,docs,tests}/**/*.md"], { cwd: contents });
  const missing = pages.flatMap((page) =>
    [...readFileSync(join(contents, page), "utf8").matchAll(/\]\(([\w./-]+)(?:#[^)]*)?\)/g)]
      .map(([, target = ""]) => join(dirname(page), target))
      .filter((target) => !existsSync(join(contents, target)))
      .map((target) => `${page}: ${target}`),
  );
  expect(missing).toEqual([]);
});

test.runIf(IS_FULL)("npm pack works in a fresh clone", { timeout: INSTALL_MS_MAX }, async () => {
  const clone = join(folder, "clone");
  await run("git", ["clone", "-q", source, clone]);
  await runShell(MANUAL.pack, { cwd: clone });
  expect(existsSync(join(clone, TARBALL_NAME))).toBe(true);
});

test.runIf(IS_FULL)(
  "bin/patina installs a fresh clone and runs from the PATH",
  { timeout: INSTALL_MS_MAX },
  async () => {
    const cwd = join(folder, "checkout");
    await run("git", ["clone", "-q", source, cwd]);
    const page = readFileSync(join(ROOT, "docs/getting-started/install.md"), "utf8");
    const [, commands] = /## From a checkout[^`]*```sh skip\n([^`]+)```/.exec(page) ?? [];
    const { version } = manifestOf(ROOT);
    expect(await runShell(`${commands}cd /; patina --version`, { cwd })).toBe(
      `${version}\n${version}\n`,
    );
  },
);

test("an unpacked tarball proxies a request with the dependencies that it declares", async () => {
  const modules = join(folder, "unpacked", "node_modules");
  const own = join(modules, "patina");
  mkdirSync(own, { recursive: true });
  await run("tar", ["-xzf", tarball, "-C", own, "--strip-components=1"]);
  const manifest = JSON.parse(readFileSync(join(own, "package.json"), "utf8"));
  for (const name of Object.keys({ ...manifest.dependencies, ...manifest.optionalDependencies })) {
    mkdirSync(dirname(join(modules, name)), { recursive: true });
    symlinkSync(join(ROOT, "node_modules", name), join(modules, name));
  }
  const installed = { command: join(own, manifest.bin.patina), folder: own };
  // Setup takes seconds to fill the compile cache, but skips that if the directory exists.
  mkdirSync(join(homeOf(installed), ".cache", "patina", "compile-cache"), { recursive: true });
  await expectToRun(installed);
  await expectToEmbed(installed);
});

test(
  "a package made from a Git URL installs globally and proxies a request",
  { timeout: INSTALL_MS_MAX },
  async () => {
    const cwd = mkdtempSync(join(folder, "from-git-"));
    const options = { cwd, env: { npm_config_prefix: cwd } };
    await runShell(MANUAL.packFromGit.replace(GIT_URL, `git+file://${source}`), options);
    expect(await runShell(`${MANUAL.installGlobally} 2>&1`, options)).not.toContain(
      "install-scripts",
    );
    const installed = join(cwd, "lib", "node_modules", "patina");
    await expectToRun({ command: join(cwd, "bin", "patina"), folder: installed });
  },
);

test.runIf(IS_FULL)(
  "a tarball installed with --ignore-scripts runs when Node is already installed",
  async () => {
    const name = `node-${process.platform}-${process.arch}`;
    const node = join(ROOT, "node_modules", name);
    const dependencies = existsSync(node) ? { [name]: `file:${node}` } : {};
    const installed = await install("linked", [tarball, "--ignore-scripts"], dependencies);
    await expectToRun(installed);
    await expectToEmbed(installed);
  },
);

describe.runIf(IS_FULL)("with a full npm install", { timeout: INSTALL_MS_MAX }, () => {
  test("a tarball installed globally by root runs for other users", async () => {
    const prefix = join(folder, "global");
    const env = { npm_config_prefix: prefix };
    await runShell(MANUAL.installGlobally, { cwd: dirname(tarball), env });
    const isRoot = process.getuid?.() === 0;
    const installed = {
      command: join(prefix, "bin", "patina"),
      folder: join(prefix, "lib", "node_modules", "patina"),
      user: isRoot ? NOBODY : undefined,
    };
    await expectToRun(installed);
    expect(await patina(installed, ["demo", "--once"])).toMatch(/(\d+) of \1 steps passed/);
  });

  test("a tarball installed into a project runs with npx", async () => {
    const cwd = mkdtempSync(join(folder, "project-"));
    writeFileSync(join(cwd, "package.json"), "{}");
    cpSync(tarball, join(cwd, TARBALL_NAME));
    expect(await runShell(`${MANUAL.installInProject} 2>&1`, { cwd })).not.toContain(
      "install-scripts",
    );
    expect(await runShell(MANUAL.runInProject, { cwd })).toMatch(VERSION);
  });

  test("a global install from a Git URL fails and names the commands that work", async () => {
    const env = { npm_config_prefix: mkdtempSync(join(folder, "global-git-")) };
    await expect(run("npm", ["install", "-g", `git+file://${source}`], { env })).rejects.toThrow(
      "Run `npm pack` with the same URL",
    );
  });

  test("a tarball installed as a dependency builds the native extensions if it has none for this platform", async () => {
    const installed = await install("local", [tarball]);
    const carried = join(installed.folder, "dist", "carried");
    const [platform = ""] = readdirSync(carried).filter((name) => /^\w+-\w+$/.test(name));
    rmSync(join(carried, platform), { recursive: true });
    const cache = join(folder, "built");
    const env = { XDG_CACHE_HOME: cache };
    expect(await run(installed.command, ["--version"], { env })).toMatch(VERSION);
    expect(readdirSync(join(cache, "patina")).join()).toMatch(/crsqlite.*sql-deadline/);
    expect(globSync("patina/http3/addon-*.so", { cwd: cache })).toHaveLength(1);
  });

  test("after a git install with --ignore-scripts, the command prints instructions that fix the install", async () => {
    const url = `git+file://${source}`;
    const installed = await install("git", [url, "--ignore-scripts"]);
    await expect(patina(installed, ["--version"])).rejects.toThrow("npm uninstall patina");
    const cwd = join(folder, "git");
    await run("npm", ["uninstall", "patina"], { cwd });
    await run("npm", ["install", url, "--ignore-scripts=false"], { cwd });
    await expectToRun(installed);
  });
});

type SpawnOptions = Pick<ExecFileOptions, "cwd" | "env" | "uid" | "gid">;

function manifestOf(directory: string): { version: string; scripts: Record<string, string> } {
  return JSON.parse(readFileSync(join(directory, "package.json"), "utf8"));
}

/** Installs into an empty directory whose package.json has these dependencies. */
async function install(
  name: string,
  args: readonly string[],
  dependencies: Readonly<Record<string, string>> = {},
): Promise<Installed> {
  const cwd = join(folder, name);
  mkdirSync(cwd);
  writeFileSync(join(cwd, "package.json"), JSON.stringify({ private: true, dependencies }));
  await run("npm", ["install", "--prefer-offline", ...args], { cwd });
  const modules = join(cwd, "node_modules");
  return { command: join(modules, ".bin", "patina"), folder: join(modules, "patina") };
}

async function expectToRun(installed: Installed): Promise<void> {
  expect(await patina(installed, ["--version"])).toMatch(VERSION);
  const machine = createServer((_, answer) => answer.end("hello")).listen(0, "127.0.0.1");
  try {
    await once(machine, "listening");
    const edge = await startHost(installed, "run", []);
    const worker = await startHost(installed, "agent", [edge.gossip]);
    const { port } = machine.address() as AddressInfo;
    const service = { name: "web", address: `127.0.0.1:${port}` };
    const document = { app: "hello", region: "test", state: "started", services: [service] };
    await publish(worker, "hostnames/hello.test", { app: "hello", service: "web" });
    await publish(worker, "machines/hello-1", document);
    await until("the edge routes to the machine", async () => {
      const answer = await send(edge.http, "/", { headers: { host: "hello.test" } });
      return answer.status === 200 && answer.text === "hello";
    });
  } finally {
    machine.close();
  }
}

/**
 * Asserts that a program can embed the library, using the Node binary that was installed with it.
 */
async function expectToEmbed(installed: Installed): Promise<void> {
  const script = `
    const { createEdge } = await import("patina");
    const edge = await createEdge();
    console.log((await fetch(edge.http)).status);
    const page = await (await fetch(edge.api + "/dashboard/")).text();
    console.log(page.includes('src="main.js"'), page.includes('href="views/overview.js"'));
    await edge.close();`;
  const cwd = join(installed.folder, "..", "..");
  const args = ["--input-type=module", "-e", script];
  const { env } = optionsOf(installed);
  expect(await outputOf(nodeOf(installed.folder), args, { cwd, env })).toBe("404\ntrue true\n");
}

async function publish({ api, token }: Host, path: string, document: unknown): Promise<void> {
  const headers = { authorization: `Bearer ${token}` };
  const request = { method: "PUT", headers, body: JSON.stringify(document) };
  const { status, text } = await send(api, `/v1/${path}`, request);
  expect(status, text).toBeLessThan(300);
}

/** The ports, gossip address and admin token of a host that is ready. */
interface Host {
  readonly http: number;
  readonly api: number;
  readonly gossip: string;
  readonly token: string;
}

async function startHost(
  installed: Installed,
  command: "run" | "agent",
  bootstrap: readonly string[],
): Promise<Host> {
  const config = join(homeOf(installed), `${command}.toml`);
  writeFileSync(
    config,
    `db.path = "${command}/patina.db"
    gossip = { addr = "127.0.0.1:0", preset = "lan", plaintext = true, bootstrap = ${JSON.stringify(bootstrap)} }
    ${command === "run" ? `proxy.http = "127.0.0.1:0"` : ""}
    api.addr = "127.0.0.1:0"
    telemetry.prometheus.addr = "127.0.0.1:0"\n`,
  );
  const child = spawn(installed.command, [command, "--config", config], {
    ...optionsOf(installed),
    stdio: ["ignore", "ignore", "pipe"],
  });
  children.add(child);
  const host = { http: 0, api: 0, gossip: "" };
  let said = "";
  let isReady = false;
  for await (const line of createInterface({ input: child.stderr })) {
    said += `${line}\n`;
    const { event, name, port, gossip } = line.startsWith("{") ? JSON.parse(line) : {};
    if (event === "listening" && (name === "http" || name === "api")) host[name as "api"] = port;
    if (event === "replica-started") host.gossip = gossip;
    if (event === "edge-ready") isReady = true;
    // These two events are logged by different threads, in either order.
    if (!isReady || host.gossip === "") continue;
    child.stderr.resume();
    const token = await patina(installed, ["tokens", "admin", "--config", config]);
    return { ...host, token: token.trim() };
  }
  throw new Error(`patina ${command} exited before it was ready:\n${said}`);
}

async function end(child: ChildProcess): Promise<void> {
  children.delete(child);
  if (child.exitCode !== null || child.signalCode !== null) return;
  const closed = once(child, "exit");
  child.kill("SIGTERM");
  await closed;
}

/** Runs the installed command and returns its stdout. Rejects with its stderr if it fails. */
async function patina(installed: Installed, args: readonly string[]): Promise<string> {
  return await outputOf(installed.command, args, optionsOf(installed));
}

/** Returns spawn options for a user who has a home directory and only Node on the PATH. */
function optionsOf(installed: Installed): SpawnOptions {
  const { user } = installed;
  const home = homeOf(installed);
  const env = { HOME: home, PATH: dirname(nodeOf(installed.folder)), LANG: "C.UTF-8" };
  return { cwd: home, env, ...(user === undefined ? {} : { uid: user, gid: user }) };
}

function homeOf({ folder: installed, user }: Installed): string {
  const home = join(folder, `home-${statSync(installed).ino}`);
  if (existsSync(home)) return home;
  mkdirSync(home);
  if (user !== undefined) chownSync(home, user, user);
  return home;
}

/**
 * Returns the Node binary installed with the package. It is nested in a global install, and
 * otherwise a sibling package.
 */
function nodeOf(installed: string): string {
  const file = join(`node-${process.platform}-${process.arch}`, "bin", "node");
  const places = [join(installed, "node_modules", file), join(installed, "..", file)];
  return places.find((path) => existsSync(path)) ?? process.execPath;
}

/**
 * Runs a program without the environment variables that npm and the test runner added. Variables
 * needed to reach the registry are kept.
 */
async function run(
  file: string,
  args: readonly string[],
  options: { cwd?: string; env?: NodeJS.ProcessEnv } = {},
): Promise<string> {
  const isOurs = /^(?:npm_|PATINA_|VITEST|NODE_(?:ENV|OPTIONS|COMPILE_CACHE)$)/i;
  const outside = Object.entries(process.env).filter(([name]) => !isOurs.test(name));
  const env = { ...Object.fromEntries(outside), ...options.env };
  return await outputOf(file, args, { cwd: folder, ...options, env });
}

async function runShell(script: string, options: Parameters<typeof run>[2]): Promise<string> {
  return await run("sh", ["-ec", script], options);
}

async function outputOf(
  file: string,
  args: readonly string[],
  options: SpawnOptions,
): Promise<string> {
  const limits = { maxBuffer: OUTPUT_BYTES_MAX };
  try {
    return (await promisify(execFile)(file, args, { ...options, ...limits })).stdout;
  } catch (error) {
    // The error's message contains only stderr, but the demo reports a failed step on stdout.
    const { message, stdout = "" } = error as Error & { stdout?: string };
    throw new Error(`${message}\n${stdout}`, { cause: error });
  }
}

const VERSION = /^\d+\.\d+\.\d+\n$/;
const NOT_SHIPPED =
  /\.ts(?<!\.d\.ts)$|(?:^|\/)(?:tests|bench|sim|fixtures|packing)\/|fixture|\.test\./;
/**
 * The code, the manual and the native libraries, which use about 1.4 MB for each architecture, need about 10 MB.
 * The rest is headroom, so that the limit catches a dependency or an asset that is shipped by mistake.
 */
const UNPACKED_BYTES_MAX = 11_000_000;
const OUTPUT_BYTES_MAX = 16 * 1024 * 1024;
/** UID of `nobody` on Debian and most other distributions. */
const NOBODY = 65_534;
