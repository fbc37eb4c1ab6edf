/**
 * Tests the first-run setup with real files and processes. Each test has its own cache directory.
 * Small fake builds replace the real one but use the same lock, checksum and rename. The real build
 * is covered because the test run itself depends on it.
 */
import { spawn, type ChildProcess } from "node:child_process";
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  readdirSync,
  rmSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from "node:fs";
import { once } from "node:events";
import { hostname, tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { ensureBuilt, testCrsqlite } from "#scripts/setup/crsqlite.js";
import { withLock } from "#scripts/setup/lock.js";
import {
  cacheFolder,
  crsqlitePath,
  isVersionAtLeast,
  pinnedNodePath,
  rootFolder,
  sqlDeadlinePath,
} from "#scripts/setup/paths.js";
import { untilTrue } from "../support/request-fixture.ts";

const setupFolder = join(rootFolder, "scripts", "setup");
const GCC = `GCC ${process.arch === "arm64" ? 15 : 16} or newer`;
/** Shell code that reports a current version and exits, unless the tool is called to build. */
const FAKE_CARGO = '[ "$1" = build ] || { echo cargo 1.100.0; exit; }';
const FAKE_CC = '[ "$1" != -dumpfullversion ] || { echo 16.1.0; exit; }';
let folder: string;
let children: ChildProcess[];

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "patina-setup-test-"));
  children = [];
});

afterEach(() => {
  for (const child of children) child.kill("SIGKILL");
  rmSync(folder, { recursive: true, force: true });
});

describe("ensureBuilt", () => {
  test("two concurrent setups build once, and the second prints the PID that it waits for", async () => {
    const first = startBuild("first");
    await first.until("building");
    const second = startBuild("second");
    await second.until(`waiting for process ${first.child.pid}`);
    writeFileSync(join(folder, "go"), "");
    expect(await first.ended()).toEqual({ code: 0, signal: null });
    expect(await second.ended()).toEqual({ code: 0, signal: null });
    expect(readFileSync(libraryPath(), "utf8")).toBe("built by first");
    expect(second.output()).not.toContain("building");
  });

  test("a setup that is killed midway installs nothing, and the next setup builds the library", async () => {
    const killed = startBuild("killed");
    await killed.until("building");
    killed.child.kill("SIGKILL");
    await killed.ended();
    expect(existsSync(libraryPath())).toBe(false);
    expect(readdirSync(dirname(libraryPath())).some((name) => name.startsWith("build-"))).toBe(
      true,
    );

    await ensureBuilt(libraryPath(), writeLibrary("whole"));
    expect(readFileSync(libraryPath(), "utf8")).toBe("whole");
    expect(namesInCache()).toEqual(["crsqlite.so", "crsqlite.so.sha256", "crsqlite.so.stamp"]);
  });

  test("a failed build leaves no files in the cache", async () => {
    const failing = ensureBuilt(libraryPath(), async (aside: string) => {
      writeFileSync(aside, "half");
      throw new Error("no space left");
    });
    await expect(failing).rejects.toThrow("no space left");
    expect(namesInCache()).toEqual([]);
  });

  test("a library that does not match its checksum is rebuilt", async () => {
    await ensureBuilt(libraryPath(), writeLibrary("good"));
    writeFileSync(libraryPath(), "damaged");
    await ensureBuilt(libraryPath(), writeLibrary("good again"));
    expect(readFileSync(libraryPath(), "utf8")).toBe("good again");
  });

  test("a library without a checksum is rebuilt", async () => {
    mkdirSync(dirname(libraryPath()));
    writeFileSync(libraryPath(), "of unknown origin");
    await ensureBuilt(libraryPath(), writeLibrary("good"));
    expect(readFileSync(libraryPath(), "utf8")).toBe("good");
  });

  test("a library is not rebuilt if only its modification time changed", async () => {
    await ensureBuilt(libraryPath(), writeLibrary("good"));
    utimesSync(libraryPath(), 1, 1);
    await ensureBuilt(libraryPath(), neverBuild);
    expect(readFileSync(`${libraryPath()}.stamp`, "utf8")).toBe("4 1000\n");
  });
});

