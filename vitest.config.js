// @ts-check
import { availableParallelism, totalmem } from "node:os";
import { configDefaults, defineConfig } from "vitest/config";
import { selectProjects } from "./scripts/dev/test-suites.js";
import { compileCacheFolder } from "./scripts/setup/paths.js";
import { pathWithPeers } from "./tests/support/peer-catalog.ts";
import { IS_FULL } from "./tests/support/rounds.ts";

const SYSTEM = "{cli,scripts,proxy,replica,watchdog,routing,tests,bench}/**/*.e2e.test.ts";
/** The end-to-end tests of the main job, which `npm test` runs with the unit tests and simulations. */
const MAIN = ["tests/hosts/main/*.e2e.test.ts", "replica/driver/quic/quic-loss.e2e.test.ts"];
/**
 * End-to-end tests that run one component in the test process and clean up, so they can share a
 * process.
 */
const PARTS = [
  "{cli,scripts,proxy,replica,tests/fuzz,watchdog/driver}/**/!(aborts|quic-hostile).e2e.test.ts",
];
/**
 * Tests that start many data planes. Each reserves about 70 MiB of address space until it is collected, and one
 * with a cache keeps 340 MiB. A process that had run them all could not start another, because Linux would
 * not grant a copy of its mappings.
 */
const PLANES = ["{proxy/{data-plane,filters,tcp},tests/fuzz/tenants}/**/*.e2e.test.ts"];
/**
 * Cluster tests that drive child processes. They change nothing in the test process except its
 * umask.
 */
const CLUSTERS = [
  "tests/{hosts/{cluster,commands,recovery,restricted},peers/{corrosion,http2},releases}/!(change-counts).e2e.test.ts",
];
/** TLS and socket tests, which run a second time on Node's sockets instead of the addon. */
const TLS = [
  "proxy/tls/tls.e2e.test.ts",
  "proxy/filters/client-certificates/client-certificates.e2e.test.ts",
  "proxy/sockets/first-bytes.e2e.test.ts",
  "proxy/sockets/keepalive.e2e.test.ts",
  "proxy/listeners/gateway.e2e.test.ts",
  "proxy/http1/half-close.e2e.test.ts",
  "proxy/tcp/server-names.e2e.test.ts",
  "tests/hosts/traffic/https.e2e.test.ts",
];
/** Tests that call `vi.mock` or spy on a module's export, which needs Vite's module runner. */
const MOCKING = [
  "cli/commands/apps/check-ingresses.test.ts",
  "cli/commands/definitions/ignored-arguments.test.ts",
  "proxy/filters/auth/password-match.test.ts",
  "proxy/process/warm-up/warm-start.test.ts",
  "replica/driver/quic/quic-revoked.e2e.test.ts",
  "tests/repository/service-declarations.e2e.test.ts",
  "watchdog/log/write-lines.test.ts",
];
/** These need outside programs, so only `npm run test:interop` runs them. */
const INTEROP = "tests/peers/interop/**/*.test.ts";
const NETWORK = "**/*.network.test.ts";
const SETUP = ["./tests/support/seeded-properties.ts", "./tests/support/default-umask.ts"];
const PARTS_SETUP = [...SETUP, "./tests/support/running-engines.ts"];
const CLUSTER_SETUP = ["./tests/support/print-host-logs.ts"];
const INTEROP_PROJECT = {
  extends: /** @type {const} */ (true),
  test: {
    name: "interop",
    include: [INTEROP],
    globalSetup: "./tests/peers/interop/global-setup.ts",
  },
};
/** Memory for one worker and the cluster that its test may start. */
const WORKER_BYTES = 3 * 2 ** 30;

// The compile cache halves the load time of threads and processes that tests start. The npm
// scripts also set it.
process.env["NODE_COMPILE_CACHE"] ??= compileCacheFolder();
// A view that outlives its shared buffer must fail a test. See proxy/sockets/poison.ts.
process.env["PATINA_POISON_BUFFERS"] ??= "1";
process.env["PATH"] = pathWithPeers(process.env["PATH"]);

