/**
 * `npm run test:arm64 [-- hosts|units [VITEST ARGUMENTS]]`: builds the native components for arm64,
 * and runs the end-to-end tests in this directory and the unit tests under qemu.
 */
import { ensureArm64Emulation } from "#scripts/packing/arm64-emulation.js";
import { runForeground } from "#scripts/setup/child.js";
import { EXIT_SETUP_FAILED, EXIT_USAGE, SetupError, printFailure } from "#scripts/setup/report.js";

/** Timeout of a unit test. Emulated code is about ten times slower. */
const UNIT_TEST_MS_MAX = 1_200_000;
const VITEST = ["node_modules/.bin/vitest", "run", "--configLoader=native"];

const [selected, ...args] = process.argv.slice(2);
if (selected !== undefined && selected !== "hosts" && selected !== "units") {
  process.stderr.write("usage: npm run test:arm64 -- [hosts|units [VITEST ARGUMENTS]]\n");
  process.exit(EXIT_USAGE);
}
try {
  const emulate = await ensureArm64Emulation();
  await prepare(emulate, ["bin/patina", "--version"]);
  const results = [
    selected === "units" || (await testHosts(emulate)),
    selected === "hosts" || (await testUnits(emulate)),
  ];
  process.exitCode = results.includes(false) ? 1 : 0;
} catch (error) {
  if (!(error instanceof SetupError)) throw error;
  printFailure(error);
  process.exitCode = EXIT_SETUP_FAILED;
}

/** Runs Vitest on x86-64, so that the clients and one host of the cluster are not emulated. */
async function testHosts(emulate: string): Promise<boolean> {
  await prepare(process.execPath, ["tests/support/install-peers.ts", "quic-go"]);
  const env = { ...process.env, PATINA_TEST_ARM64: emulate };
  const command = [...VITEST, "--project=system", "tests/emulated/arm64/", ...args];
  return (await runForeground(process.execPath, command, { env })).code === 0;
}

/** Omits the simulations, which would take longer than all other tests and use no native code. */
async function testUnits(emulate: string): Promise<boolean> {
  const files = ["--project=cores", "--exclude=**/*.sim.test.ts"];
  const command = ["node", ...VITEST, ...files, `--testTimeout=${UNIT_TEST_MS_MAX}`, ...args];
  return (await runForeground(emulate, command)).code === 0;
}

async function prepare(program: string, programArgs: readonly string[]): Promise<void> {
  if ((await runForeground(program, programArgs)).code === 0) return;
  throw new SetupError(`${programArgs.join(" ")} failed (output above).`);
}