describe("withLock", () => {
  test("a lock whose owner has exited is taken over", async () => {
    writeLock({ pid: 2 ** 22 + 1, startTime: "1" });
    expect(await withLock(lockPath(), neverWait, async () => "done")).toBe("done");
    expect(existsSync(lockPath())).toBe(false);
  });

  test("a lock whose owner's PID has been reused is taken over", async () => {
    writeLock({ pid: process.pid, startTime: "long ago" });
    expect(await withLock(lockPath(), neverWait, async () => "done")).toBe("done");
  });

  test("an empty lock file is taken over", async () => {
    writeFileSync(lockPath(), "");
    expect(await withLock(lockPath(), neverWait, async () => "done")).toBe("done");
  });

  test("when several processes find a stale lock, only one holds it at a time", async () => {
    writeLock({ pid: 2 ** 22 + 1, startTime: "1" });
    const script = `
      import { withLock } from ${JSON.stringify(join(setupFolder, "lock.js"))};
      import { mkdirSync, rmdirSync } from "node:fs";
      const inside = ${JSON.stringify(join(folder, "inside"))};
      await withLock(${JSON.stringify(lockPath())}, () => {}, async () => {
        mkdirSync(inside); // Fails when another process is inside.
        await new Promise((wake) => setTimeout(wake, 20));
        rmdirSync(inside);
      });`;
    const contenders = Array.from({ length: 6 }, () => startNode(["-e", script]));
    const endings = await Promise.all(contenders.map((contender) => contender.ended()));
    expect(endings).toEqual(contenders.map(() => ({ code: 0, signal: null })));
    expect(existsSync(lockPath())).toBe(false);
  });
});

describe("cr-sqlite", () => {
  test("proveCrsqlite accepts the built extension", async () => {
    expect(await testCrsqlite(nodePath(), crsqlitePath())).toBeNull();
  });

  test("proveCrsqlite rejects a file that is not cr-sqlite", async () => {
    writeFileSync(join(folder, "crsqlite.so"), "not a library");
    expect(await testCrsqlite(nodePath(), join(folder, "crsqlite.so"))).toContain("SqliteError");
  });

  test("without compilers, a one-line error names them, and no system package is installed", async () => {
    const PATH = fakeTools({ "apt-get": `: > ${join(folder, "installed")}` });
    const run = startPatina(["--version"], { PATH });
    expect(await run.ended()).toEqual({ code: 3, signal: null });
    expect(run.output()).toContain(
      `need Rust 1.100 or newer (cargo is not on PATH) and ${GCC} (cc is not on PATH).`,
    );
    expect(run.output().trim().split("\n")).toHaveLength(1);
    expect(existsSync(join(folder, "installed"))).toBe(false);
  });

  test("all missing tools are reported before the first setup step", async () => {
    const project = writeProject();
    const script = `
      import { ensureSetup } from ${JSON.stringify(join(setupFolder, "setup.js"))};
      await ensureSetup({ root: ${JSON.stringify(project)} }).catch((e) => console.log(e.message))`;
    const run = startNode(["-e", script], { PATH: emptyFolder() });
    await run.ended();
    expect(run.output()).toMatch(
      /^installing npm packages, building cr-sqlite and building the SQL.* need npm, Rust .* and GCC/,
    );
    expect(run.output().trim().split("\n")).toHaveLength(1);
  });

  test("compilers that are too old are reported with their versions", async () => {
    const PATH = fakeTools({ cargo: "echo cargo 1.99.0", cc: "echo 12.2.0" });
    const run = startPatina(["--version"], { PATH });
    expect(await run.ended()).toEqual({ code: 3, signal: null });
    expect(run.output()).toContain(
      `need Rust 1.100 or newer (${PATH}/cargo has 1.99.0) and ${GCC} (${PATH}/cc has 12.2.0).`,
    );
  });

  test("gcc-16 is accepted if cc is older, so the error names only Rust", async () => {
    const PATH = fakeTools({ cc: "echo 12.2.0", "gcc-16": FAKE_CC });
    const run = startPatina(["--version"], { PATH });
    expect(await run.ended()).toEqual({ code: 3, signal: null });
    expect(run.output()).toContain("cr-sqlite needs Rust 1.100 or newer (cargo is not on PATH).");
  });

  test("an unreachable Rust registry is reported with cargo's output", async () => {
    const cargo = `[ "$1" != fetch ] || { echo "error: no route"; exit 101; }; ${FAKE_CARGO}`;
    const run = startPatina(["--version"], { PATH: fakeTools({ cargo, cc: FAKE_CC }) });
    expect(await run.ended()).toEqual({ code: 3, signal: null });
    expect(run.output()).toContain("    error: no route\npatina setup: cargo could not fetch");
  });

  test("a failed build prints the compiler's output and no stack trace", async () => {
    const cargo = `${FAKE_CARGO}; echo "error: this Rust is broken"; exit 101`;
    const run = startPatina(["--version"], { PATH: fakeTools({ cargo, cc: FAKE_CC }) });
    expect(await run.ended()).toEqual({ code: 3, signal: null });
    expect(run.output()).toContain("    error: this Rust is broken\n");
    expect(run.output()).toContain("cargo failed to build cr-sqlite");
    expect(run.output()).not.toMatch(/^ +at /m);
  });

  test("SIGTERM during setup stops the build tools and releases the lock", async () => {
    const pidFile = join(folder, "cargo.pid");
    const cargo = `${FAKE_CARGO}; echo $$ > ${pidFile}.new; exec 9<>${pidFile}.new
      /bin/mv ${pidFile}.new ${pidFile}; exec /bin/sleep 600`;
    const run = startPatina(["--version"], { PATH: fakeTools({ cargo, cc: FAKE_CC }) });
    await untilTrue(() => existsSync(pidFile), POLL_PACE);
    run.child.kill("SIGTERM");
    expect(await run.ended()).toEqual({ code: null, signal: "SIGTERM" });
    const cargoPid = Number(readFileSync(pidFile, "utf8"));
    await untilTrue(() => !isRunning(cargoPid), POLL_PACE);
    expect(readdirSync(join(folder, "patina")).filter((name) => name.endsWith(".lock"))).toEqual(
      [],
    );
  });

  test("a PATINA_CRSQLITE path that does not exist is reported", async () => {
    const run = startPatina(["--version"], { PATINA_CRSQLITE: join(folder, "nowhere.so") });
    expect(await run.ended()).toEqual({ code: 3, signal: null });
    expect(run.output()).toContain(`PATINA_CRSQLITE is set to ${join(folder, "nowhere.so")}`);
  });

  test("a PATINA_CRSQLITE library with any file name is verified once and then reused", async () => {
    const given = givenLibrary();
    const first = startSetup({ PATINA_CRSQLITE: given });
    expect(await first.ended()).toEqual({ code: 0, signal: null });
    expect(first.output()).toContain(`testing ${given}`);
    const second = startSetup({ PATINA_CRSQLITE: given });
    expect(await second.ended()).toEqual({ code: 0, signal: null });
    expect(second.output()).toBe(`${given}\n`);
  });
});

