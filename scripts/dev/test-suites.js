// @ts-check
/** Selects the Vitest projects and files of an npm script, which names its suite in PATINA_TEST_SUITE. */
import { globSync, readFileSync } from "node:fs";
import { parseCLI } from "vitest/node";

/** @typedef {{ test: { name: string, include: string[] } }} Project */

/** The projects of `npm test`. `npm run test:e2e` runs all others. */
const QUICK_PROJECTS = ["cores", "mocking", "main"];
/** The projects that contain the unit tests and simulations. */
const UNIT_PROJECTS = ["cores", "mocking"];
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

/**
 * Returns the projects to run. A file or project on the command line runs whichever suite it belongs to.
 * @template {Project} P
 * @param {P[]} projects
 * @param {{ suite: string | undefined, args: readonly string[] }} run `args` are Vitest's arguments.
 * @returns {P[]}
 */
export function selectProjects(projects, { suite, args }) {
  const { filter, options } = parseCLI(["vitest", ...args], { allowUnknownOptions: true });
  const hasProject = options.project !== undefined;
  if (filter.length > 0) return hasProject ? projects : withoutUnusedProjects(projects, filter);
  if (suite === "peers") return withOnlyFiles(projects, needsPeer);
  if (suite === "addons") {
    return withOnlyFiles(projects, (file) => ADDON_TESTS.some((path) => file.startsWith(path)));
  }
  if (suite === undefined || hasProject) return projects;
  if (suite !== "quick" && suite !== "e2e") throw new Error(`unknown test suite "${suite}"`);
  return projects.filter(({ test }) => QUICK_PROJECTS.includes(test.name) === (suite === "quick"));
}

/**
 * Omits the projects that cannot contain the named files, because each adds startup time.
 * @template {Project} P
 * @param {P[]} projects
 * @param {readonly string[]} files
 */
function withoutUnusedProjects(projects, files) {
  if (files.every((file) => file.endsWith(".e2e.test.ts"))) {
    return projects.filter(({ test }) => test.name !== "cores");
  }
  if (files.every((file) => /(?<!\.e2e)\.test\.ts$/.test(file))) {
    return projects.filter(({ test }) => UNIT_PROJECTS.includes(test.name));
  }
  return projects;
}

/**
 * @template {Project} P
 * @param {P[]} projects
 * @param {(file: string) => boolean} isWanted
 */
function withOnlyFiles(projects, isWanted) {
  return projects.flatMap((project) => {
    const include = globSync(project.test.include).filter(isWanted);
    return include.length === 0 ? [] : [{ ...project, test: { ...project.test, include } }];
  });
}

/** Returns true if a test file calls `needs`. Loading all the others would take a minute. @param {string} file */
function needsPeer(file) {
  const source = readFileSync(file, "utf8");
  return /import \{[^}]*\bneeds\b[^}]*\} from "[^"]*\/peer-tests\.ts"/.test(source);
}
