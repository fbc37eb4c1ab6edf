// @ts-check
/**
 * Prints the summary of `.ci/run`, and exits with 1 if anything failed: `node ci-summary.js DIRECTORY`.
 *
 * Each line of the directory's file `steps` has a step's name, its exit code, its elapsed, user and system
 * seconds, and for tests the name of Vitest's JSON report.
 */
import { readFileSync } from "node:fs";
import { join, relative } from "node:path";

/** @typedef {{ status: string, fullName: string, failureMessages: string[] }} TestResult */
/**
 * @typedef {object} FileResult
 * @property {string} name
 * @property {string} message
 * @property {number} startTime
 * @property {number} endTime
 * @property {TestResult[]} assertionResults
 */

const SLOWEST_FILES = 20;
/** The log is long, so its end repeats the start of the first failures. */
const FAILURE_LINES_MAX = 60;
const FAILURE_CHARACTERS_MAX = 600;

const directory = process.argv[2] ?? ".";
const steps = readFileSync(join(directory, "steps"), "utf8").trim().split("\n").map(readStep);
const slowest = steps.flatMap(({ durations }) => durations);
slowest.sort((one, other) => other.seconds - one.seconds);
const failures = steps.flatMap((step) => step.failures);
const lines = [
  "== summary",
  ...slowest
    .slice(0, SLOWEST_FILES)
    .map(({ seconds, label }) => `${seconds.toFixed(0).padStart(5)} s  ${label}`),
  ...failures.flatMap((text) => `FAILED ${text}`.split("\n")).slice(0, FAILURE_LINES_MAX),
  ...steps.map(({ timing }) => timing),
  `${steps.reduce((sum, { passed }) => sum + passed, 0)} passed, ${failures.length} failed`,
];
process.stdout.write(`${lines.join("\n")}\n`);
process.exitCode = failures.length === 0 ? 0 : 1;

/** @param {string} line */
function readStep(line) {
  const [name, code, elapsed, user, system, report] = line.split(" ");
  const text = report ? readFileSync(join(directory, report), "utf8") : "";
  /** @type {FileResult[]} */
  const files = text === "" ? [] : JSON.parse(text).testResults;
  const tests = files.flatMap((file) => file.assertionResults);
  const passed = tests.filter(({ status }) => status === "passed").length;
  const found = files.flatMap(describeFailures);
  // An error outside of any test shows only in the exit code.
  if (found.length === 0 && code !== "0") found.push(`${name} exited with code ${code}`);
  if (found.length === 0 && report && passed === 0) found.push(`${name} ran no tests`);
  return {
    passed,
    failures: found,
    timing: `${name}: exit code ${code} after ${elapsed} s, ${Number(user) + Number(system)} s of CPU time`,
    durations: files.map((file) => ({
      seconds: (file.endTime - file.startTime) / 1_000,
      label: `${relative(".", file.name)} (${name})`,
    })),
  };
}

/** @param {FileResult} file */
function describeFailures({ name, message, assertionResults }) {
  const texts = assertionResults
    .filter(({ status }) => status === "failed")
    .map(({ fullName, failureMessages }) => [fullName, ...failureMessages].join("\n"));
  if (message) texts.push(message);
  return texts.map((text) => `${relative(".", name)}: ${text.slice(0, FAILURE_CHARACTERS_MAX)}`);
}