describe("the SQL deadline extension", () => {
  test("without a C compiler, the error says so and suggests PATINA_SQL_DEADLINE", async () => {
    const given = { PATINA_CRSQLITE: givenLibrary() };
    const run = startPatina(["--version"], { ...given, PATH: emptyFolder() });
    expect(await run.ended()).toEqual({ code: 3, signal: null });
    expect(run.output()).toContain("building the SQL deadline extension needs GCC");
    expect(run.output()).toContain("set PATINA_SQL_DEADLINE to a library built elsewhere");
  });

  test("a failed compilation prints the compiler's output", async () => {
    const given = { PATINA_CRSQLITE: givenLibrary() };
    const cc = `${FAKE_CC}; echo "error: no headers"; exit 1`;
    const run = startPatina(["--version"], { ...given, PATH: fakeTools({ cc }) });
    expect(await run.ended()).toEqual({ code: 3, signal: null });
    expect(run.output()).toContain("    error: no headers\n");
    expect(run.output()).toContain("cc failed to build the SQL deadline extension");
  });

  test("a PATINA_SQL_DEADLINE path that does not exist is reported", async () => {
    const given = { PATINA_CRSQLITE: givenLibrary(), PATINA_SQL_DEADLINE: "/nowhere.so" };
    const run = startPatina(["--version"], given);
    expect(await run.ended()).toEqual({ code: 3, signal: null });
    expect(run.output()).toContain(
      "PATINA_SQL_DEADLINE is set to /nowhere.so, which does not exist",
    );
  });
});

