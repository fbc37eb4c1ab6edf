// @ts-check
/**
 * `patina dev`: commands for developing Patina. They and all the tools they start run on the pinned
 * Node version.
 *
 *     patina dev test [vitest arguments]          the quick tests, or the files named in the arguments
 *     patina dev test:e2e [vitest arguments]      the other end-to-end tests
 *     patina dev test:full [vitest arguments]     all tests, with all seeds and rounds
 *     patina dev test:peers [vitest arguments]    the tests that need third-party programs
 *     patina dev test:network [vitest arguments]  network faults between namespaces (needs root)
 *     patina dev test:arm64 [arguments]           arm64 builds under qemu (tests/emulated/arm64/)
 *     patina dev test:qemu [vitest arguments]     the Debian package and the chart in a guest (tests/emulated/qemu/)
 *     patina dev test:interop [vitest arguments]  real HTTP/2 and gRPC peers (tests/peers/interop/)
 *     patina dev test:operator [arguments]        seeds of the operator test (tests/hosts/operator/)
 *     patina dev test:sanitized [arguments]       the addons' tests, with ASan and UBSan
 *     patina dev install:peers [NAMES]            installs the programs that peer tests need
 *     patina dev bundle DIRECTORY                 builds the code for PATINA_TEST_BUNDLE
 *     patina dev test-release DIRECTORY           builds the packages for PATINA_TEST_RELEASE
 *     patina dev coverage [vitest arguments]      the tests, with a coverage report
 *     patina dev docs [vitepress arguments]       previews the manual's site (docs-website/)
 *     patina dev docs:build                       builds the site, and checks its links
 *     patina dev format [paths]                   reformats all files, or the given ones
 *     patina dev lint                             formatter, linter and type checker
 *     patina dev check                            lint, tidiness tests, unit tests and simulation
 *     patina dev bench NAME [arguments]           one benchmark from bench/
 *     patina dev sim [arguments]                  the cluster simulation (tests/sim/sim.ts)
 *     patina dev fuzz NAME [arguments]            a parser fuzzer (tests/fuzz/fuzz.ts)
 */
