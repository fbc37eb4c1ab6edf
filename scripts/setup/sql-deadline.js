// @ts-check
/**
 * Locates or builds the SQL deadline extension (`sql-deadline.c`). In order of preference, it uses
 * PATINA_SQL_DEADLINE, a cached build, the bundled library, or a new build. Building requires
 * GCC and the SQLite headers from better-sqlite3.
 */
import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { runCommand } from "./command.js";
import { findBundled } from "./carried.js";
import { findTools } from "./tools.js";
import { ensureBuilt, sqliteHeaders } from "./crsqlite.js";
import { SQL_DEADLINE_SOURCES, builtSqlDeadlinePath, rootFolder } from "./paths.js";
import { SetupError, runStep } from "./report.js";
import { testGiven } from "./stamps.js";

/**
 * Returns the absolute path of the extension, building it if necessary. If it is already present,
 * this costs a few `stat` calls and small reads. Throws SetupError.
 * @param {{ root: string, nodePath: string }} options `nodePath` is the pinned Node.
 */
export async function ensureSqlDeadline({ root, nodePath }) {
  const given = process.env["PATINA_SQL_DEADLINE"];
  const built = builtSqlDeadlinePath();
  const prove = (/** @type {string} */ library) => proveSqlDeadline(nodePath, library);
  if (given && resolve(given) !== built) {
    const fault = await testGiven("PATINA_SQL_DEADLINE", given, prove);
    if (fault === null) return resolve(given);
    throw new SetupError(
      `PATINA_SQL_DEADLINE is not a working SQL deadline extension (output above): ${given}`,
      { output: fault },
    );
  }
  if (!existsSync(built)) {
    const carried = await findBundled("sql-deadline", prove);
    if (carried !== null) return carried;
  }
  await ensureBuilt(built, async (output) => {
    const { cc } = findTools(SQL_DEADLINE_BUILD);
    await runStep("building the SQL deadline extension", () => build({ root, cc, output }));
    const fault = await prove(output);
    if (fault === null) return;
    throw new SetupError(
      "the newly built SQL deadline extension failed to interrupt a test query (output" +
        ` above); ${SQL_DEADLINE_BUILD.wayOut}.`,
      { output: fault },
    );
  });
  return built;
}

/** @param {{ root: string, cc: string, output: string }} options */
async function build({ root, cc, output }) {
  const headers = sqliteHeaders(root);
  const sources = SQL_DEADLINE_SOURCES.map((file) => join(rootFolder, "scripts", "setup", file));
  const flags = ["-O2", "-std=c23", "-fPIC", "-shared", "-fvisibility=hidden"];
  const built = await runCommand(cc, [
    ...flags,
    `-I${headers}`,
    ...sources,
    "-o",
    output,
    "-lpthread",
  ]);
  if (built.isOk) return;
  throw new SetupError(
    "cc failed to build the SQL deadline extension (output above). Check that the C" +
      " library's headers are installed (on Debian: `apt-get install libc6-dev`), or" +
      ` ${SQL_DEADLINE_BUILD.wayOut}.`,
    { output: built.output },
  );
}

/**
 * Checks that the extension interrupts an infinite query. Returns null on success, and otherwise
 * the error.
 * @param {string} nodePath
 * @param {string} library
 */
async function proveSqlDeadline(nodePath, library) {
  const script = `
    const database = new (require("better-sqlite3"))(":memory:").loadExtension(process.argv[1]);
    database.prepare("SELECT patina_deadline(1)").get();
    const endless = "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT 1 FROM c) SELECT sum(x) FROM c";
    try { database.prepare(endless).get(); } catch (error) { console.log(error.code); }`;
  const tried = await runCommand(nodePath, ["-e", script, library], {
    cwd: rootFolder,
    timeoutMs: PROOF_MS_MAX,
  });
  if (tried.isOk && tried.stdout === "SQLITE_INTERRUPT\n") return null;
  return tried.output || "the test query was not interrupted";
}

/** @type {import("./tools.js").Work<"cc">} */
export const SQL_DEADLINE_BUILD = {
  what: "building the SQL deadline extension",
  tools: ["cc"],
  wayOut: "set PATINA_SQL_DEADLINE to a library built elsewhere from scripts/setup/*.c",
};

/**
 * Timeout for the smoke test. It normally takes a tenth of a second, but never ends if the
 * extension is broken.
 */
const PROOF_MS_MAX = 30_000;