describe("a prebuilt library that cannot be loaded", () => {
  const setUpWith = async (variable: string) => {
    const noise = join(folder, "noise.so");
    writeFileSync(noise, "not a library");
    mkdirSync(join(folder, "compiled"));
    const run = startPatina(["--version"], {
      PATINA_CRSQLITE: crsqlitePath(),
      PATINA_SQL_DEADLINE: sqlDeadlinePath(),
      PATINA_SOCKETS_ADDON: "off",
      PATINA_HTTP3_ADDON: "off",
      NODE_COMPILE_CACHE: join(folder, "compiled"),
      [variable]: noise,
    });
    return { ...(await run.ended()), output: run.output() };
  };

  test("fails setup if it is PATINA_SQL_DEADLINE", async () => {
    const { code, output } = await setUpWith("PATINA_SQL_DEADLINE");
    expect(output).toContain("PATINA_SQL_DEADLINE is not a working SQL deadline extension");
    expect(code).toBe(3);
  });

  test.each(["PATINA_SOCKETS_ADDON", "PATINA_HTTP3_ADDON"])(
    "causes a warning if it is %s",
    async (variable) => {
      const { code, output } = await setUpWith(variable);
      expect(output).toContain(`${variable} does not work`);
      expect(code).toBe(0);
    },
  );
});

describe("npm packages", () => {
  test("setup prints nothing when everything is installed", async () => {
    const env = { XDG_CACHE_HOME: dirname(cacheFolder()), PATINA_CRSQLITE: undefined };
    await startSetup(env).ended(); // Completes the setup if this is the first run.
    const run = startSetup(env);
    expect(await run.ended()).toEqual({ code: 0, signal: null });
    expect(run.output().trim().split("\n")).toHaveLength(1); // The test's script prints the path.
  });

  test("npm install in a checkout runs no dependency's install script", () => {
    // npm runs the install scripts that the lock file declares, and cr-sqlite's fails on the
    // bundled Node. After updating the lock file, remove its `hasInstallScript` again.
    const lock = readFileSync(join(rootFolder, "package-lock.json"), "utf8");
    expect(lock).not.toContain("hasInstallScript");
  });

  test("a cache directory that cannot be created is reported, even where Node's mkdir would loop forever", async () => {
    const run = startPatina(["--version"], { XDG_CACHE_HOME: "/proc/nowhere" });
    expect(await run.ended()).toMatchObject({ code: 3 });
    expect(run.output()).toContain("Set XDG_CACHE_HOME to a writable directory");
  });

  test("a missing npm is reported", async () => {
    const run = startPackages(writeProject(), { PATH: emptyFolder() });
    await run.ended();
    expect(run.output()).toContain("npm is missing");
  });

  test("packages that npm recorded as fully installed are accepted without reinstalling", async () => {
    const project = writeProject();
    writePackages(project);
    const run = startPackages(project, { PATH: emptyFolder() });
    expect(await run.ended()).toEqual({ code: 0, signal: null });
    expect(existsSync(join(project, "node_modules", ".patina-setup.json"))).toBe(true);
  });

  test("an installation with a missing package is reinstalled", async () => {
    const project = writeProject();
    writePackages(project);
    rmSync(join(project, "node_modules", "a"), { recursive: true });
    const npm = `echo "npm $1" > ${join(folder, "npm.log")}; exit 0`;
    const run = startPackages(project, { PATH: fakeTools({ npm }) });
    expect(await run.ended()).toEqual({ code: 0, signal: null });
    expect(readFileSync(join(folder, "npm.log"), "utf8")).toBe("npm ci\n");
  });

  test("packages that were installed on another architecture are reinstalled", async () => {
    const project = writeProject();
    writePackages(project);
    await startPackages(project, { PATH: emptyFolder() }).ended();
    const other = process.arch === "x64" ? "arm64" : "x64";
    mkdirSync(join(project, "node_modules", `node-linux-${other}`));
    const run = startPackages(project, { PATH: emptyFolder() });
    await run.ended();
    expect(run.output()).toContain("npm is missing");
  });

  test("a changed lock file triggers a reinstall", async () => {
    const project = writeProject();
    writePackages(project);
    await startPackages(project, { PATH: emptyFolder() }).ended();
    writeFileSync(join(project, "package-lock.json"), lockText("2.0.0"));
    const run = startPackages(project, { PATH: emptyFolder() });
    await run.ended();
    expect(run.output()).toContain("npm is missing");
  });
});