import { globSync, readFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { exitAs, runForeground } from "../setup/child.js";
import { ensurePackages } from "../setup/packages.js";
import { rootFolder } from "../setup/paths.js";
import { buildTestBundle } from "./test-bundle.js";

/** @type {[name: string, tool: string, args: string[]][]} */
const LINTS = [
  ["format", "oxfmt", ["--check"]],
  ["lint", "oxlint", ["--type-aware", "--deny-warnings"]],
  ["types", "typescript", ["--noEmit"]],
  ["browser types", "typescript", ["--project", "proxy/control/monitoring/dashboard/web"]],
];
/** The Vitest projects of `npm test`. `npm run test:e2e` runs all others. */
const QUICK_PROJECTS = ["cores", "mocking", "main"];
/** Selects the unit tests and simulations. */
const UNIT_PROJECTS = ["--project=cores", "--project=mocking"];
/** The third-party programs of `npm run test:qemu`. */
const QEMU_PEERS = [
  "curl",
  "debootstrap",
  "etcd",
  "gateway-api",
  "kubernetes-helm",
  "kubernetes-server",
  "lintian",
  "network-tools",
  "qemu",
  "quic-go",
];
/** The tests of `npm run test:sanitized`. HTTP/3 tests that need a browser are omitted. */
const ADDON_TESTS = [
  "proxy/sockets/",
  "proxy/tls/",
  "proxy/http3/",
  "replica/driver/quic/",
  "tests/peers/http3/connections",
  "tests/peers/http3/datagrams",
  "tests/peers/http3/requests",
  "tests/peers/http3/unread-responses",
];
/** Makes Node load vitest's config directly. By default, Vite would bundle it first. */
const VITEST_LOADER = ["--configLoader=native"];
/**
 * Heap limits of the simulator, in MiB. A fleet of 1,000 replicas needs a few GiB, and with the default
 * young generation it would spend much of its time copying messages that are in flight.
 */
const SIM_HEAP = ["--max-old-space-size=7000", "--max-semi-space-size=128"];
/** @type {typeof LINTS} */
const CHECKS = [
  ...LINTS,
  ["tidiness, unit tests and simulation", "vitest", ["run", ...VITEST_LOADER, ...UNIT_PROJECTS]],
];

process.chdir(rootFolder);
const [command, ...args] = process.argv.slice(2);

if (command === "test" || command === "test:e2e") {
  // A named file or project runs whichever suite it belongs to.
  const isSelected = args.some((arg) => !arg.startsWith("-") || arg.startsWith("--project"));
  const projects = QUICK_PROJECTS.map((name) => (command === "test" ? name : `!${name}`));
  await runTests([...(isSelected ? [] : projects.map((name) => `--project=${name}`)), ...args]);
} else if (command === "test:full") {
  process.env["PATINA_TEST_FULL"] = "1";
  await runTests(args);
} else if (command === "test:peers") {
  process.env["PATINA_TEST_PEERS"] = "1";
  const files = args.some((arg) => !arg.startsWith("-")) ? [] : findPeerTests();
  await runTests(["--tags-filter=peers", ...files, ...args]);
} else if (command === "test:sanitized") {
  const script = join("tests", "support", "run-sanitized.ts");
  process.env["PATINA_TEST_PEERS"] = "1";
  const files = args.some((arg) => !arg.startsWith("-")) ? [] : ADDON_TESTS;
  const vitest = [scriptOf("vitest"), "run", ...VITEST_LOADER, "--project=!node-sockets"];
  exitAs(await runForeground(process.execPath, [script, ...vitest, ...files, ...args]));
} else if (command === "install:peers") {
  const script = join("tests", "support", "install-peers.ts");
  exitAs(await runForeground(process.execPath, [script, ...args]));
} else if (command === "test:interop") {
  process.env["PATINA_TEST_INTEROP"] = "1";
  await runTests(["--project=interop", "--reporter=verbose", ...args]);
} else if (command === "test:qemu") {
  const install = [join("tests", "support", "install-peers.ts"), ...QEMU_PEERS];
  const installed = await runForeground(process.execPath, install);
  if (installed.code !== 0) exitAs(installed);
  process.env["PATINA_TEST_QEMU"] = "1";
  await runTests(["--project=system", "--reporter=verbose", "tests/emulated/qemu/", ...args]);
} else if (command === "bundle" && args[0] !== undefined) {
  await buildTestBundle(resolve(args[0]));
} else if (command === "test-release" && args[0] !== undefined) {
  const script = join("tests", "install", "build-release.ts");
  exitAs(await runForeground(process.execPath, [script, resolve(args[0])]));
} else if (command === "coverage") {
  await runTests([...args, "--coverage.enabled=true"]);
} else if (command === "docs" || command === "docs:build") {
  const site = join(rootFolder, "docs-website");
  await ensurePackages({ root: site, isDev: false });
  const script = join(site, "node_modules", ".bin", "vitepress");
  const action = command === "docs" ? "dev" : "build";
  exitAs(await runForeground(process.execPath, [script, action, site, ...args]));
} else if (command === "format") {
  exitAs(await runTool("oxfmt", args));
} else if (command === "lint" || command === "check") {
  process.exitCode = await check(command === "lint" ? LINTS : CHECKS);
} else if (command === "test:network") {
  exitAs(await runForeground(process.execPath, [join("tests", "network", "run.ts"), ...args]));
} else if (command === "test:arm64") {
  exitAs(
    await runForeground(process.execPath, [join("tests", "emulated", "arm64", "run.ts"), ...args]),
  );
} else if (command === "test:operator") {
  exitAs(
    await runForeground(process.execPath, [join("tests", "hosts", "operator", "run.ts"), ...args]),
  );
} else if (command === "bench") {
  exitAs(await runForeground(process.execPath, [join("bench", "bench.ts"), ...args]));
} else if (command === "sim") {
  const script = join("tests", "sim", "sim.ts");
  exitAs(await runForeground(process.execPath, [...SIM_HEAP, script, ...args]));
} else if (command === "fuzz") {
  process.env["PATINA_POISON_BUFFERS"] ??= "1";
  exitAs(await runForeground(process.execPath, [join("tests", "fuzz", "fuzz.ts"), ...args]));
} else {
  process.stderr.write(
    "usage: patina dev test [ARGS] | test:e2e [ARGS] | test:full [ARGS] | test:peers [ARGS] | test:interop [ARGS] | test:network [ARGS] | test:arm64 [ARGS] | test:qemu [ARGS] | test:operator [ARGS] | test:sanitized [ARGS] | install:peers [NAMES] | bundle DIRECTORY | test-release DIRECTORY | coverage [ARGS] | docs [ARGS] | docs:build | format [PATHS] | lint | check | bench NAME [ARGS] | sim [ARGS] | fuzz NAME [ARGS]\n",
  );
  process.exitCode = 2;
}

/**
 * Runs vitest in this process, because starting another one takes longer than a small test file.
 * @param {readonly string[]} vitestArgs
 */
async function runTests(vitestArgs) {
  process.argv.splice(
    2,
    Infinity,
    "run",
    ...VITEST_LOADER,
    ...projectOf(vitestArgs),
    ...vitestArgs,
  );
  await import(pathToFileURL(scriptOf("vitest")).href);
}

/** Returns the test files that call `needs`. Loading all the others would take a minute. */
function findPeerTests() {
  return globSync("{cli,scripts,proxy,replica,watchdog,routing,tests,bench}/**/*.test.ts").filter(
    (file) =>
      /import \{[^}]*\bneeds\b[^}]*\} from "[^"]*\/peer-tests\.ts"/.test(
        readFileSync(file, "utf8"),
      ),
  );
}

