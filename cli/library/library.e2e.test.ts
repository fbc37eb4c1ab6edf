/**
 * Tests the library as an application uses it: as plain JavaScript, on the `node` found in PATH,
 * which may be older than Patina's pinned version.
 */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { stripTypeScriptTypes } from "node:module";
import { createServer, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { until } from "#tests/support/request-fixture.ts";
import { ROOT } from "#tests/support/source-tree.ts";
import { createEdge, createReplica, PatinaExitError } from "./library.ts";

const folder = mkdtempSync(join(tmpdir(), "patina-library-"));

beforeAll(() => {
  installPackage(join(folder, "node_modules", "patina"));
});

afterAll(() => {
  rmSync(folder, { recursive: true, force: true });
});

test("the documented example starts an edge and a replica, proxies a request and stops both", async () => {
  const example = readFileSync(join(ROOT, "docs/examples/embed.mjs"), "utf8");
  expect(readFileSync(join(ROOT, "docs/guides/library.md"), "utf8")).toContain(example);
  writeFileSync(join(folder, "embed.mjs"), example);
  const program = run("embed.mjs");
  expect(await program.ending).toEqual({ code: 0, signal: null, stdout: "hello\n", stderr: "" });
  expect(processesIn(program.temporary)).toEqual([]);
  expect(readdirSync(program.temporary)).toEqual([]);
});

test("all of Patina's processes exit when the parent program is killed", async () => {
  writeFileSync(join(folder, "killed.mjs"), KILLED);
  const program = run("killed.mjs");
  await once(program.child.stdout!, "data");
  // Expect the launcher, the supervisor and the replica, which all have a config path in their
  // arguments.
  expect(processesIn(program.temporary).length).toBeGreaterThanOrEqual(3);
  program.child.kill("SIGKILL");
  expect(await program.ending).toMatchObject({ signal: "SIGKILL", stdout: "true\n", stderr: "" });
  await until("the processes exit", () => processesIn(program.temporary).length === 0);
  expect(readdirSync(program.temporary)).toEqual([]);
});

test("an unexpected exit rejects with PatinaExitError and leaves no processes behind", async () => {
  const own = join(folder, "lost");
  let isKilled = false;
  const onLog = (): void => {
    // Kill the launcher, which is the oldest process, once the supervisor has logged its first
    // line.
    if (!isKilled) process.kill(Number(processesIn(own)[0]), "SIGKILL");
    isKilled = true;
  };
  const error = await failureOf(createReplica({ folder: own, onLog }));
  expect(error).toMatchObject({ code: "signal", exitCode: null });
  expect(processesIn(own)).toEqual([]);
});

test("a replica that logs only errors reports its gossip and metrics addresses", async () => {
  const config = { gossip: { plaintext: true }, log: { level: "error" } };
  await using replica = await createReplica({ config });
  const headers = { authorization: `Bearer ${replica.token}` };
  const status = await (await fetch(`${replica.api}/v1/status`, { headers })).json();
  expect(status).toMatchObject({ gossip: replica.gossip });
  expect(await (await fetch(`${replica.metrics}/metrics`)).text()).toContain("patina_");
});

test("an invalid config rejects with an error that lists each bad key and its allowed values", async () => {
  const config = { gossip: { preset: "lann" }, proxy: { threads: "many" } };
  const error = await failureOf(createEdge({ config }));
  expect(error).toMatchObject({ code: "config", exitCode: 2 });
  expect(error.message.split("\n")).toEqual([
    'gossip.preset: found "lann"; allowed: "wan", "lan", "corrosion"',
    expect.stringMatching(/^proxy\.threads: found "many"; allowed: /),
  ]);
});

test("a port conflict rejects with an error that names the port and suggests a fix", async () => {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  onTestFinished(() => void server.close());
  const http = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const events: string[] = [];
  const start = createEdge({
    config: { proxy: { http } },
    onLog: ({ event }) => events.push(event),
  });
  const error = await failureOf(start);
  expect(error).toMatchObject({ code: "portInUse", exitCode: 4 });
  expect(error.message).toMatch(`cannot listen on ${http} (http): the port is in use; choose`);
  expect(events).toEqual(["listen-failed"]);
});

test("a process that throws while it loads rejects with the exception after five restarts", async () => {
  const env = preloading(
    `if (process.argv[1]?.endsWith("edge-main.ts")) throw new Error("broken build");`,
  );
  await expect(createReplica({ env })).rejects.toMatchObject({
    code: "crashLoop",
    message: expect.stringMatching(/exited 5 times during startup:\nError: broken build/),
  });
});

test("a process that keeps exiting after it is ready, but before its replica starts, rejects with the cause", async () => {
  const env = preloading(`
    if (process.argv[1]?.endsWith("edge-main.ts")) {
      require("node:fs").writeSync(3, "r\\n");
      console.error(JSON.stringify({ level: "error", event: "edge-failed", msg: "no replica" }));
      setTimeout(() => process.exit(1), 50);
      // The real entry point must not run.
      require("node:module").runMain = () => {};
    }`);
  const events: string[] = [];
  const starting = createEdge({ env, onLog: ({ event }) => events.push(event) });
  await expect(starting).rejects.toMatchObject({
    code: "crashLoop",
    message: expect.stringContaining("no replica"),
  });
  expect(events).toContain("edge-ready");
});

test("aborting startup stops the processes and rejects with the abort reason", async () => {
  const own = join(folder, "given-up");
  const giveUp = new AbortController();
  const start = createEdge({ folder: own, signal: giveUp.signal });
  giveUp.abort(new Error("changed my mind"));
  await expect(start).rejects.toThrow("changed my mind");
  expect(processesIn(own)).toEqual([]);
  expect(readdirSync(own)).toEqual(["library.toml"]);
});

test("a directory keeps its node name after the hostname has changed", async () => {
  const own = join(folder, "renamed");
  const file = join(own, "library.toml");
  const writeConfig = async (): Promise<string> => {
    const giveUp = new AbortController();
    const start = createReplica({ folder: own, signal: giveUp.signal });
    giveUp.abort(new Error("only the config is needed"));
    await expect(start).rejects.toThrow("only the config is needed");
    return readFileSync(file, "utf8");
  };
  writeFileSync(file, (await writeConfig()).replace(/^node = ".*-/m, 'node = "former-'));
  expect(await writeConfig()).toMatch(/^node = "former-[0-9a-f]{12}"$/m);
});

async function failureOf(start: Promise<unknown>): Promise<PatinaExitError> {
  const error: unknown = await start.then(
    () => null,
    (thrown: unknown) => thrown,
  );
  expect(error).toBeInstanceOf(PatinaExitError);
  return error as PatinaExitError;
}

/** Runs a script from `folder` with its own TMPDIR. */
function run(name: string): {
  readonly child: ChildProcess;
  readonly temporary: string;
  readonly ending: Promise<Record<"code" | "signal" | "stdout" | "stderr", unknown>>;
} {
  const temporary = join(folder, `${name}-files`);
  mkdirSync(temporary);
  const child = spawn("node", [join(folder, name)], {
    stdio: ["ignore", "pipe", "pipe"],
    env: { ...process.env, TMPDIR: temporary },
  });
  onTestFinished(() => void child.kill("SIGKILL"));
  const output = { stdout: "", stderr: "" };
  child.stdout.on("data", (bytes: Buffer) => (output.stdout += bytes.toString()));
  child.stderr.on("data", (bytes: Buffer) => (output.stderr += bytes.toString()));
  const ending = once(child, "close").then(([code, signal]) => ({ code, signal, ...output }));
  return { child, temporary, ending };
}

/** Returns the PIDs of processes whose command line mentions a file under `path`. */
function processesIn(path: string): string[] {
  return readdirSync("/proc").filter((pid) => {
    if (!/^\d+$/.test(pid)) return false;
    try {
      return readFileSync(`/proc/${pid}/cmdline`, "utf8").includes(`${path}/`);
    } catch (error) {
      // The process exited after the directory was listed.
      if (error instanceof Error) return false;
      throw error;
    }
  });
}

/** Installs the library as plain JavaScript, with a link to the rest of the checkout. */
function installPackage(target: string): void {
  for (const path of LIBRARY) {
    const file = join(target, path.replace(/\.ts$/, ".js"));
    mkdirSync(dirname(file), { recursive: true });
    const text = stripTypeScriptTypes(readFileSync(join(ROOT, path), "utf8"));
    writeFileSync(file, text.replaceAll(/(?<=from ".*)\.ts(?=")/g, ".js"));
  }
  symlinkSync(
    join(ROOT, "cli/library/library-process.js"),
    join(target, "cli/library/library-process.js"),
  );
  symlinkSync(join(ROOT, "node_modules"), join(target, "node_modules"));
  const description = { name: "patina", type: "module", exports: "./cli/library/library.js" };
  const imports = { "#watchdog/*": "./watchdog/*" };
  writeFileSync(join(target, "package.json"), JSON.stringify({ ...description, imports }));
}

const LIBRARY = [
  "cli/library/library.ts",
  "cli/library/library-config.ts",
  "cli/library/log-follower.ts",
  "watchdog/supervisor/exit-codes.ts",
];
/** A program that prints `true` once its replica responds, and then keeps running. */
const KILLED = `
import { createReplica } from "patina";
const replica = await createReplica();
const headers = { authorization: "Bearer " + replica.token };
console.log((await fetch(replica.api + "/v1/status", { headers })).ok);
`;

/** Returns the environment that makes each of Patina's processes run a script first. */
function preloading(script: string): Record<string, string> {
  const file = join(mkdtempSync(join(folder, "preload-")), "preload.cjs");
  writeFileSync(file, script);
  return { NODE_OPTIONS: `--require=${file}` };
}