describe("the launcher", () => {
  test("exits with the exit code of its child", async () => {
    const run = startForeground("process.exit(7)");
    expect(await run.ended()).toEqual({ code: 7, signal: null });
  });

  test("terminates with the signal that terminated its child", async () => {
    const run = startForeground(`process.kill(process.pid, "SIGTERM")`);
    expect(await run.ended()).toEqual({ code: null, signal: "SIGTERM" });
  });

  test.each(["SIGTERM", "SIGINT", "SIGHUP", "SIGUSR2"] as const)(
    "forwards %s to its child",
    async (name) => {
      const run = startForeground(
        `process.on("${name}", () => process.exit(9)); setInterval(() => {}, 1e6); console.log("ready")`,
      );
      await run.until("ready");
      run.child.kill(name);
      expect(await run.ended()).toEqual({ code: 9, signal: null });
    },
  );

  test("passes systemd's sockets to the entry point with a matching LISTEN_PID and WATCHDOG_PID", async () => {
    const entry = `
      const isMine = [process.env.LISTEN_PID, process.env.WATCHDOG_PID].every((pid) => pid === String(process.pid));
      console.log(isMine, require("fs").readFileSync(3, "utf8"));`;
    const script = `
      import { startEntry } from ${JSON.stringify(join(setupFolder, "launch.js"))};
      const env = { ...process.env, LISTEN_PID: String(process.pid), LISTEN_FDS: "1" };
      env.WATCHDOG_PID = env.LISTEN_PID;
      await startEntry(process.execPath, ["-e", ${JSON.stringify(entry)}], env);`;
    writeFileSync(join(folder, "socket"), "what systemd passed");
    const run = startShell(`exec ${nodePath()} -e '${script.replaceAll("'", "'\\''")}' 3<socket`);
    await run.ended();
    expect(run.output()).toBe("true what systemd passed\n");
  });

  test("replaces itself with the command, so that no launcher stays resident", async () => {
    const report = "console.log(process.pid, process.argv[1].split('/').at(-1))";
    const run = startPatina(["--version"], {
      XDG_CACHE_HOME: dirname(cacheFolder()),
      NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(report).replaceAll("'", "%27")}`,
    });
    expect(await run.ended()).toEqual({ code: 0, signal: null });
    expect(run.output()).toContain(`${run.child.pid} cli.ts\n`);
  });

  test("rejects a Node that is older than `engines` in one sentence", async () => {
    const { engines } = JSON.parse(readFileSync(join(rootFolder, "package.json"), "utf8"));
    const least = Number(engines.node.replace(">=", ""));
    const downgrade = `Object.defineProperty(process.versions, "node", { value: "${least - 1}.9.0" })`;
    const run = startPatina(["--version"], {
      NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(downgrade)}`,
    });
    expect(await run.ended()).toEqual({ code: 3, signal: null });
    expect(run.output()).toBe(
      `patina setup: Patina needs Node ${least} or newer, but this is ${least - 1}.9.0.\n`,
    );
  });

  test.each([
    ["26.10.0", true],
    ["26.9.9", false],
    ["27.0.0-nightly", true],
    ["20.20.2", false],
  ])("Node %s is new enough: %s", (version, isEnough) => {
    expect(isVersionAtLeast(version, "26.10.0")).toBe(isEnough);
  });
});

/** Returns the path of a cr-sqlite library that stands in for one that the user built. */
function givenLibrary(): string {
  const given = join(folder, "mine.so");
  symlinkSync(crsqlitePath(), given);
  return given;
}

interface Run {
  child: ChildProcess;
  output(): string;
  until(text: string): Promise<void>;
  ended(): Promise<{ code: number | null; signal: NodeJS.Signals | null }>;
}

type Variables = Record<string, string | undefined>;

function start(file: string, args: string[], variables: Variables = {}): Run {
  const env = {
    ...process.env,
    XDG_CACHE_HOME: folder,
    PATINA_CRSQLITE: undefined,
    PATINA_SQL_DEADLINE: undefined,
    ...variables,
  };
  const child = spawn(file, args, { cwd: folder, env, stdio: ["ignore", "pipe", "pipe"] });
  children.push(child);
  let output = "";
  for (const stream of [child.stdout, child.stderr]) {
    stream.setEncoding("utf8").on("data", (text: string) => (output += text));
  }
  const closed = once(child, "close");
  return {
    child,
    output: () => output,
    until: (text) => untilTrue(() => output.includes(text), POLL_PACE),
    ended: async () => {
      const [code, signal] = (await closed) as [number | null, NodeJS.Signals | null];
      return { code, signal };
    },
  };
}