/**
 * Returns `--project` flags for the named test files, because every unused project adds startup
 * time.
 * @param {readonly string[]} vitestArgs
 */
function projectOf(vitestArgs) {
  const names = vitestArgs.filter((arg) => !arg.startsWith("-"));
  if (names.length === 0 || vitestArgs.some((arg) => arg.startsWith("--project"))) return [];
  if (names.every((name) => name.endsWith(".e2e.test.ts"))) return ["--project=!cores"];
  const isCores = names.every((name) => /(?<!\.e2e)\.test\.ts$/.test(name));
  return isCores ? UNIT_PROJECTS : [];
}

/**
 * Runs all checks, continuing after failures, and returns the exit code.
 * @param {typeof LINTS} checks
 */
async function check(checks) {
  /** @type {string[]} */
  const failed = [];
  for (const [name, tool, toolArgs] of checks) {
    process.stdout.write(`\n== ${name}\n`);
    const { code, signal } = await runTool(tool, toolArgs);
    if (signal !== null) return 1;
    if (code !== 0) failed.push(name);
  }
  process.stdout.write(
    failed.length === 0 ? "\nall checks passed\n" : `\nfailed: ${failed.join(", ")}\n`,
  );
  return failed.length === 0 ? 0 : 1;
}

/**
 * Runs an npm package's executable on the current Node.
 * @param {string} name
 * @param {readonly string[]} toolArgs
 */
function runTool(name, toolArgs) {
  return runForeground(process.execPath, [scriptOf(name), ...toolArgs]);
}

/**
 * Returns the path of an npm package's executable script.
 * @param {string} name
 */
function scriptOf(name) {
  const folder = join(rootFolder, "node_modules", name);
  const { bin } = JSON.parse(readFileSync(join(folder, "package.json"), "utf8"));
  return join(folder, typeof bin === "string" ? bin : (bin[name] ?? bin["tsc"]));
}