/**
 * Test files are classified by suffix: `.test.ts` (pure and fast), `.sim.test.ts` (virtual time)
 * and `.e2e.test.ts` (sockets, files and processes).
 *
 * Starting a process takes longer than running most test files, so files share processes. Only
 * `PLANES` and the `.e2e` files that are in none of the lists above get a process each.
 * @type {({ extends: true, test: import("vitest/node").ProjectConfig } & import("./scripts/dev/test-suites.js").Project)[]}
 */
const PROJECTS = [
  {
    extends: true,
    test: {
      name: "cores",
      setupFiles: SETUP,
      include: ["{cli,scripts,proxy,replica,watchdog,routing,tests,bench}/**/*.test.ts"],
      exclude: [...configDefaults.exclude, SYSTEM, INTEROP, NETWORK, ...MOCKING],
      isolate: false,
    },
  },
  {
    extends: true,
    test: { name: "mocking", include: MOCKING, experimental: { viteModuleRunner: true } },
  },
  {
    extends: true,
    test: {
      name: "main",
      include: MAIN,
      setupFiles: CLUSTER_SETUP,
      // A checkout runs the sources, so these tests cover them even when the others use a bundle.
      env: { PATINA_TEST_BUNDLE: "off" },
    },
  },
  {
    extends: true,
    test: {
      name: "parts",
      include: PARTS,
      exclude: [...configDefaults.exclude, ...MAIN, ...PLANES, ...MOCKING],
      isolate: false,
      setupFiles: PARTS_SETUP,
    },
  },
  { extends: true, test: { name: "planes", include: PLANES, setupFiles: PARTS_SETUP } },
  {
    extends: true,
    test: {
      name: "node-sockets",
      include: TLS,
      isolate: false,
      env: { PATINA_SOCKETS_ADDON: "off" },
    },
  },
  {
    extends: true,
    test: { name: "clusters", include: CLUSTERS, setupFiles: CLUSTER_SETUP, isolate: false },
  },
  {
    extends: true,
    test: {
      name: "system",
      include: [SYSTEM],
      setupFiles: CLUSTER_SETUP,
      exclude: [...configDefaults.exclude, ...MAIN, ...PARTS, ...CLUSTERS, ...MOCKING],
    },
  },
  ...(process.env["PATINA_TEST_INTEROP"] === "1" ? [INTEROP_PROJECT] : []),
];

export default defineConfig({
  test: {
    pool: "forks",
    // Node imports the code itself, as in production. That uses its compile cache, and avoids the
    // accessor that Vite puts in front of every imported name.
    experimental: { viteModuleRunner: false, nodeLoader: false },
    maxWorkers: countWorkers(),
    // A test runs ten or more times as many rounds in `npm run test:full`.
    testTimeout: IS_FULL ? 900_000 : 180_000,
    hookTimeout: 180_000,
    reporters: ["default"],
    // CI's summary shows a failure's message without its diff, so the message must contain the values.
    chaiConfig: { truncateThreshold: 400 },
    tags: [
      {
        name: "peers",
        description: "Needs a third-party program. See tests/support/peer-tests.ts.",
      },
    ],
    coverage: {
      provider: "v8",
      reporter: ["text-summary", "html"],
      // Without this list, files that no test loads would be missing from the report.
      include: ["{cli,scripts,proxy,replica,routing,watchdog}/**/*.{ts,js}"],
      exclude: ["**/{testing,fixtures}/**", "**/*{fixture,conformance,.test,.d}.ts"],
    },
    projects: selectProjects(PROJECTS, {
      suite: process.env["PATINA_TEST_SUITE"],
      args: process.argv.slice(2),
    }),
  },
});

/** Returns one worker per core, as far as the memory of the computer or its container allows. */
function countWorkers() {
  const bytes = Math.min(totalmem(), process.constrainedMemory() || Infinity);
  return Math.max(1, Math.min(availableParallelism(), Math.floor(bytes / WORKER_BYTES)));
}