function startNode(args: string[], variables?: Variables): Run {
  return start(nodePath(), ["--input-type=module", ...args], variables);
}

function startShell(script: string): Run {
  return start("/bin/sh", ["-c", script]);
}

function startPatina(args: string[], variables: Variables): Run {
  return start(nodePath(), [join(rootFolder, "bin", "patina"), ...args], variables);
}

/** Starts a process that runs the whole setup and prints the path of the extension. */
function startSetup(variables: Variables): Run {
  const module = JSON.stringify(join(setupFolder, "setup.js"));
  const script = `console.log((await (await import(${module})).ensureSetup()).crsqlite)`;
  return startNode(["-e", script], variables);
}

function startPackages(root: string, variables: Variables): Run {
  const module = JSON.stringify(join(setupFolder, "packages.js"));
  const options = JSON.stringify({ root, isDev: false });
  const script = `await (await import(${module})).ensurePackages(${options})`;
  return startNode(["-e", script], variables);
}

/** Starts a build that writes half of the library and then waits for the file `go`. */
function startBuild(name: string): Run {
  const script = `
    import { existsSync, writeFileSync } from "node:fs";
    import { ensureBuilt } from ${JSON.stringify(join(setupFolder, "crsqlite.js"))};
    await ensureBuilt(${JSON.stringify(libraryPath())}, async (aside) => {
      writeFileSync(aside, "built by");
      console.log("building");
      while (!existsSync(${JSON.stringify(join(folder, "go"))})) {
        await new Promise((wake) => setTimeout(wake, 10));
      }
      writeFileSync(aside, "built by ${name}");
    });`;
  return startNode(["-e", script]);
}

function startForeground(childScript: string): Run {
  const script = `
    import { exitAs, runForeground } from ${JSON.stringify(join(setupFolder, "child.js"))};
    exitAs(await runForeground(process.execPath, ["-e", ${JSON.stringify(childScript)}]));`;
  return startNode(["-e", script]);
}

function writeLibrary(text: string) {
  return async (aside: string) => writeFileSync(aside, text);
}

async function neverBuild(): Promise<void> {
  throw new Error("unexpected build");
}

function neverWait(): void {
  throw new Error("unexpected wait for the lock");
}

function libraryPath(): string {
  return join(folder, "cache", "crsqlite.so");
}

function namesInCache(): string[] {
  return readdirSync(dirname(libraryPath())).toSorted();
}

function lockPath(): string {
  return join(folder, "test.lock");
}

function writeLock(owner: { pid: number; startTime: string }): void {
  writeFileSync(lockPath(), JSON.stringify({ ...owner, host: hostname() }));
}

function emptyFolder(): string {
  const path = join(folder, "empty");
  mkdirSync(path, { recursive: true });
  return path;
}

/** Creates a directory for PATH that contains only these shell scripts. */
function fakeTools(scriptByName: Record<string, string>): string {
  const path = join(folder, "tools");
  mkdirSync(path);
  for (const [name, script] of Object.entries(scriptByName)) {
    writeFileSync(join(path, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  }
  return path;
}

function lockText(version: string): string {
  return JSON.stringify({ packages: { "": {}, "node_modules/a": { version } } });
}

/** Creates a project with one dependency that is not installed. */
function writeProject(): string {
  const project = join(folder, "project");
  mkdirSync(join(project, "node_modules"), { recursive: true });
  writeFileSync(join(project, "package-lock.json"), lockText("1.0.0"));
  return project;
}

/** Simulates npm installing the dependency: writes the package, then npm's hidden lock file. */
function writePackages(project: string): void {
  mkdirSync(join(project, "node_modules", "a"));
  writeFileSync(join(project, "node_modules", "a", "package.json"), `{ "version": "1.0.0" }`);
  writeFileSync(join(project, "node_modules", ".package-lock.json"), lockText("1.0.0"));
}

function nodePath(): string {
  return pinnedNodePath() ?? process.execPath;
}

function isRunning(pid: number): boolean {
  try {
    // Check the state in /proc, because signal 0 also succeeds for a zombie.
    const stat = readFileSync(`/proc/${pid}/stat`, "latin1");
    return !stat.slice(stat.lastIndexOf(")")).startsWith(") Z");
  } catch {
    return false;
  }
}

const POLL_PACE = { pauseMs: 10 };
